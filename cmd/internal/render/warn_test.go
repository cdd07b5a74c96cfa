package render

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func (r *rig) countNotes(phrase string) (n int) {
	r.locked(func() { n = strings.Count(strings.Join(r.notes, "\n"), phrase) })
	return n
}

func TestEditByAnotherProgramIsReported(t *testing.T) {
	inRig(t, `{{key "k" "default"}}`, func(t *testing.T, r *rig) {
		r.run()
		r.after(2*editInterval, "default")
		require.NoError(t, os.WriteFile(r.conf.Out, []byte("edited"), 0o600))
		r.after(3 * editInterval)
		require.Equal(t, "edited", r.file())
		r.put("k", "new")
		r.after(2*editInterval, "new")
		require.Equal(t, 1, r.countNotes("another program"))
		require.NoError(t, os.Remove(r.conf.Out))
		r.after(editInterval)
		require.Equal(t, 2, r.countNotes("another program"))
	})
}

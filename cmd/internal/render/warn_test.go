package render

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/election"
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

func TestMisprintsAreReported(t *testing.T) {
	inRig(t, `{{.Addr}} {{leader "a"}} {{quote (leader "b")}}`, func(t *testing.T, r *rig) {
		for _, name := range []string{"a", "b"} {
			_, err := election.New[string](r.other, name).Campaign(t.Context(), name+"?tls")
			require.NoError(t, err)
		}
		r.run()
		r.after(time.Second, `<no value> a%3Ftls "b?tls"`)
		require.Equal(t, 1, r.countNotes("<no value>"))
		require.Equal(t, 1, r.countNotes(`election "a" is printed percent-encoded`))
		require.Zero(t, r.countNotes(`election "b"`))
	})
}

package watch

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// While the machine is replaced, nobody reads the archive; who did before is judged by what was published before.
func TestReplace(t *testing.T) {
	w := newWorld(1000, smallLimits())
	for range 600 {
		w.apply(put("a", "value"))
	}
	w.checkpoint(0)
	s := w.hub.NewStream()
	defer s.Close()
	_, _, err := s.Create(Request{Range: Range{Start: "a"}, Start: 2})
	require.NoError(t, err)
	replaced := make(chan error)
	var order []string
	w.archive.during = func() {
		go func() {
			replaced <- w.hub.Replace(func() error {
				order = append(order, "replaced")
				w.compact(500)
				return errBroken
			})
		}()
		order = append(order, "read")
	}
	var sink record
	more, err := s.Step(&sink)
	require.NoError(t, err)
	require.True(t, more)
	require.Len(t, sink.take(), 1, "revisions from before")
	require.ErrorIs(t, <-replaced, errBroken)
	require.Equal(t, []string{"read", "replaced"}, order)
	_, err = s.Step(&sink)
	require.NoError(t, err)
	require.Equal(t, []response{{compact: 500}}, sink.take())
}

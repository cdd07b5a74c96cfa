package watch

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A group does not go live for events that have been dispatched without it, though they may have come after it looked.
//
// Guarantee of docs/guarantees.md: Watches.
func TestNoGapOnGoingLive(t *testing.T) {
	w := newWorld(0, smallLimits())
	s := w.hub.NewStream()
	defer s.Close()
	watched := Range{Start: "a"}
	_, _, err := s.Create(Request{Range: watched})
	require.NoError(t, err)
	w.apply(put("a", ""), put("a", ""))
	w.hub.dispatchAll()
	for _, rng := range []Range{watched, {Start: "b"}} {
		require.Zero(t, s.goLive(rng, 3, &watcher{}))
		require.Equal(t, int64(4), s.goLive(rng, 4, &watcher{}))
	}
}

// A watcher of what comes next joins its group although a revision is published and dispatched while it does.
func TestJoinWhileDispatching(t *testing.T) {
	w := newWorld(0, smallLimits())
	s := w.hub.NewStream()
	defer s.Close()
	watched := Range{Start: "a"}
	_, _, err := s.Create(Request{Range: watched})
	require.NoError(t, err)
	before := w.hub.latest.Load()
	w.apply(put("a", ""))
	w.hub.dispatchAll()
	after := w.hub.latest.Swap(before) // Create has looked just before that
	id, revision, err := s.Create(Request{Range: watched})
	require.NoError(t, err)
	w.hub.latest.Store(after)
	require.Equal(t, int64(1), revision)
	require.NoError(t, w.hub.check(s))
	var sink record
	require.NoError(t, settle(s, &sink))
	require.Len(t, sink.responses, 2, "each is sent the event")
	require.True(t, s.Cancel(id))
}

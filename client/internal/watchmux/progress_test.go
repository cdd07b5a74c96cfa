package watchmux

import (
	"testing"

	"github.com/stretchr/testify/require"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// asked returns a stream at revision 9 with one idle watch, and that many progress requests without a response.
func asked(t *testing.T, requests int) *fixture {
	f := newFixture(t)
	f.stream.progress = progressState{lookup: lookupDone, reliable: true}
	f.add(Request{Key: "idle"})
	f.sent()
	f.respond(created(1, 9))
	for range requests {
		f.askProgress()
	}
	return f
}

func (f *fixture) askProgress() {
	f.AskProgress()
	require.Equal(f.t, "progress", f.sent())
}

// attach adds a watch from revision 5, which the server confirms at rev.
func (f *fixture) attach(rev int64) *Watch[event] {
	w := f.add(Request{Key: "k", From: 5})
	f.sent()
	f.respond(created(w.id, rev))
	return w
}

// Guarantee of docs/guarantees.md: Watches.
func TestProgressAdvancesOnlyTheWatchesThatItCovers(t *testing.T) {
	type responses = []*pb.WatchResponse
	all := progress(noWatchID, 9)
	for _, c := range []struct {
		name          string
		before, after int // requests around the creation
		responses     responses
		next          int64
	}{
		{"requested later", 0, 1, responses{all}, 10},
		{"overtaken", 1, 0, responses{all}, 5},
		{"overtaken, and requested again", 1, 1, responses{all}, 5},
		{"several overtaken", 3, 1, responses{progress(noWatchID, 8), all, all}, 5},
		{"more responses than earlier requests", 2, 1, responses{all, all, all}, 10},
		{"newer than the confirmation", 3, 1, responses{progress(noWatchID, 10)}, 11},
		{"after an event of the watch", 3, 1, responses{events(2, 5), all}, 10},
		{"after an event of an older watch", 3, 1, responses{events(1, 9), all}, 5},
		{"for this watch alone", 3, 0, responses{progress(2, 9)}, 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			f := asked(t, c.before)
			w := f.attach(9)
			for range c.after {
				f.askProgress()
			}
			f.respond(c.responses...)
			require.Equal(t, c.next, w.next)
		})
	}
}

func TestUnrequestedProgressSettlesNoLaterRequest(t *testing.T) {
	f := asked(t, 0)
	f.respond(progress(noWatchID, 9))
	f.askProgress()
	w := f.attach(9)
	f.respond(progress(noWatchID, 9), events(w.id, 5))
	require.Equal(t, "k5", f.taken(w))
}

func TestOvertakenProgressSkipsNoEventOfASpare(t *testing.T) {
	f := asked(t, 2)
	f.Remove(f.attach(9))
	f.respond(progress(noWatchID, 9))
	w := f.add(Request{Key: "k", From: 5})
	f.respond(progress(noWatchID, 9), events(2, 5))
	require.Equal(t, "k5", f.taken(w))
}

func TestOvertakenProgressSkipsNoEventOfAPausedWatch(t *testing.T) {
	f := asked(t, 0)
	w := f.attach(9)
	large := events(w.id, 5)
	large.Events[0].Kv.Value = make([]byte, QueueBytesMax)
	require.Equal(t, "cancel 2", f.respond(large))
	f.askProgress()
	require.Empty(t, f.taken(w)+f.taken(w))
	require.Equal(t, "create k@5", f.sent())
	f.respond(created(3, 12), progress(noWatchID, 12), events(3, 5))
	require.Equal(t, "k5", f.taken(w))
}

// One call of AskProgress is enough, although the store is idle and the server has dropped earlier requests.
func TestProgressArrivesAfterDroppedRequests(t *testing.T) {
	const dropped = 300
	f := asked(t, dropped)
	w := f.attach(9)
	f.askProgress()
	for range dropped {
		require.Equal(t, "progress", f.respond(progress(noWatchID, 9)))
	}
	require.Empty(t, f.respond(progress(noWatchID, 9)))
	require.EqualValues(t, 10, w.next)
}

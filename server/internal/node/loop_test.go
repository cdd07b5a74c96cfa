package node

import (
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// liveCall is a call whose client is there.
type liveCall struct{}

func (liveCall) Done(proto.Message, error) {}
func (liveCall) Gone() bool                { return false }

// A write that a change of leader has kept out of the log is proposed again, but not
// once its client was told that it took too long: it would come minutes later, when
// a partition ends.
func TestWriteThatTimedOutIsNotProposedAgain(t *testing.T) {
	l := idleNode(t, nil).loop
	r := l.r
	w := newWaiter(state.Command{}, []byte("put"), liveCall{})
	l.retry(&w.proposal)
	require.Equal(t, 1, r.Status().Queued)
	l.timeOut(&w.outcome)
	l.retry(&w.proposal)
	require.Equal(t, 1, r.Status().Queued)
}

// How far the log is committed is written with the next entries, whatever was answered
// in between: who campaigns must not know of two changes of members that neither is
// committed.
func TestCommitIndexWaitsForTheNextEntries(t *testing.T) {
	l := idleNode(t, nil).loop
	r, a := l.r, l.appender
	const term = uint64(1)
	hear := func(last, commit uint64, entries ...*raftpb.Entry) {
		require.NoError(t, r.Step(&raftpb.Message{
			Type: raftpb.MsgApp.Enum(), From: new(uint64(2)), To: new(uint64(1)), Term: new(term),
			Index: &last, LogTerm: new(term), Commit: &commit, Entries: entries,
		}))
		for w, ok := r.Work(); ok; w, ok = r.Work() {
			if w.Append != nil {
				l.append(w.Append)
			}
		}
		for _, w := range a.inbox.take(nil) {
			l.feed(&input{appended: w})
		}
	}
	hear(1, 1, &raftpb.Entry{Index: new(uint64(2)), Term: new(term)})
	hear(2, 2)
	require.EqualValues(t, 2, a.later.Load().GetCommit())
	hear(2, 2) // nothing new, but it is answered
	require.EqualValues(t, 2, a.later.Load().GetCommit())
}

// leftCall is a call whose client has given it up.
type leftCall struct{ liveCall }

func (leftCall) Gone() bool { return true }

// A member that was suspended finds writes that came meanwhile, and that their clients
// have given up since.
func TestWriteThatWasGivenUpIsNotProposed(t *testing.T) {
	l := idleNode(t, nil).loop
	r := l.r
	l.feed(&input{propose: newWaiter(state.Command{}, []byte("put"), leftCall{})})
	require.Zero(t, r.Status().Queued)
	require.Len(t, l.later.list, 1, "what is kept for the call goes")
	l.feed(&input{propose: newWaiter(state.Command{}, []byte("put"), liveCall{})})
	require.Equal(t, 1, r.Status().Queued)
}

package node

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// patientCall is a call whose client is there.
type patientCall struct{}

func (patientCall) Done(proto.Message, error) {}
func (patientCall) Gone() bool                { return false }

// follower is one of three members.
func follower(t *testing.T) *replica.Replica {
	members := replica.ConfState([]uint64{1, 2, 3}, nil)
	r, err := replica.New(replica.Config{
		ID: 1, Origin: 1, ElectionTicks: 10, HeartbeatTicks: 1, Applied: 1,
		Log: replica.Recovered{Snapshot: replica.Snapshot{Index: 1, Term: 1, ConfState: members}, BaseIndex: 1, BaseTerm: 1},
	})
	require.NoError(t, err)
	return r
}

// A write that a change of leader has kept out of the log is proposed again, but not
// once its client was told that it took too long: it would come minutes later, when
// a partition ends.
func TestWriteThatTimedOutIsNotProposedAgain(t *testing.T) {
	r := follower(t)
	l := newLoop(r, outputs{}, time.Second, nil)
	w := newWaiter(state.Command{}, []byte("put"), patientCall{})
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
	r, a := follower(t), &appender{inbox: newMailbox[*replica.Append]()}
	l := newLoop(r, outputs{appender: a}, time.Second, nil)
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
type leftCall struct{ patientCall }

func (leftCall) Gone() bool { return true }

// A member that was suspended finds writes that came meanwhile, and that their clients
// have given up since.
func TestWriteThatWasGivenUpIsNotProposed(t *testing.T) {
	r := follower(t)
	l := newLoop(r, outputs{}, time.Second, nil)
	l.feed(&input{propose: newWaiter(state.Command{}, []byte("put"), leftCall{})})
	require.Zero(t, r.Status().Queued)
	require.Len(t, l.later.list, 1, "what is kept for the call goes")
	l.feed(&input{propose: newWaiter(state.Command{}, []byte("put"), patientCall{})})
	require.Equal(t, 1, r.Status().Queued)
}

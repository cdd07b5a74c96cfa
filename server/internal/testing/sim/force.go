package sim

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// What force-new-cluster does to a directory, as in package datadir.

// applyFunc is node.Apply, with or without oracles.
type applyFunc func(*state.Machine, *replica.Entry, []state.Command) []state.Result

// replayWith gives a member that is down the state after its whole WAL, and returns that WAL.
func (n *member) replayWith(apply applyFunc) replica.Recovered {
	n.process = process{history: n.store.history}
	rec, _ := n.recover()
	n.mach, _ = n.store.load(n.machineConfig())
	for _, raw := range rec.Entries {
		if e, _ := replica.Decode(raw); e.Index > n.index() {
			apply(n.mach, &e, decodeCommands(e))
		}
	}
	return rec
}

// resetMembers follows a replay. It stores a checkpoint in which this member is the only one, and returns its position.
func (n *member) resetMembers(rec replica.Recovered, apply applyFunc) position {
	index, term := n.mach.Applied()
	index++
	term = max(term, rec.HardState.GetTerm())
	apply(n.mach, &replica.Entry{Index: index, Term: term}, []state.Command{command(state.KindMemberReset, &state.MemberChange{ID: n.id})})
	n.store = n.store.save(n.mach.TakeChanges())
	reset := wal.Batch{Reset: &wal.Base{Index: index, Term: term}, HardState: &raftpb.HardState{Term: &term, Commit: &index}}
	if err := n.appendWAL(reset, true, nil); err != nil {
		panic(err)
	}
	return position{index, term}
}

func decodeCommands(e replica.Entry) (commands []state.Command) {
	for _, data := range e.Commands {
		c, err := state.DecodeCommand(data)
		if err != nil {
			panic(err)
		}
		commands = append(commands, c)
	}
	return commands
}

package datadir

import (
	"fmt"
	"log/slog"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// forceNewCluster makes this member the only one of its cluster. It applies the whole WAL, committed or not, since no
// member is left that could tell which entries were acknowledged. The result goes to the checkpoint first; after a
// crash before the WAL is reset, openWAL resets it.
func (d *Dir) forceNewCluster(rec *Recovered, log *slog.Logger) error {
	m, at := rec.Machine, rec.Log
	index, term := m.Applied()
	for _, raw := range at.Entries {
		if raw.GetIndex() <= index {
			continue
		}
		e, err := replica.Decode(raw)
		if err != nil {
			return fmt.Errorf("entry %d: %w", raw.GetIndex(), err)
		}
		commands := make([]state.Command, len(e.Commands))
		for i, data := range e.Commands {
			if commands[i], err = state.DecodeCommand(data); err != nil {
				return fmt.Errorf("entry %d, command %d: %w", e.Index, i, err)
			}
			commands[i].Unanswered = true
		}
		m.Apply(e.Index, e.Term, commands)
		index, term = e.Index, e.Term
	}
	index, term = index+1, max(term, at.HardState.GetTerm())
	m.Apply(index, term, []state.Command{{
		Kind: state.KindMemberReset, Request: &state.MemberChange{ID: d.Identity.MemberID},
	}})
	conf := replica.ConfState(m.Voters())
	changes := m.TakeChanges()
	// The lost members may have issued higher revisions, as fencing tokens among others.
	changes.Revision += DefaultBumpRevision
	changes.Compact = changes.Revision
	err := d.Checkpoint.Save(changes, conf)
	if err != nil {
		return err
	}
	if rec.Machine, err = d.Checkpoint.Load(StateConfig()); err != nil {
		return err
	}
	hs := &raftpb.HardState{Term: &term, Vote: new(uint64(0)), Commit: &index}
	base := wal.Base{Index: index, Term: term}
	if err := d.WAL.Append(wal.Batch{Reset: &base, HardState: hs}, true); err != nil {
		return fmt.Errorf("restart log at %d: %w", index, err)
	}
	rec.Log = replica.Recovered{
		Snapshot:  replica.Snapshot{Index: index, Term: term, ConfState: conf},
		BaseIndex: index, BaseTerm: term, HardState: hs,
	}
	log.Warn("this member is now the only one of its cluster; remove force-new-cluster before the next start",
		"members removed", len(m.RemovedMembers()), "revision", changes.Revision)
	return nil
}

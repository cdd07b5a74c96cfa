package datadir

import (
	"log/slog"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// forceNewCluster makes this member the only one of its cluster. It applies the whole WAL, committed or not, since no
// member is left that could tell which entries were acknowledged. The result goes to the checkpoint first; after a
// crash before the WAL is reset, openWAL resets it.
func (d *Dir) forceNewCluster(rec *Recovered, log *slog.Logger) error {
	m, at := rec.Machine, rec.Log
	index, term := m.Applied()
	for _, e := range at.Entries {
		if e.GetIndex() <= index {
			continue
		}
		commands, err := decodeEntry(e)
		if err != nil {
			return err
		}
		index, term = e.GetIndex(), e.GetTerm()
		m.Apply(index, term, commands)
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
	if rec.Log, err = d.resetWAL(d.Checkpoint.Meta(), term, 0); err != nil {
		return err
	}
	log.Warn("this member is now the only one of its cluster; remove force-new-cluster before the next start",
		"members removed", len(m.RemovedMembers()), "revision", changes.Revision)
	return nil
}

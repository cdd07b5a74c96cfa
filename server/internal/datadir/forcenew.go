package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// forcedMarker exists from a start with force-new-cluster until the next start without it. Only its existence counts.
func (l layout) forcedMarker() string { return filepath.Join(l.member(), "FORCED") }

// recordForced records whether this start had force-new-cluster. It follows the forcing, so that an interrupted one can be
// repeated. A member that had no data to force records it too, since its settings may be those of the forced member.
func (l layout) recordForced(files disk.FS, forced bool) error {
	switch {
	case forced == exists(l.forcedMarker()):
		return nil
	case forced:
		return writeDurably(l.forcedMarker(), nil)
	default:
		return removeDurably(files, l.forcedMarker())
	}
}

// reasonNotToForce says why the member starts as it would without force-new-cluster, or is empty.
func (l layout) reasonNotToForce(self identity.Self) string {
	switch {
	case identity.NothingToForce(self):
		return "this member has no data"
	case exists(l.forcedMarker()) && len(self.Members) > 1:
		return fmt.Sprintf("the last start had it too, and the cluster has other members now; remove it from the settings. "+
			"If the majority is lost again, start once without it or delete %s, and then start with it", l.forcedMarker())
	}
	return ""
}

// forceNewCluster makes this member the only one of a cluster with a new identity, which it returns. It applies the whole
// WAL, committed or not, since no member is left that could tell which entries were acknowledged. Nothing is written
// before c.Force has agreed.
func (d *Dir) forceNewCluster(c Config, rec *Recovered, old identity.Record) (_ identity.Record, err error) {
	m := rec.Machine
	if err := applyAll(m, rec.Log); err != nil {
		return old, fmt.Errorf("force new cluster: %w", err)
	}
	if slices.Contains(m.RemovedMembers(), d.Identity.MemberID) {
		return old, fmt.Errorf("%w: force another member, or restore a snapshot that `latchkey backup` makes of this one", ErrRemoved)
	}
	index, _ := m.Applied()
	replaced := old
	replaced.ID = cmp.Or(old.ID, identity.InLog(rec.Log.Entries)) // the member may never have applied that entry
	self := identity.Self{View: identity.View{
		ClusterID: d.Identity.ClusterID, MemberID: d.Identity.MemberID, Members: m.Members(), Removed: m.RemovedMembers(),
		Complete: true, ID: replaced.ID, Former: old.Former, Timeline: m.Timeline(), Applied: index, HasKeys: identity.HasKeys(m),
	}}
	if reason := d.layout.reasonNotToForce(self); reason != "" {
		c.Logger.Warn("force-new-cluster has no effect: " + reason)
		rec.Machine, err = d.Checkpoint.Load(StateConfig())
		return old, err
	}
	if err := c.Force(self); err != nil {
		return old, err
	}
	// The identity goes first: after a crash the old members refuse this one, whatever else was written.
	record := replaced.Forced(self.Members)
	if err := writeIdentity(d.layout.member(), record); err != nil {
		return old, fmt.Errorf("force new cluster: %w", err)
	}
	if err := d.dropOtherMembers(rec); err != nil {
		return old, fmt.Errorf("force new cluster: %w", err)
	}
	c.Logger.Warn("this member is now the only one of its cluster; remove force-new-cluster before the next start",
		"members removed", len(rec.Machine.RemovedMembers()), "revision", rec.Machine.Revision(), "identity", record.ID.String())
	// No other member relies on lost data any more, and the member's own removal was another cluster's decision.
	return record, errors.Join(removeDurably(c.FS, d.layout.lostMarker()), removeDurably(c.FS, d.layout.removedMarker()))
}

// applyAll applies the entries above the machine's index, committed or not.
func applyAll(m *state.Machine, log replica.Recovered) error {
	for _, e := range log.Entries {
		if applied, _ := m.Applied(); e.GetIndex() <= applied {
			continue
		}
		commands, err := decodeEntry(e)
		if err != nil {
			return err
		}
		m.Apply(e.GetIndex(), e.GetTerm(), commands)
	}
	return nil
}

// dropOtherMembers saves the machine with this member alone, at a revision and a term above all that the others may have issued.
// The checkpoint goes first; after a crash before the WAL is reset, openWAL resets it.
func (d *Dir) dropOtherMembers(rec *Recovered) (err error) {
	m := rec.Machine
	index, term := m.Applied()
	term = NextTerm(max(term, rec.Log.HardState.GetTerm()), time.Now())
	commands := []state.Command{
		{Kind: state.KindMemberReset, Request: &state.MemberChange{ID: d.Identity.MemberID}},
		{Kind: state.KindAdvance, Request: state.Advance(NextRevision(m.Revision(), time.Now()))},
	}
	for _, a := range m.Alarms() {
		if a.Raised { // as in a restore: this member's data is now the cluster's
			commands = append(commands, a.Clear())
		}
	}
	m.Apply(index+1, term, commands)
	if err := d.Checkpoint.Save(m.TakeChanges(), replica.ConfState(m.Voters())); err != nil {
		return err
	}
	if rec.Machine, err = d.Checkpoint.Load(StateConfig()); err != nil {
		return err
	}
	rec.Log, err = d.resetWAL(d.Checkpoint.Meta(), term, 0)
	return err
}

package datadir

import (
	"fmt"
	"path/filepath"

	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/identity"
)

// This file keeps a force-new-cluster that stays in a member's settings from acting at a later start.

// forcedMarker exists from a start with force-new-cluster until the next start without it. Only its existence counts.
func (l layout) forcedMarker() string { return filepath.Join(l.member(), "FORCED") }

// refusedMarker exists from a start whose force-new-cluster was not agreed to until the next start without that setting.
// Only its existence counts.
func (l layout) refusedMarker() string { return filepath.Join(l.member(), "FORCE-REFUSED") }

// recordForced records that this start had force-new-cluster. It follows the forcing, so that an interrupted one can be
// repeated. A member that had no data to force records it too, since its settings may be those of the forced member.
func (l layout) recordForced() error {
	if exists(l.forcedMarker()) {
		return nil
	}
	return writeDurably(l.forcedMarker(), nil)
}

// forgetForce records that this start does not have force-new-cluster, so that the setting can act at the next one.
func (l layout) forgetForce(files disk.FS) error {
	for _, marker := range []string{l.forcedMarker(), l.refusedMarker()} {
		if !exists(marker) {
			continue
		}
		if err := removeDurably(files, marker); err != nil {
			return err
		}
	}
	return nil
}

// recordForceSetting records whether this start had force-new-cluster.
func (l layout) recordForceSetting(c Config) error {
	if c.Force == nil {
		return l.forgetForce(c.FS)
	}
	return l.recordForced()
}

// askToForce returns nil if c.Force agrees, and has not failed to since the last start without force-new-cluster. A
// supervisor's retry would otherwise act as soon as the other members are down, and lose their newer writes.
//
// The refusal is recorded before the question and withdrawn after the agreement, so that no crash or full disk can lose it.
func (l layout) askToForce(c Config, self identity.Self) error {
	if exists(l.refusedMarker()) {
		return fmt.Errorf("%w, or may have been when an earlier start with this setting was refused or interrupted; %s",
			identity.ErrClusterAlive, l.refusedAdvice())
	}
	if err := writeDurably(l.refusedMarker(), nil); err != nil {
		return fmt.Errorf("force-new-cluster is refused: the attempt cannot be recorded: %w; remove force-new-cluster from this "+
			"member's settings until its disk can be written to", err)
	}
	if err := c.Force(self); err != nil {
		return fmt.Errorf("%w; %s", err, l.refusedAdvice())
	}
	return removeDurably(c.FS, l.refusedMarker())
}

// refusedAdvice says what to do while refusedMarker exists.
func (l layout) refusedAdvice() string {
	return fmt.Sprintf("remove force-new-cluster from this member's settings. If the majority is lost for good, stop all other "+
		"members, start this one once without the setting or delete %s, and then start it with the setting", l.refusedMarker())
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

package datadir

import (
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/internal/restoreclock"
)

// A cluster that is restored or forced must issue no revision, and so no fencing token, that its predecessor has issued.
// Nothing in a snapshot tells how far the predecessor came, or how often the snapshot was restored before, so the new
// cluster continues at the reading of a clock. That is above all earlier revisions as long as no cluster overtakes the clock.
//
// A revision's size alone selects the clock. How the store reached that size does not matter, only that it is behind.
const (
	// DefaultBumpRevision is more revisions than a cluster is likely to have written since a snapshot. It protects a
	// cluster that cannot use the clock.
	DefaultBumpRevision = 1_000_000_000
)

// clockEpoch is the start of 2026.
var clockEpoch = time.Unix(1_767_225_600, 0)

// revisionClock turns a time into a revision.
type revisionClock struct {
	epoch time.Time
	unit  time.Duration
	// bump replaces DefaultBumpRevision, which could put the store ahead of the clock. It cannot depend on the time,
	// because members are restored separately and must agree.
	bump int64
}

var (
	// standardClock stays below restoreclock.FirstMicrosecondRevision until 2057.
	standardClock = revisionClock{epoch: clockEpoch, unit: restoreclock.RevisionUnit, bump: 1}
	// microsecondClock is that of a store whose revisions count microseconds. They cannot go down, so the store keeps it.
	microsecondClock = revisionClock{epoch: time.Unix(0, 0), unit: time.Microsecond, bump: 100_000}
)

func clockOf(revision int64) revisionClock {
	if revision >= restoreclock.FirstMicrosecondRevision {
		return microsecondClock
	}
	return standardClock
}

// ClockRevision returns the reading of the clock of a store at revision, or 0 if that clock is not set.
func ClockRevision(revision int64, now time.Time) int64 {
	c := clockOf(revision)
	if reading := int64(now.Sub(c.epoch) / c.unit); FollowsClock(reading) {
		return reading
	}
	return 0
}

// FollowsClock reports whether a revision is large enough to descend from a reading of the clock.
func FollowsClock(revision int64) bool { return revision >= restoreclock.FirstClockRevision }

// AheadOfClock reports whether the clock cannot protect a store at revision: it is behind, or not set.
func AheadOfClock(revision int64, now time.Time) bool { return revision > ClockRevision(revision, now) }

// NextRevision returns the revision from which a cluster continues whose data ends at revision.
func NextRevision(revision int64, now time.Time) int64 {
	if AheadOfClock(revision, now) {
		return revision + DefaultBumpRevision
	}
	return ClockRevision(revision, now)
}

// restoreBump returns what a restore adds to a snapshot's revision when the operator asks for bump.
func restoreBump(revision, bump int64, now time.Time) (int64, error) {
	switch {
	case bump == DefaultBumpRevision && FollowsClock(revision):
		return clockOf(revision).bump, nil
	case bump <= DefaultBumpRevision, AheadOfClock(revision, now), !AheadOfClock(revision+bump, now):
		return bump, nil
	}
	return 0, fmt.Errorf("bump-revision %d would raise revision %d above the clock, which is at %d, so that a later restore would "+
		"repeat fencing tokens; leave it out, and the cluster continues at the clock", bump, revision, ClockRevision(revision+bump, now))
}

// NextTerm returns the term from which a recovered cluster continues whose log ends in term. That is a clock too, because the
// cluster can have the id of its predecessor, and clients such as Patroni reject a lower term under the same id.
func NextTerm(term uint64, now time.Time) uint64 {
	if ClockRevision(0, now) == 0 {
		return term
	}
	return max(term, uint64(now.Sub(clockEpoch)/restoreclock.TermUnit))
}

// TermFollowsClock reports whether a term descends from one that NextTerm took from the clock.
func TermFollowsClock(term uint64) bool {
	return term >= restoreclock.FirstClockRevision/restoreclock.RevisionsPerTerm
}

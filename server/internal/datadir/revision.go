package datadir

import "time"

// A cluster that is restored or forced must issue no revision, and so no fencing token, that its predecessor has issued.
// Nothing in a snapshot tells how far the predecessor came, or how often the snapshot was restored before, so the new
// cluster continues at the Unix time in microseconds. No cluster writes a million revisions a second, so its revision
// never overtakes that clock.
const (
	// DefaultBumpRevision is more revisions than a cluster is likely to have written since a snapshot. It protects a
	// cluster that cannot use the clock.
	DefaultBumpRevision = 1_000_000_000
	// clockBump replaces DefaultBumpRevision in the restore of a revision that follows the clock. The default would put
	// it 17 minutes ahead of the clock, and a second restore in that time would repeat it.
	clockBump = 100_000
	// firstClockRevision is a time in 2001. A clock before it is not set.
	firstClockRevision = 1_000_000_000_000_000
)

// FollowsClock reports whether a revision descends from one that NextRevision took from the clock.
func FollowsClock(revision int64) bool { return revision >= firstClockRevision }

// NextRevision returns the revision from which a cluster continues whose data ends at revision.
func NextRevision(revision int64, now time.Time) int64 {
	if clock := now.UnixMicro(); FollowsClock(clock) && clock > revision {
		return clock
	}
	return revision + DefaultBumpRevision
}

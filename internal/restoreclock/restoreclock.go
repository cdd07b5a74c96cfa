// Package restoreclock defines the clocks at which a restored or forced cluster continues its revisions and raft terms. The
// server sets them, and sequences detect a recovery from them. Stored data depends on these values, so they cannot change.
// See "Revisions after a recovery" in docs/server.md.
package restoreclock

import "time"

const (
	// RevisionUnit is the time of one revision, below FirstMicrosecondRevision.
	RevisionUnit = 10 * time.Microsecond
	// TermUnit is the time of one term.
	TermUnit = 10 * time.Millisecond
	// RevisionsPerTerm is the ratio of the two clocks.
	RevisionsPerTerm = uint64(TermUnit / RevisionUnit)

	// FirstClockRevision is a time in April 2026. A store reaches it only by a recovery, and a clock that reads less is not set.
	FirstClockRevision = 1_000_000_000_000
	// FirstMicrosecondRevision is the lowest number that Lua rounds when it prints it. A store at or above it counts
	// microseconds, so its revisions do not match its terms.
	FirstMicrosecondRevision = 100_000_000_000_000
)

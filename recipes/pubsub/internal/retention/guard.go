package retention

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

const (
	// A mark takes records for 1/markShare of the maximum age. It stops being fresh as much before that age, so that it
	// delays no trimming. It is dropped as much after that age: only then are all its records known to be old.
	markShare = 20
	// markSlack allows for the whole seconds in which leases are read.
	markSlack = 2 * time.Second
	// guardSave is the most time that a change of the cluster's leader hides from a guard that is read often.
	guardSave = time.Minute
	// guardTTLMax keeps the lease within what servers grant.
	guardTTLMax = 100 * 365 * 24 * time.Hour
)

// ageGuard knows the ages of records without any host's clock (invariant 4). Its exported fields are the value of
// Keys.AgeGuard. That key's lease is never kept alive, so the remaining TTL measures time.
type ageGuard struct {
	TTL   time.Duration   `json:"ttl"`   // of the lease, when the marks had their ages
	Seen  client.Revision `json:"seen"`  // records up to it have been given a mark
	Marks []mark          `json:"marks"` // oldest first

	maxAge   time.Duration
	timed    timedRange // zero if the stored one does not describe this guard
	lease    client.LeaseID
	modified client.Revision // of the key; zero if it is missing
	unsaved  time.Duration   // time since the key was written
	stale    int             // how many of the leading marks are no longer fresh
}

// mark says that the records after a revision were first seen Age ago, or later.
type mark struct {
	After client.Revision `json:"after"`
	Age   time.Duration   `json:"age"`
	// Span is the mark's age when it last took records. It exceeds the mark's share if the maximum age was lowered since.
	Span time.Duration `json:"span,omitempty"`
}

// timedRange is the value of Keys.Timed: each record in (After, Until] has had a mark for a maximum age. It is written
// with the guard and has no lease, so it tells a mark that was dropped from one that was never made.
type timedRange struct {
	After client.Revision `json:"after"`
	Until client.Revision `json:"until"`
	Age   time.Duration   `json:"age"`
}

// storedGuard is a guard as it was read. A missing key or lease is zero.
type storedGuard struct {
	marks client.KV
	timed client.KV
	lease client.LeaseInfo // of marks
}

// guardBounds is what the guard tells a pass.
type guardBounds struct {
	allowed client.Revision // records up to it may be cut if the trusted time says that they are old
	expired client.Revision // records up to it are old by the cluster's clock
	marked  client.Revision // the end of the timed range
}

// newAgeGuard returns the guard as of the reading of its lease. If none is stored, the records in h get no mark.
func newAgeGuard(stored storedGuard, h history, maxAge time.Duration) *ageGuard {
	g := &ageGuard{Seen: h.Revision, maxAge: maxAge, lease: stored.marks.Lease, modified: stored.marks.ModRevision}
	if g.modified != 0 {
		_ = json.Unmarshal(stored.marks.Value, g) // a value that cannot be read is replaced
		g.advance(stored.lease)
	}
	var timed timedRange
	err := json.Unmarshal(stored.timed.Value, &timed)
	if err != nil || timed.Age < maxAge {
		return g
	}
	// The marks or the history may have been written without the timed range.
	writtenTogether := stored.timed.ModRevision == g.modified
	leaseExpired := g.modified == 0 && h.last().Until <= timed.Until
	if writtenTogether || leaseExpired {
		g.timed = timed
		g.timed.Age = maxAge
		g.Seen = timed.Until
	}
	return g
}

// window returns how long a mark takes records.
func (g *ageGuard) window() time.Duration { return g.maxAge / markShare }

func (g *ageGuard) isFresh(m mark) bool { return m.Age+time.Second < g.maxAge-g.window() }

func (g *ageGuard) isExpired(m mark) bool { return m.Age-markSlack-max(m.Span, g.window()) >= g.maxAge }

// hasOpenMark reports whether the last mark still takes records.
func (g *ageGuard) hasOpenMark() bool { return len(g.Marks) > 0 && g.lastMark().Age <= g.window() }

func (g *ageGuard) hasFreshMark() bool { return len(g.Marks) > g.stale }

func (g *ageGuard) lastMark() *mark { return &g.Marks[len(g.Marks)-1] }

// advance ages the marks by a reading of the lease, and drops those that have expired.
func (g *ageGuard) advance(lease client.LeaseInfo) {
	g.unsaved = g.TTL - lease.TTL
	if g.unsaved < -time.Second { // a new leader has restarted the lease
		g.unsaved = lease.Granted - lease.TTL
	}
	g.TTL = lease.TTL
	for i := range g.Marks {
		g.Marks[i].Age += g.unsaved
	}
	g.Marks = slices.DeleteFunc(g.Marks, g.isExpired)
	g.stale = slices.IndexFunc(g.Marks, g.isFresh)
	if g.stale < 0 {
		g.stale = len(g.Marks)
	}
}

// bounds returns the bounds for a pass that has read the topic at a revision.
func (g *ageGuard) bounds(kind passKind, revision client.Revision) guardBounds {
	b := guardBounds{allowed: revision, expired: g.expiredUntil(), marked: min(g.timed.Until, revision)}
	switch {
	case kind == idlePass:
		b.allowed = b.expired
	case g.hasFreshMark():
		b.allowed = g.Marks[g.stale].After
	}
	return b
}

// expiredUntil returns the revision up to which records are expired: their mark, or a later one, was dropped.
func (g *ageGuard) expiredUntil() client.Revision {
	if len(g.Marks) == 0 {
		return g.timed.Until
	}
	if g.Marks[0].After <= g.timed.After {
		return 0
	}
	return min(g.timed.Until, g.Marks[0].After)
}

// cover gives the records up to a revision a mark, and reports whether the guard must be saved.
func (g *ageGuard) cover(newest client.Revision, kind passKind) (save bool) {
	save = len(g.Marks) > 0 && g.unsaved >= guardSave
	if newest > g.Seen {
		g.markNewRecords(kind)
		g.Seen = newest
		save = true
	}
	if g.timed.Age <= 0 {
		g.startTimedRange()
		save = true
	}
	return save
}

// markNewRecords gives the records after Seen a mark.
func (g *ageGuard) markNewRecords(kind passKind) {
	switch {
	case g.hasFreshMark() && g.hasOpenMark():
		g.extendLastMark()
	case g.hasFreshMark() && kind == exactPass:
		// Trim may come long after records that closely followed a publisher's pass, so they stay under that pass's mark.
		// They may also be younger than it, so its expiry proves nothing.
		g.timed = timedRange{}
	default:
		g.Marks = append(g.Marks, mark{After: g.Seen})
	}
}

// startTimedRange begins the timed range at an open mark.
func (g *ageGuard) startTimedRange() {
	if !g.hasOpenMark() {
		g.Marks = append(g.Marks, mark{After: g.Seen})
	}
	g.extendLastMark()
	g.timed = timedRange{After: g.lastMark().After, Age: g.maxAge}
}

// extendLastMark records that the last mark covers the records up to now.
func (g *ageGuard) extendLastMark() {
	last := g.lastMark()
	last.Span = last.Age
}

// raise keeps the marks for a higher maximum age, and reports whether the guard must be saved. It adds no mark, which
// would make old records fresh.
func (g *ageGuard) raise(maxAge time.Duration) (save bool) {
	if len(g.Marks) == 0 {
		return false
	}
	g.maxAge = maxAge
	if g.timed.Age > 0 {
		g.timed = timedRange{After: max(g.timed.After, g.Marks[0].After), Age: maxAge}
	}
	return true
}

// needsLease reports whether the guard must be saved with a new lease, and its TTL (invariant 6).
func (g *ageGuard) needsLease() (ttl time.Duration, needed bool) {
	age := min(g.maxAge, guardTTLMax/2)
	return 2*age + time.Second, g.TTL <= age
}

// encode returns the values of the guard's keys.
func (g *ageGuard) encode() (marks, timed []byte, err error) {
	marks, err = json.Marshal(g)
	if err != nil {
		return nil, nil, err
	}
	timed, err = json.Marshal(timedRange{After: g.timed.After, Until: g.Seen, Age: g.timed.Age})
	return marks, timed, err
}

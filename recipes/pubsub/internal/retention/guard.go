package retention

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// A mark covers the records of 1/markShare of the maximum age, and ends as much before that age, so that it delays no
	// trimming. It is dropped as much after that age: only then are all its records known to be old.
	markShare = 20
	// markSlack allows for the whole seconds in which leases are read.
	markSlack = 2 * time.Second
	// guardSave is the most time that a change of the cluster's leader hides from a guard that is read often.
	guardSave = time.Minute
	// guardTTLMax keeps the lease within what servers grant.
	guardTTLMax = 100 * 365 * 24 * time.Hour
)

// ageGuard knows which records are fresh, without any host's clock. Its key has a lease that is never renewed, so the
// remaining TTL is a stopwatch. A new leader may restart that, which only makes records seem younger. The lease outlasts
// each write of the key by the maximum age.
type ageGuard struct {
	TTL   time.Duration   `json:"ttl"`  // of the lease, when the marks had their ages
	Seen  client.Revision `json:"seen"` // records up to it have been given a mark
	Marks []mark          `json:"marks"`

	kv      client.KV
	elapsed time.Duration // since the key was written
	ended   int           // how many of the leading marks have ended
	timed   timed         // zero if it does not describe this guard
}

// timed says that each record in (After, Until] has had a mark for an age. It is written with the guard and has no lease, so
// it tells a mark that was dropped from one that was never made: by an earlier release, or before the age was set or raised.
type timed struct {
	After client.Revision `json:"after"`
	Until client.Revision `json:"until"`
	Age   time.Duration   `json:"age"`
}

// mark says that the records after a revision were first seen Age ago, or later.
type mark struct {
	After client.Revision `json:"after"`
	Age   time.Duration   `json:"age"`
	// Span is the mark's age when it last took records. It exceeds the mark's share if the maximum age was lowered since.
	Span time.Duration `json:"span,omitempty"`
}

// readGuard reads a topic's guard as of now. If there is none, the records in the history get no mark.
func readGuard(ctx context.Context, t *store.Topic, s *store.State) (*ageGuard, error) {
	res, err := t.Commit(ctx, client.OpGet(t.Keys.AgeGuard), client.OpGet(t.Keys.Timed))
	if err != nil {
		return nil, err
	}
	maxAge := s.Retention.Age
	g := &ageGuard{Seen: s.History.Revision}
	for _, g.kv = range res.Results[0].Get.KVs {
		_ = json.Unmarshal(g.kv.Value, g) // a value that cannot be read is replaced
		lease, err := t.Client.TimeToLive(ctx, g.kv.Lease)
		if err != nil && !errors.Is(err, client.ErrLeaseNotFound) {
			return nil, err
		}
		g.advance(lease, maxAge)
	}
	for _, kv := range res.Results[1].Get.KVs {
		var stored timed
		if json.Unmarshal(kv.Value, &stored) != nil || stored.Age < maxAge {
			continue
		}
		ended := g.kv.ModRevision == 0 && history{&s.History}.last().Until <= stored.Until
		if ended || kv.ModRevision == g.kv.ModRevision {
			g.timed = stored
			g.timed.Age = maxAge
			g.Seen = stored.Until
		}
	}
	return g, nil
}

// advance ages the marks by a reading of the lease, drops those whose records are old, and counts those that have ended.
func (g *ageGuard) advance(lease client.LeaseInfo, maxAge time.Duration) {
	if g.elapsed = g.TTL - lease.TTL; g.elapsed < -time.Second { // restarted
		g.elapsed = lease.Granted - lease.TTL
	}
	g.TTL = lease.TTL
	for i := range g.Marks {
		g.Marks[i].Age += g.elapsed
	}
	g.Marks = slices.DeleteFunc(g.Marks, func(m mark) bool { return m.Age-markSlack-max(m.Span, maxAge/markShare) >= maxAge })
	g.ended = 0
	for _, m := range g.Marks {
		if m.Age+time.Second < maxAge-maxAge/markShare {
			break
		}
		g.ended++
	}
}

// limit returns the revision after which records are fresh, or else now.
func (g *ageGuard) limit(now client.Revision) client.Revision {
	if len(g.Marks) > g.ended {
		return g.Marks[g.ended].After
	}
	return now
}

// expired returns the revision up to which records are old by the cluster's clock: their mark, or a later one, was dropped.
func (g *ageGuard) expired() client.Revision {
	if len(g.Marks) == 0 {
		return g.timed.Until
	}
	if g.Marks[0].After <= g.timed.After {
		return 0
	}
	return min(g.timed.Until, g.Marks[0].After)
}

// startTiming begins timed at a recent mark, unless it has begun. It follows cover, and reports whether it has changed the guard.
func (g *ageGuard) startTiming(maxAge time.Duration) bool {
	if g.timed.Age > 0 {
		return false
	}
	if !g.hasRecentMark(maxAge) {
		g.Marks = append(g.Marks, mark{After: g.Seen})
	}
	g.extendLastMark()
	g.timed = timed{After: g.Marks[len(g.Marks)-1].After, Age: maxAge}
	return true
}

// hasRecentMark reports whether new records can share the last mark.
func (g *ageGuard) hasRecentMark(maxAge time.Duration) bool {
	return len(g.Marks) > 0 && g.Marks[len(g.Marks)-1].Age <= maxAge/markShare
}

// update covers the records up to a revision, and saves the guard if necessary.
func (g *ageGuard) update(ctx context.Context, t *store.Topic, newest client.Revision, maxAge time.Duration, exact bool) error {
	changed := g.cover(newest, maxAge, exact)
	started := g.startTiming(maxAge)
	if !changed && !started {
		return nil
	}
	err := g.save(ctx, t, maxAge)
	if errors.Is(err, client.ErrNoSpace) {
		return nil // a full store takes no fresh records either
	}
	return err
}

// cover gives the records up to a revision a mark, and reports whether the guard should be saved. An exact pass
// relies on a mark that exists: it may come long after the records, which followed a publisher's own pass closely.
func (g *ageGuard) cover(newest client.Revision, maxAge time.Duration, exact bool) bool {
	n, seen := len(g.Marks)-g.ended, g.Seen
	g.Seen = max(seen, newest)
	if newest > seen && (n == 0 || !exact && !g.hasRecentMark(maxAge)) {
		g.Marks = append(g.Marks, mark{After: seen})
		return true
	}
	if newest <= seen {
		return len(g.Marks) > 0 && g.elapsed >= guardSave
	}
	if g.hasRecentMark(maxAge) {
		g.extendLastMark()
	} else {
		g.timed = timed{} // the records may be younger than their mark
	}
	return true
}

// extendLastMark records that the last mark covers the records up to now.
func (g *ageGuard) extendLastMark() {
	last := &g.Marks[len(g.Marks)-1]
	last.Span = last.Age
}

// save writes the guard, unless another pass has.
func (g *ageGuard) save(ctx context.Context, t *store.Topic, maxAge time.Duration) error {
	ctx, maxAge = client.WithReserve(ctx), min(maxAge, guardTTLMax/2)
	granted := g.TTL <= maxAge
	if granted {
		lease, err := t.Client.Grant(ctx, 2*maxAge+time.Second)
		if err != nil {
			return err
		}
		g.kv.Lease, g.TTL = lease.ID, lease.TTL
	}
	value, err := json.Marshal(g)
	if err != nil {
		return err
	}
	g.timed.Until = g.Seen
	timedValue, err := json.Marshal(g.timed)
	if err != nil {
		return err
	}
	key := t.Keys.AgeGuard
	res, err := t.Txn().If(client.ModRevision(key).Equal(g.kv.ModRevision)).Then(
		client.OpPut(key, value, client.WithLease(g.kv.Lease)),
		client.OpPut(t.Keys.Timed, timedValue),
	).Commit(ctx)
	if err == nil && !res.Succeeded && granted {
		return t.Client.Revoke(ctx, g.kv.Lease)
	}
	return err
}

// ExtendGuard makes the marks of an earlier maximum age last for the raised one. Their lease could otherwise expire before
// the next pass. It adds no mark, which would make old records fresh.
func ExtendGuard(ctx context.Context, t *store.Topic, earlier time.Duration) error {
	s, err := t.State(ctx)
	if err != nil || s.Retention.Age <= earlier {
		return err
	}
	raised := s.Retention.Age
	s.Retention.Age = earlier
	g, err := readGuard(ctx, t, &s)
	if err != nil || len(g.Marks) == 0 {
		return err
	}
	if g.timed.Age > 0 {
		g.timed = timed{After: max(g.timed.After, g.Marks[0].After), Age: raised}
	}
	return g.save(ctx, t, raised)
}

// ReleaseGuard calls remove, which deletes a topic, and then revokes the lease that the topic's guard had.
func ReleaseGuard(ctx context.Context, c *client.Client, keys store.Keys, remove func() error) error {
	res, err := c.Get(ctx, keys.AgeGuard)
	if err != nil {
		return err
	}
	if err := remove(); err != nil {
		return err
	}
	for _, guard := range res.KVs {
		_ = c.Revoke(ctx, guard.Lease) // otherwise it expires within twice the maximum age
	}
	return nil
}

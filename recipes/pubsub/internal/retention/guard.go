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
	// A mark covers the records of 1/markShare of the maximum age, and ends as much before that age.
	markShare = 20
	// guardSave is the most time that a change of the cluster's leader hides from a guard that is read often.
	guardSave = time.Minute
	// guardTTLMax keeps the lease within what servers grant.
	guardTTLMax = 100 * 365 * 24 * time.Hour
)

// ageGuard knows which records are fresh, without any host's clock. Its key has a lease that is never renewed, so the
// remaining TTL is a stopwatch. A new leader may restart that, which only makes records seem younger. The lease outlasts
// every mark.
type ageGuard struct {
	TTL   time.Duration   `json:"ttl"`  // of the lease, when the marks had their ages
	Seen  client.Revision `json:"seen"` // records up to it have been given a mark
	Marks []mark          `json:"marks"`

	kv      client.KV
	elapsed time.Duration // since the key was written
}

// mark says that the records after a revision were first seen Age ago, or later.
type mark struct {
	After client.Revision `json:"after"`
	Age   time.Duration   `json:"age"`
}

// readGuard reads a topic's guard as of now. If there is none, records up to seen get no mark.
func readGuard(ctx context.Context, t *store.Topic, maxAge time.Duration, seen client.Revision) (*ageGuard, error) {
	res, err := t.Commit(ctx, client.OpGet(t.Keys.AgeGuard))
	if err != nil {
		return nil, err
	}
	g := &ageGuard{Seen: seen}
	for _, g.kv = range res.Results[0].Get.KVs {
		_ = json.Unmarshal(g.kv.Value, g) // a value that cannot be read is replaced
		lease, err := t.Client.TimeToLive(ctx, g.kv.Lease)
		if err != nil && !errors.Is(err, client.ErrLeaseNotFound) {
			return nil, err
		}
		g.advance(lease, maxAge)
	}
	return g, nil
}

// advance ages the marks by a reading of the lease, and drops those that have ended.
func (g *ageGuard) advance(lease client.LeaseInfo, maxAge time.Duration) {
	if g.elapsed = g.TTL - lease.TTL; g.elapsed < -time.Second { // restarted
		g.elapsed = lease.Granted - lease.TTL
	}
	g.TTL = lease.TTL
	for i := range g.Marks {
		g.Marks[i].Age += g.elapsed
	}
	g.Marks = slices.DeleteFunc(g.Marks, func(m mark) bool { return m.Age+time.Second >= maxAge-maxAge/markShare })
}

// limit returns the revision after which records are fresh, or else now.
func (g *ageGuard) limit(now client.Revision) client.Revision {
	if len(g.Marks) > 0 {
		return g.Marks[0].After
	}
	return now
}

// idle reports whether, by the cluster's clock, no pass has seen a new record for some time.
func (g *ageGuard) idle() bool { return len(g.Marks) == 0 || g.elapsed > 2*guardSave }

// cover gives the records up to a revision a mark, and reports whether the guard should be saved. An exact pass
// relies on a mark that exists: it may come long after the records, which followed a publisher's own pass closely.
func (g *ageGuard) cover(newest client.Revision, maxAge time.Duration, exact bool) bool {
	n, seen := len(g.Marks), g.Seen
	g.Seen = max(seen, newest)
	if newest > seen && (n == 0 || !exact && g.Marks[n-1].Age > maxAge/markShare) {
		g.Marks = append(g.Marks, mark{After: seen})
		return true
	}
	return newest > seen || n > 0 && g.elapsed >= guardSave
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
	key := t.Keys.AgeGuard
	res, err := t.Txn().If(client.ModRevision(key).Equal(g.kv.ModRevision)).Then(client.OpPut(key, value, client.WithLease(g.kv.Lease))).Commit(ctx)
	if err == nil && !res.Succeeded && granted {
		return t.Client.Revoke(ctx, g.kv.Lease)
	}
	return err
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

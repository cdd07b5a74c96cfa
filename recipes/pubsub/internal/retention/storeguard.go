package retention

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// readGuard implements guardStore.
func (t topicStore) readGuard(ctx context.Context) (storedGuard, error) {
	var stored storedGuard
	res, err := t.Commit(ctx, client.OpGet(t.Keys.AgeGuard), client.OpGet(t.Keys.Timed))
	if err != nil {
		return stored, err
	}
	if kvs := res.Results[1].Get.KVs; len(kvs) > 0 {
		stored.timed = kvs[0]
	}
	if kvs := res.Results[0].Get.KVs; len(kvs) > 0 {
		stored.marks = kvs[0]
		stored.lease, err = t.Client.TimeToLive(ctx, stored.marks.Lease)
	}
	if errors.Is(err, client.ErrLeaseNotFound) {
		return stored, nil
	}
	return stored, err
}

// saveGuard implements guardStore.
func (t topicStore) saveGuard(ctx context.Context, g *ageGuard) error {
	ctx = client.WithReserve(ctx)
	ttl, newLease := g.needsLease()
	if newLease {
		lease, err := t.Client.Grant(ctx, ttl)
		if err != nil {
			return err
		}
		g.lease = lease.ID
		g.TTL = lease.TTL
	}
	marks, timed, err := g.encode()
	if err != nil {
		return err
	}
	res, err := t.Txn().If(client.ModRevision(t.Keys.AgeGuard).Equal(g.modified)).Then(
		client.OpPut(t.Keys.AgeGuard, marks, client.WithLease(g.lease)),
		client.OpPut(t.Keys.Timed, timed),
	).Commit(ctx)
	if err == nil && !res.Succeeded && newLease {
		return t.Client.Revoke(ctx, g.lease)
	}
	return err
}

// ExtendGuard makes the marks of an earlier maximum age last for the raised one. Their lease could otherwise expire before
// the next pass.
func ExtendGuard(ctx context.Context, t *store.Topic, earlier time.Duration) error {
	s, err := t.State(ctx)
	if err != nil || s.Retention.Age <= earlier {
		return err
	}
	guard, err := loadGuard(ctx, topicStore{t}, &s.History, earlier)
	if err != nil {
		return err
	}
	save := guard.raise(s.Retention.Age)
	if !save {
		return nil
	}
	return topicStore{t}.saveGuard(ctx, guard)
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

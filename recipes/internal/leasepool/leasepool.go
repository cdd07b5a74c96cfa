// Package leasepool has the leases of keys that expire by themselves: results, unique keys and dedup ids. Keys of one
// client and name with the same TTL that are written within a tenth of it share a lease, so there are few leases.
//
// Invariants:
//
//  1. A lease from [Pool.Get] has at least the TTL left, and ends at most a tenth of it and two seconds later. A change of
//     the cluster's leader starts it again, which only [Windows] makes up for.
//  2. A lease is used only in the client's epoch in which it was granted.
//  3. The cluster has confirmed it within the last second. A lease that was revoked, or lost in a restore that the
//     client has not noticed, thus fails writes for a second at most, also those whose errors the pool never sees.
package leasepool

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
)

// confirmedFor is how long a lease is handed out after its grant or renewal.
const confirmedFor = time.Second

// Pool is the shared leases of a client's namespace. It is safe for concurrent use.
type Pool struct{ client *client.Client }

// New returns the pool of a namespace.
func New(c *client.Client) *Pool { return &Pool{client: c} }

// Get returns a lease that ends no sooner than ttl from now. Its errors never match [client.ErrUncertain]: a lease
// without keys has no effect.
func (p *Pool) Get(ctx context.Context, ttl time.Duration) (client.LeaseID, error) {
	return p.Replace(ctx, ttl, 0)
}

// Replace is Get for a caller whose write has failed with [client.ErrLeaseNotFound]. It does not return the lease gone.
func (p *Pool) Replace(ctx context.Context, ttl time.Duration, gone client.LeaseID) (client.LeaseID, error) {
	s, release := holdSlot(p.client, Windows{}, ttl)
	defer release()
	return s.get(ctx, p.client, gone)
}

// ForRound is Get for a [client.LateWrite]. The refusal of an earlier round does not say which lease was missing, so from
// round 1 on the cluster confirms the pool's lease first. If the commit again finds no lease, that is the caller's.
func (p *Pool) ForRound(ctx context.Context, ttl time.Duration, round int) (client.LeaseID, error) {
	s, release := holdSlot(p.client, Windows{}, ttl)
	defer release()
	return s.getForRound(ctx, p.client, round)
}

// granter is what a slot needs of a client.
type granter interface {
	Grant(ctx context.Context, ttl time.Duration) (client.LeaseInfo, error)
	KeepAliveOnce(ctx context.Context, id client.LeaseID) (client.LeaseInfo, error)
	Epoch() uint64
}

// slot has the current lease for one TTL.
type slot struct {
	ttl time.Duration

	lock  chan struct{} // a mutex that a context can interrupt; protects lease, and is held during requests
	lease lease
}

type lease struct {
	id        client.LeaseID
	epoch     uint64
	granted   time.Time
	confirmed time.Time
}

// holdSlot returns the slot of a TTL. Windows have slots of their own.
func holdSlot(c *client.Client, of Windows, ttl time.Duration) (_ *slot, release func()) {
	type key struct {
		prefix  string
		created client.Revision
		ttl     time.Duration
	}
	ttl = (forever.Cap(ttl) + time.Second - 1).Truncate(time.Second)
	conf := shared.Config[slot]{Idle: sharedFor(ttl), New: func() *slot { return newSlot(ttl) }}
	return shared.NewRef(c, key{of.Prefix, of.Created, ttl}, conf).Hold()
}

func newSlot(ttl time.Duration) *slot { return &slot{ttl: ttl, lock: make(chan struct{}, 1)} }

// sharedFor returns how long a lease is handed out after its grant.
func sharedFor(ttl time.Duration) time.Duration { return max(confirmedFor, ttl/10) }

// getForRound is get, but from round 1 on it does not rely on an earlier confirmation.
func (s *slot) getForRound(ctx context.Context, c granter, round int) (client.LeaseID, error) {
	if round > 0 {
		select {
		case s.lock <- struct{}{}:
			s.lease.confirmed = time.Time{}
			<-s.lock
		case <-ctx.Done():
			return 0, retry.Unanswered(ctx)
		}
	}
	return s.get(ctx, c, 0)
}

// get returns the slot's lease, or a new one if that is too old or gone.
func (s *slot) get(ctx context.Context, c granter, gone client.LeaseID) (client.LeaseID, error) {
	select {
	case s.lock <- struct{}{}:
		defer func() { <-s.lock }()
	case <-ctx.Done():
		return 0, retry.Unanswered(ctx)
	}
	now, epoch, l := time.Now(), c.Epoch(), &s.lease
	if l.id != 0 && l.id != gone && l.epoch == epoch && now.Sub(l.granted) < sharedFor(s.ttl) {
		if now.Sub(l.confirmed) < confirmedFor {
			return l.id, nil
		}
		if _, err := c.KeepAliveOnce(ctx, l.id); err == nil {
			l.confirmed = now
			return l.id, nil
		}
	}
	*l = lease{}
	info, err := c.Grant(ctx, s.ttl+confirmedFor)
	if err != nil {
		return 0, retry.NotApplied(err)
	}
	*l = lease{id: info.ID, epoch: epoch, granted: now, confirmed: now}
	return l.id, nil
}

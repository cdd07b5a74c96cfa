package leasepool

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Windows are the leases of keys that must be free again on time: unique keys and dedup ids. A new leader gives every
// lease its full TTL, so a lease alone may never end. Each has a stored deadline, by which the windows of all its keys
// are over, and a writer that finds a key taken after that revokes the lease.
//
// Hosts' clocks matter only for a lease that has seen a change of the leader. Windows is safe for concurrent use.
type Windows struct {
	Client *client.Client
	// Prefix is that of the deadlines' keys, which end with their leases' ids.
	Prefix string
	// Created identifies the incarnation of the queue or topic, with which the deadlines are deleted.
	Created client.Revision
}

// deadline is the value of a deadline's key.
type deadline struct {
	Until int64  `json:"until"` // ms since 1970
	Term  uint64 `json:"term"`  // just after the lease was granted
}

// Lease is [Pool.Replace] for a key that is taken for a window from now.
func (w Windows) Lease(ctx context.Context, window time.Duration, gone client.LeaseID) (client.LeaseID, error) {
	s, release := holdSlot(w.Client, w, window)
	defer release()
	return s.get(ctx, w.granter(s), gone)
}

// Confirmed has, by window, the last round of a transaction in which that window's lease was confirmed. The zero value is
// ready to use.
type Confirmed struct{ rounds map[time.Duration]int }

// LeaseForRound is [Pool.ForRound] for a key that is taken for a window from now. The keys of one transaction share
// confirmed, so that a round has each lease confirmed once.
func (w Windows) LeaseForRound(ctx context.Context, window time.Duration, round int, confirmed *Confirmed) (client.LeaseID, error) {
	if round == confirmed.rounds[window] {
		return w.Lease(ctx, window, 0)
	}
	if confirmed.rounds == nil {
		confirmed.rounds = make(map[time.Duration]int)
	}
	confirmed.rounds[window] = round
	s, release := holdSlot(w.Client, w, window)
	defer release()
	return s.getForRound(ctx, w.granter(s), round)
}

func (w Windows) granter(s *slot) windowGranter {
	return windowGranter{Client: w.Client, prefix: w.Prefix, lasts: s.ttl + sharedFor(s.ttl)}
}

// windowGranter stores the deadline of each lease that it grants.
type windowGranter struct {
	*client.Client
	prefix string
	lasts  time.Duration // from the grant to the end of the last window
}

func (g windowGranter) Grant(ctx context.Context, ttl time.Duration) (client.LeaseInfo, error) {
	ctx, cancel := retry.Bounded(ctx, g.Client)
	defer cancel()
	until := time.Now().Add(g.lasts)
	info, err := g.Client.Grant(ctx, ttl)
	if err != nil {
		return info, err
	}
	return info, retry.Do(ctx, func() error {
		now, err := g.TimeToLive(ctx, info.ID)
		if err != nil {
			return err
		}
		value, _ := json.Marshal(deadline{Until: until.UnixMilli(), Term: now.Term}) // numbers always encode
		_, err = g.Put(ctx, g.prefix+info.ID.String(), value, client.WithLease(info.ID))
		return err
	})
}

// Holder reads a key. It returns the zero KV if that is free, or if its window is over.
func (w Windows) Holder(ctx context.Context, key string) (client.KV, error) {
	for {
		kv, err := w.Client.GetOne(ctx, key)
		if errors.Is(err, client.ErrNotFound) {
			return client.KV{}, nil
		}
		if err != nil {
			return client.KV{}, err
		}
		if gone, err := w.Expire(ctx, kv.Lease); err != nil || !gone {
			return kv, err
		}
	}
}

// Expire deletes the keys of a lease if its deadline has passed, and reports whether they are gone. A key without a lease,
// or with one whose deadline is not stored, has no deadline. Its errors never match [client.ErrUncertain].
func (w Windows) Expire(ctx context.Context, id client.LeaseID) (gone bool, _ error) {
	if id == 0 {
		return false, nil
	}
	kv, err := w.Client.GetOne(ctx, w.Prefix+id.String())
	if errors.Is(err, client.ErrNotFound) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	var d deadline
	if json.Unmarshal(kv.Value, &d) != nil || time.Now().UnixMilli() < d.Until {
		return false, nil
	}
	info, err := w.Client.TimeToLive(ctx, id)
	if err == nil && info.Term == d.Term {
		return false, nil // the lease has run undisturbed, and its clock is better than this host's
	}
	if err == nil {
		err = w.Client.Revoke(ctx, id)
	}
	if err != nil && !errors.Is(err, client.ErrLeaseNotFound) {
		return false, retry.NotApplied(err)
	}
	return true, nil
}

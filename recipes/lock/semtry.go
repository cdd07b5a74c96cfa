package lock

import (
	"cmp"
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// errRaceLost ends the claim of a barging caller whose provisional key did not get the permits. The key must be deleted
// before the caller waits, or it would be in the queue.
var errRaceLost = errors.New("another caller took the permits")

// errUndecided means that there is room only if provisional keys leave.
var errUndecided = errors.New("other tries are undecided")

// seize gets the permits without waiting for a holder, or returns a HeldError if they are held or waited for.
//
// It reads the keys, and creates its own on condition that no contender has come and the limit has not changed since:
// the others only leave or shrink. If it loses that race and there is still room, repeating it would serve one caller
// in each round. So it creates a provisional key instead, whose revision orders it among its rivals.
func (q *semQueue) seize(ctx context.Context) error {
	limitKey, keys := q.sem.limitKey(), q.sem.prefix()
	free := []client.Compare{
		client.Missing(keys, client.Prefix()), client.Value(limitKey).Equal(limitRecord{Limit: q.sem.limit}.encode()),
	}
	if q.want > q.sem.limit {
		// The request exceeds our limit. Make the condition fail, so that the transaction only reads the stored limit.
		free = append(free, client.Missing(limitKey))
	}
	for range 2 {
		looks := []client.Op{client.OpGet(keys, append(oldestFirst(), client.Limit(q.page()))...), client.OpGet(limitKey)}
		if q.isLarge() {
			looks = append(looks, q.opAlike(), q.opAlikeAndDecided())
		}
		v, created, err := q.claim.Create(ctx, leasedkey.Entry{If: free, Then: []client.Op{q.sem.limitOp()}, Else: looks})
		if err != nil || created || v.Token != 0 { // now, or by an earlier attempt
			return err
		}
		q.seen = v.Revision
		limit, err := q.readLimit(ctx, v)
		if err == nil {
			err = q.checkRoom(ctx, v, limit)
		}
		switch {
		case errors.Is(err, leasedkey.ErrStale), errors.Is(err, client.ErrCompacted):
			continue
		case errors.Is(err, errUndecided):
			return q.race(ctx)
		case err != nil:
			return err
		}
		free = []client.Compare{
			client.CreateRevision(keys, client.Prefix()).Less(v.Revision + 1),
			client.ModRevision(limitKey).Equal(limit.changed),
		}
	}
	return q.race(ctx)
}

// checkRoom returns nil if our permits fit beside those of all keys in a view of seize, and otherwise a HeldError or errUndecided.
func (q *semQueue) checkRoom(ctx context.Context, v leasedkey.View, limit semLimit) error {
	page := v.Results[0].Get
	counted := q.countedTally(v)
	isCounted := page.More && counted.At != 0
	if isCounted && counted.leavesRoom(q.want, limit.permits) {
		return nil
	}
	if isCounted && v.Results[3].Txn.Succeeded {
		oldest, err := q.sem.ticketsOf(page.KVs, v.Token)
		return cmp.Or(err, q.held(oldest, limit))
	}
	all, err := q.tickets(ctx, v, page, oldestFirst(), q.noRoom(limit))
	switch {
	case err != nil:
		return err
	case taken(all, q.want, limit.permits):
		return q.held(all, limit)
	case !fits(all, q.want, limit.permits):
		return errUndecided
	}
	return nil
}

// noRoom returns a function that reports whether our permits do not fit beside those of some contenders.
func (q *semQueue) noRoom(limit semLimit) func([]ticket) bool {
	return func(some []ticket) bool { return !fits(some, q.want, limit.permits) }
}

// held returns the refusal, given the contenders that caused it, oldest first.
func (q *semQueue) held(all []ticket, limit semLimit) error {
	held := &HeldError{Name: q.sem.Name(), Paused: limit.permits == 0}
	if len(all) > 0 {
		held.Holder = contenderOf(*all[0].stored)
		held.Holder.Permits = all[0].weight
	}
	return held
}

// race creates a provisional key and decides it. To clients that do not know such keys, it is a waiter's.
func (q *semQueue) race(ctx context.Context) error {
	r, provisional := &semRace{q: q}, q.sem.record(q.hold, true)
	provisional.Tries, q.waits = true, true
	v, created, err := q.claim.Create(ctx, leasedkey.Entry{Value: provisional.encode(), Then: r.Reads(0)})
	if err != nil {
		return err
	}
	view := &v
	if !created {
		view = nil
	}
	if err := leasedkey.Await(ctx, q.claim, r, view); err != nil {
		return err
	}
	return r.refusal
}

// semRace is the rule of a provisional key. The key gets its permits by the rule of every waiter. It leaves if holders
// and waiters have taken them, and waits only for the outcome of older provisional keys.
type semRace struct {
	q       *semQueue
	awaited string          // the provisional key that the last wait was for
	decided client.Revision // at which that key changed; zero if the wait timed out
	refusal error
}

// Reads reads the oldest contenders before us, and the limit.
func (r *semRace) Reads(token client.Revision) []client.Op {
	ops := r.q.Reads(token)
	ops[0] = client.OpGet(r.q.sem.prefix(), append(oldestBefore(token), client.Limit(r.q.page()))...)
	return ops
}

// Blocker returns the wait for an older provisional key, or nil when ours is decided.
func (r *semRace) Blocker(ctx context.Context, v leasedkey.View) (*leasedkey.Wait, error) {
	q := r.q
	limit, err := q.readLimit(ctx, v)
	if err != nil {
		return nil, err
	}
	if q.countedTally(v).leavesRoom(q.want, limit.permits) { // at the creation, no key is newer than ours
		return nil, r.admit(ctx, limit)
	}
	counted, err := q.tickets(ctx, v, v.Results[0].Get, oldestBefore(v.Token), q.noRoom(limit))
	if err == nil && fits(counted, q.want, limit.permits) {
		var newer []ticket
		newer, err = q.overtakers(ctx, v, limit)
		counted = append(counted, newer...)
	}
	if err != nil {
		return nil, err
	}
	if fits(counted, q.want, limit.permits) {
		return nil, r.admit(ctx, limit)
	}
	next := lastTry(counted, q.want, limit.permits).key
	// A key that stays provisional belongs to a process that is paused or dead, and counts as a holder's.
	if taken(counted, q.want, limit.permits) || next == r.awaited && r.decided == 0 || r.wereTaken(ctx, v, limit) {
		r.refusal = q.held(counted, limit)
		return nil, nil
	}
	r.awaited, r.decided = next, 0
	return &leasedkey.Wait{Key: next, Timeout: undecidedTimeout, Ends: func(ev client.Event) bool {
		r.decided = ev.KV.ModRevision
		return true
	}}, nil
}

// admit takes the permits, or records the refusal of a full store, for which Await would wait.
func (r *semRace) admit(ctx context.Context, limit semLimit) error {
	err := r.q.admit(ctx, limit)
	if errors.Is(err, client.ErrNoSpace) {
		r.refusal = err
		return nil
	}
	return err
}

// wereTaken reports whether the permits were taken when the awaited key was decided. Without that, a try would wait for
// each older one in turn if all release their permits at once.
func (r *semRace) wereTaken(ctx context.Context, v leasedkey.View, limit semLimit) bool {
	if r.decided <= limit.changed || r.decided == v.Revision {
		return false
	}
	v.Revision = r.decided
	older, err := r.q.tickets(ctx, v, nil, oldestBefore(v.Token), r.q.noRoom(limit))
	return err == nil && taken(older, r.q.want, limit.permits) // after an error, the next view decides
}

// oldestBefore selects the keys that are older than the token, oldest first; all for a token of zero.
func oldestBefore(token client.Revision) []client.GetOption {
	return append(oldestFirst(), client.MaxCreateRevision(cmp.Or(token, 1)-1))
}

// barge seizes the permits, again whenever some may have become free.
func (q *semQueue) barge(ctx context.Context) error {
	q.countCarried(ctx)
	freed := q.change(func(ev client.Event) bool { return !ev.Created() })
	return retry.Loop(ctx, nil, func() error {
		for {
			err := q.seize(ctx)
			held := errors.Is(err, ErrHeld)
			switch {
			case q.claim.Token() != 0 && (held || client.IsTransient(err)):
				return errRaceLost
			case !held:
				return err
			}
			q.warnIfNested()
			if err := leasedkey.Watch(ctx, q.claim, freed, q.seen); err != nil {
				return err
			}
		}
	})
}

package lock

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
)

// limitKey is outside of "<name>/", where it would be a contender.
func (s *Semaphore) limitKey() string { return s.Name() + layout.LimitSuffix }

// onRelease deletes the limit with the last release, unless SetLimit has set it, so an unused semaphore has no keys.
func (s *Semaphore) onRelease(c *leasedkey.Claim) []client.Op {
	if s.limit == 0 {
		return nil
	}
	key := c.Key(0)
	last := []client.Compare{
		// Keys without a lease are no contenders.
		client.Lease(s.prefix(), client.Range(key)).Equal(0),
		client.Lease(key+"\x00", client.Range(keyrange.PrefixEnd(s.prefix()))).Equal(0),
		client.Value(s.limitKey()).Equal(limitRecord{Limit: s.limit}.encode()),
	}
	return []client.Op{client.OpTxn(last, []client.Op{client.OpDelete(s.limitKey())}, nil)}
}

// limitRecord is the value of the limit's key.
type limitRecord struct {
	Limit int64 `json:"limit"`
	Set   bool  `json:"set,omitempty"` // by SetLimit
}

func (r limitRecord) encode() []byte {
	b, err := json.Marshal(r)
	if err != nil {
		panic(err) // a struct of numbers and booleans
	}
	return b
}

// decodeLimit reads the value of the limit's key.
func decodeLimit(kv client.KV) (limitRecord, error) {
	var r limitRecord
	err := json.Unmarshal(kv.Value, &r)
	if err == nil && (r.Limit < 0 || r.Limit == 0 && !r.Set) {
		err = errors.New("value is not a semaphore limit")
	}
	if err != nil {
		return limitRecord{}, fmt.Errorf("%w: %w", ErrLimitConflict, &client.DecodeError{Key: kv.Key, Err: err})
	}
	return r, nil
}

// limitOp reads the limit, or creates it.
func (s *Semaphore) limitOp() client.Op {
	key := s.limitKey()
	if s.limit == 0 {
		return client.OpGet(key)
	}
	create := client.OpPut(key, limitRecord{Limit: s.limit}.encode())
	return client.OpTxn([]client.Compare{client.Missing(key)}, []client.Op{create}, []client.Op{client.OpGet(key)})
}

// readLimit returns the limit in the second result of a view, and refuses what
// cannot become right by waiting. leasedkey.ErrStale says that the view is outdated.
func (q *semQueue) readLimit(ctx context.Context, v leasedkey.View) (semLimit, error) {
	limit, get := semLimit{permits: q.sem.limit}, v.Results[1].Get
	if txn := v.Results[1].Txn; txn != nil && !txn.Succeeded {
		get = txn.Results[0].Get
	}
	switch {
	case get == nil: // limitOp has created it
		limit.changed = v.Revision
	case len(get.KVs) > 0:
		stored, err := decodeLimit(get.KVs[0])
		if err != nil {
			return semLimit{}, err
		}
		limit = semLimit{permits: stored.Limit, changed: get.KVs[0].ModRevision}
		q.call.storedLimit = stored.Limit
		if stored.Set {
			q.call.storedLimit = 0
			q.sem.warnIfDiffers(stored.Limit, "semaphore has a limit from SetLimit, which overrides the program's; use SetLimit to change it")
		}
		if q.sem.limit != 0 && q.sem.limit != stored.Limit && !stored.Set {
			return semLimit{}, q.replaceLimit(ctx, v, limit)
		}
	case q.sem.limit == 0 && q.sem.target.opts.barging && q.call.storedLimit != 0:
		// A barging waiter has no key, so the last holder has deleted the limit.
		return semLimit{}, q.storeLimit(ctx, q.call.storedLimit, 0)
	case q.sem.limit == 0:
		return semLimit{}, &LimitError{Name: q.sem.Name(), Stored: -1}
	}
	if limit.permits > 0 && q.want > limit.permits {
		return semLimit{}, fmt.Errorf("%w: the limit is %d", ErrPermits, limit.permits)
	}
	if limit.permits > 0 && q.want+q.carried > limit.permits {
		return semLimit{}, fmt.Errorf("%w: it has %d of %d permits", ErrWouldDeadlock, q.carried, limit.permits)
	}
	q.limit = limit.permits
	return limit, nil
}

// warnIfDiffers logs once that the stored limit is not the program's. message is a constant.
func (s *Semaphore) warnIfDiffers(stored int64, message string) {
	c := s.target.client
	if s.limit != 0 && s.limit != stored && shared.First(c, fmt.Sprint(message, stored, s.limit)) {
		semaphoreRecipe.For(c, s.Name()).Log.Warn(message, "stored", stored, "given", s.limit)
	}
}

// replaceLimit writes our limit over one that was not set explicitly, unless a
// contender uses that one: [*LimitError]. Otherwise it returns leasedkey.ErrStale,
// whether or not the write was applied.
func (q *semQueue) replaceLimit(ctx context.Context, v leasedkey.View, stored semLimit) error {
	all, err := q.tickets(ctx, v, nil, oldestFirst(), nil)
	if err != nil {
		return err
	}
	if uses(all, stored.permits) {
		return &LimitError{Name: q.sem.Name(), Wanted: q.sem.limit, Stored: stored.permits}
	}
	// A contender that arrives after the view may still come with the stored limit.
	// It keeps its permits, as after any change of the limit.
	return q.storeLimit(ctx, q.sem.limit, stored.changed)
}

// storeLimit writes the limit if its key still has the mod revision seen. Whether or not it does, the view is outdated, so
// storeLimit returns leasedkey.ErrStale or the error of the request.
func (q *semQueue) storeLimit(ctx context.Context, limit int64, seen client.Revision) error {
	key := q.sem.limitKey()
	err := retry.Do(ctx, func() error {
		_, err := q.sem.target.client.Txn().
			If(client.ModRevision(key).Equal(seen)).
			Then(client.OpPut(key, limitRecord{Limit: limit}.encode())).
			Commit(client.WithReserve(ctx))
		return err
	})
	return cmp.Or(err, leasedkey.ErrStale)
}

package lock

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/contender"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// limitKey is outside of "<name>/", where it would be a contender.
func (s *Semaphore) limitKey() string { return s.Name() + ".limit" }

// farewell deletes the limit when the last one leaves, unless SetLimit has set it,
// so that a semaphore that nobody uses leaves nothing behind.
func (s *Semaphore) farewell(c *contender.Claim) []client.Op {
	if s.limit == 0 {
		return nil
	}
	key := c.Key(0)
	last := []client.Compare{
		// Keys without a lease are no contenders.
		client.Lease(s.prefix(), client.Range(key)).Equal(0), client.Lease(key+"\x00", client.Range(s.Name()+"0")).Equal(0),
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
// cannot become right by waiting. contender.ErrAgain says that the view is outdated.
func (q *semQueue) readLimit(ctx context.Context, v contender.View) (semLimit, error) {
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
		if q.sem.limit != 0 && q.sem.limit != stored.Limit && !stored.Set {
			return semLimit{}, q.replaceLimit(ctx, v, limit)
		}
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

// replaceLimit writes our limit over one that was not set explicitly, unless a
// contender uses that one: [*LimitError]. Otherwise it returns contender.ErrAgain,
// whether or not the write was applied.
func (q *semQueue) replaceLimit(ctx context.Context, v contender.View, stored semLimit) error {
	all, err := q.tickets(ctx, v, nil, oldestFirst(), nil)
	if err != nil {
		return err
	}
	if uses(all, stored.permits) {
		return &LimitError{Name: q.sem.Name(), Wanted: q.sem.limit, Stored: stored.permits}
	}
	key := q.sem.limitKey()
	// A contender that arrives after the view may still come with the stored limit.
	// It keeps its permits, as after any change of the limit.
	err = retry.Do(ctx, func() error {
		_, err := q.sem.bid.client.Txn().
			If(client.ModRevision(key).Equal(stored.changed)).
			Then(client.OpPut(key, limitRecord{Limit: q.sem.limit}.encode())).
			Commit(ctx)
		return err
	})
	return cmp.Or(err, contender.ErrAgain)
}

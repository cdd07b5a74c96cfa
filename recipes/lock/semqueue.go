package lock

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/holder"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
)

const (
	// contendersMax bounds the keys that are read below a semaphore's name: with more
	// of them, the number of permits held is unknown.
	contendersMax = 100_000
	// limitGuess stands for a limit that is not known yet in the size of a read.
	limitGuess = 64
	// undecidedTimeout bounds the wait behind a contender that does not fit and has
	// not said so. If it lost a response, it may get in later without writing its key.
	undecidedTimeout = 2 * time.Second
)

// semQueue is how a claim gets permits. It says in its key when it has to wait,
// and when it has got in, so that the one behind it knows whom to watch: the first
// that waits watches those that have permits, and each other one the one before it.
// A contender reads only as many keys as it takes to see that it does not fit, so
// its cost does not grow with the length of the queue.
type semQueue struct {
	sem   *Semaphore
	hold  *hold
	claim *leasedkey.Claim
	call  *semCall
	want  int64
	// carried are the permits that the caller's context holds.
	carried int64
	waits   bool            // our key says so
	dirty   bool            // a write of our key has failed, so waits may be wrong
	limit   int64           // as it was read last; zero before
	seen    client.Revision // of the last view of seize
}

// wait queues for the permits.
func (q *semQueue) wait(ctx context.Context) error {
	q.countCarried(ctx)
	return leasedkey.Join(ctx, q.claim, q, leasedkey.Readable(q.sem.limitKey()))
}

// countCarried sets carried. It is for calls that wait: a try is refused as held.
func (q *semQueue) countCarried(ctx context.Context) {
	q.carried = q.sem.carriedPermits(ctx, q.claim.Session())
}

// warnIfNested is called before a wait. It cannot refuse it, because another holder may still release.
func (q *semQueue) warnIfNested() {
	const message = "a holder of permits waits for more, which can deadlock; acquire all in one call"
	if c := q.sem.target.client; q.carried > 0 && shared.First(c, message) {
		semaphoreRecipe.For(c, q.sem.Name()).Log.Warn(message)
	}
}

// carriedPermits returns the permits that a wait with ctx cannot outlast.
func (s *Semaphore) carriedPermits(ctx context.Context, session *client.Session) (n int64) {
	for c := innermost(ctx); c != nil; c = c.outer {
		h := c.hold
		if s.target.overlap(h.target) == 0 || h.claim.Context().Err() != nil {
			continue
		}
		if *h.claim.Session().Client() == *session.Client() && holder.EndsWith(ctx, c) {
			n += h.permits
		}
	}
	return n
}

// page returns how many keys are read at first: enough to fill the limit if all
// want as many permits as we do, and our own.
func (q *semQueue) page() int64 {
	return min(cmp.Or(q.limit, q.sem.limit, limitGuess)/q.want+pageFirst, contendersMax)
}

// before selects the keys that are older than the token, the newest first; all
// for a token of zero.
func before(token client.Revision) []client.GetOption {
	opts := []client.GetOption{client.Prefix(), client.Descending(client.ByCreateRevision)}
	if token != 0 {
		opts = append(opts, client.MaxCreateRevision(token-1))
	}
	return opts
}

// oldestFirst selects all keys.
func oldestFirst() []client.GetOption {
	return []client.GetOption{client.Prefix(), client.Ascending(client.ByCreateRevision)}
}

// Reads reads the newest contenders before us, and the limit. Once, it creates the
// limit.
func (q *semQueue) Reads(token client.Revision) []client.Op {
	older := client.OpGet(q.sem.prefix(), append(before(token), client.Limit(q.page()))...)
	if token == 0 {
		return []client.Op{older, q.sem.limitOp()}
	}
	return []client.Op{older, client.OpGet(q.sem.limitKey())}
}

// Blocker returns whom to watch while the permits that we want are not free.
func (q *semQueue) Blocker(ctx context.Context, v leasedkey.View) (*leasedkey.Wait, error) {
	limit, err := q.readLimit(ctx, v)
	if err != nil {
		return nil, err
	}
	inLine := func(older []ticket) bool { return queued(older, q.want, limit) }
	older, err := q.tickets(ctx, v, v.Results[0].Get, before(v.Token), inLine)
	if err != nil {
		return nil, err
	}
	counted := older
	if !inLine(older) {
		newer, err := q.overtakers(ctx, v, limit)
		if err != nil {
			return nil, err
		}
		counted = append(newer, older...)
	}
	switch {
	case fits(counted, q.want, limit.permits):
		return nil, q.say(ctx, false, client.ModRevision(q.sem.limitKey()).Equal(limit.changed))
	case !q.waits || q.dirty:
		q.warnIfNested()
		if err := q.say(ctx, true); err != nil {
			return nil, err
		}
		return nil, leasedkey.ErrStale // a contender may have left in between
	}
	if p, head := ahead(older); !head {
		return &leasedkey.Wait{Key: p.key, Obstacle: contenderObstacle(p.stored)}, nil
	}
	if inLine(older) {
		return &leasedkey.Wait{Key: older[0].key, Timeout: undecidedTimeout}, nil
	}
	w := q.change(func(ev client.Event) bool {
		return slices.ContainsFunc(counted, func(t ticket) bool { return t.key == ev.KV.Key })
	})
	if len(counted) > 0 {
		w.Obstacle = contenderObstacle(counted[len(counted)-1].stored)
	}
	return w, nil
}

// overtakers returns the newer contenders that may have got in under another limit.
func (q *semQueue) overtakers(ctx context.Context, v leasedkey.View, limit semLimit) ([]ticket, error) {
	if limit.changed <= v.Token+1 {
		return nil, nil
	}
	opts := append(oldestFirst(), client.MinCreateRevision(v.Token+1), client.MaxCreateRevision(limit.changed-1))
	newer, err := q.tickets(ctx, v, nil, opts, nil)
	return slices.DeleteFunc(newer, func(t ticket) bool { return !counts(t, v.Token, limit.changed) }), err
}

// say writes into our key whether we wait, if it does not say so already.
func (q *semQueue) say(ctx context.Context, waits bool, only ...client.Compare) error {
	if q.waits == waits && !q.dirty {
		return nil
	}
	err := q.claim.Rewrite(ctx, 0, q.sem.record(q.hold, waits).encode(), only...)
	if err == nil {
		q.waits, q.dirty = waits, false
	} else if errors.Is(err, client.ErrUncertain) {
		q.dirty = true
	}
	return err
}

// change is the wait for a change of the limit, or of a key below the name for
// which ends returns true. One range for both would include other names, such as "<name>.us".
func (q *semQueue) change(ends func(client.Event) bool) *leasedkey.Wait {
	return &leasedkey.Wait{
		Key:     q.sem.prefix(),
		Options: []client.WatchOption{client.Prefix()},
		Ends:    ends,
		OrKey:   q.sem.limitKey(),
	}
}

// tickets returns the other contenders that opts select at the view's revision.
// It starts with page, if that was read already, and reads larger pages until there
// are no more keys or enough, which may be nil, returns true.
func (q *semQueue) tickets(
	ctx context.Context, v leasedkey.View, page *client.GetResult, opts []client.GetOption, enough func([]ticket) bool,
) ([]ticket, error) {
	size := int64(contendersMax)
	if enough != nil {
		size = q.page()
	}
	for ; ; page = nil {
		if page == nil {
			var err error
			page, err = q.claim.Get(ctx, q.sem.prefix(), append(slices.Clip(opts), client.Limit(size), client.AtRevision(v.Revision))...)
			if err != nil {
				return nil, err
			}
		}
		var out []ticket
		for _, kv := range page.KVs {
			t, ok, err := q.sem.ticketOf(kv)
			if err != nil {
				return nil, err
			}
			if ok && t.created != v.Token {
				out = append(out, t)
			}
		}
		switch {
		case !page.More || enough != nil && enough(out):
			return out, nil
		case len(page.KVs) >= contendersMax:
			return nil, fmt.Errorf("%w: more than %d keys below the name", client.ErrLimit, contendersMax)
		}
		size = min(int64(len(page.KVs))*pageFactor, contendersMax)
	}
}

// ticketOf judges a key below the name. It is a contender's, one of a nested
// name, or a conflict.
func (s *Semaphore) ticketOf(kv client.KV) (t ticket, ok bool, err error) {
	k, recipe := leasedkey.Judge(s.prefix(), kv)
	switch {
	case k == leasedkey.Nested:
		return ticket{}, false, nil
	case k == leasedkey.Contender:
		recipe = "lock"
	case recipe == layout.Semaphore:
		var r record
		_ = json.Unmarshal(kv.Value, &r) // without a number, it is one permit
		return ticket{
			key: kv.Key, weight: max(r.Permits, 1), waits: r.Waits, tries: r.Tries, limit: r.Limit, created: kv.CreateRevision,
			stored: &kv,
		}, true, nil
	}
	return ticket{}, false, &ConflictError{Name: s.Name(), Key: kv.Key, Recipe: recipe}
}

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
	// pageMax bounds the first read. With more older keys, a contender uses a tally if it can.
	pageMax = 12
	// undecidedTimeout bounds the wait behind a contender that does not fit and has
	// not said so. If it lost a response, it may get in later without writing its key.
	undecidedTimeout = 2 * time.Second
)

// semQueue is how a claim gets permits. It says in its key when it has to wait,
// and when it has got in, so that the one behind it knows whom to watch: the first
// that waits watches those that have permits, and each other one the one before it.
// A contender reads only as many keys as it takes to see that it does not fit, so
// its cost does not grow with the length of the queue. semtally.go keeps it from growing with the limit.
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

	tally     tally  // of the older keys; only if they were more than a page
	undecided string // the key of a predecessor that is known not to fit, and may not have said so
	// predecessorLeft says that the last wait behind a predecessor has ended with the deletion of its key.
	predecessorLeft bool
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

// filling returns how many keys fill the limit if all want as many permits as we do, and a few more.
func (q *semQueue) filling() int64 {
	return min(cmp.Or(q.limit, q.sem.limit, limitGuess)/q.want+pageFirst, contendersMax)
}

// isLarge reports whether the holders can be more than a page.
func (q *semQueue) isLarge() bool { return q.filling() > pageMax }

// page returns how many keys are read at first.
func (q *semQueue) page() int64 { return min(q.filling(), pageMax) }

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
// limit, and asks whether a count of the keys is a tally.
func (q *semQueue) Reads(token client.Revision) []client.Op {
	older := client.OpGet(q.sem.prefix(), append(before(token), client.Limit(q.page()))...)
	switch {
	case token != 0:
		return []client.Op{older, client.OpGet(q.sem.limitKey())}
	case q.isLarge():
		return []client.Op{older, q.sem.limitOp(), q.opAlike()}
	}
	return []client.Op{older, q.sem.limitOp()}
}

// Blocker returns whom to watch while the permits that we want are not free.
func (q *semQueue) Blocker(ctx context.Context, v leasedkey.View) (*leasedkey.Wait, error) {
	limit, err := q.readLimit(ctx, v)
	if err != nil {
		return nil, err
	}
	page := v.Results[0].Get
	newest, err := q.sem.ticketsOf(page.KVs, v.Token)
	if err != nil {
		return nil, err
	}
	if page.More && q.isLarge() && len(newest) > 0 {
		q.tally = cmp.Or(q.countedTally(v), q.tally)
		if w, ok, err := q.byTally(ctx, v, newest[0], limit); ok {
			return w, err
		}
	}
	return q.byKeys(ctx, v, limit)
}

// byKeys is Blocker for a contender that reads the keys that count.
func (q *semQueue) byKeys(ctx context.Context, v leasedkey.View, limit semLimit) (*leasedkey.Wait, error) {
	inLine := func(older []ticket) bool { return queued(older, q.want, limit) }
	older, err := q.tickets(ctx, v, v.Results[0].Get, before(v.Token), inLine)
	if err != nil {
		return nil, err
	}
	counted := older
	q.tally = tally{}
	if !inLine(older) { // then they are all
		newer, err := q.overtakers(ctx, v, limit)
		if err != nil {
			return nil, err
		}
		counted = append(newer, older...)
		if len(older) >= pageMax && limit.changed <= v.Token {
			q.tally = tallyOf(older, v.Revision)
		}
	}
	switch {
	case fits(counted, q.want, limit.permits):
		return nil, q.admit(ctx, limit)
	case !q.waits || q.dirty:
		return nil, q.beginWaiting(ctx)
	}
	if p, head := ahead(older); !head {
		return q.behind(p, v), nil
	}
	if inLine(older) {
		return q.behindUndecided(older[0], v), nil
	}
	if q.tally.At != 0 {
		return q.untilRoom(v, older[0], limit), nil
	}
	w := q.change(func(ev client.Event) bool {
		return slices.ContainsFunc(counted, func(t ticket) bool { return t.key == ev.KV.Key })
	})
	if len(counted) > 0 {
		w.Obstacle = contenderObstacle(counted[len(counted)-1].stored)
	}
	return w, nil
}

// admit takes the permits, which fit under the limit.
func (q *semQueue) admit(ctx context.Context, limit semLimit) error {
	return q.say(ctx, false, client.ModRevision(q.sem.limitKey()).Equal(limit.changed))
}

// beginWaiting says that we wait. It then returns leasedkey.ErrStale, because a contender may have left in between.
func (q *semQueue) beginWaiting(ctx context.Context) error {
	q.warnIfNested()
	return cmp.Or(q.say(ctx, true), leasedkey.ErrStale)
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
	r := q.sem.record(q.hold, waits)
	if !waits {
		r.Broken.Tally = q.tally.with(q.want)
	}
	err := q.claim.Rewrite(ctx, 0, r.encode(), only...)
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
		size = q.filling()
	}
	for ; ; page = nil {
		if page == nil {
			var err error
			page, err = q.claim.Get(ctx, q.sem.prefix(), append(slices.Clip(opts), client.Limit(size), client.AtRevision(v.Revision))...)
			if err != nil {
				return nil, err
			}
		}
		out, err := q.sem.ticketsOf(page.KVs, v.Token)
		if err != nil {
			return nil, err
		}
		switch {
		case !page.More || enough != nil && enough(out):
			return out, nil
		case len(page.KVs) >= contendersMax:
			return nil, fmt.Errorf("%w: more than %d keys below the name", client.ErrLimit, contendersMax)
		}
		if read := int64(len(page.KVs)); read >= size {
			size = min(read*pageFactor, contendersMax)
		}
	}
}

// ticketsOf returns the contenders among the keys, except the one with the token.
func (s *Semaphore) ticketsOf(kvs []client.KV, token client.Revision) (out []ticket, err error) {
	for _, kv := range kvs {
		t, ok, err := s.ticketOf(kv)
		if err != nil {
			return nil, err
		}
		if ok && t.created != token {
			out = append(out, t)
		}
	}
	return out, nil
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

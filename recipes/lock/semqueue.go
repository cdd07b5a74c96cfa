package lock

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/contender"
	"github.com/latchkey-go/latchkey/recipes/internal/naming"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

const (
	// contendersMax bounds the keys that are read below a semaphore's name: with more
	// of them, nobody can tell how many permits are out.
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
	claim *contender.Claim
	want  int64
	waits bool            // our key says so
	dirty bool            // a write of our key has failed, so waits may be wrong
	limit int64           // as it was read last; zero before
	seen  client.Revision // of the last view of seize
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
func (q *semQueue) Blocker(ctx context.Context, v contender.View) (*contender.Wait, error) {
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
	if !inLine(older) && limit.changed > v.Token+1 { // those behind us may have got in under another limit
		opts := append(oldestFirst(), client.MinCreateRevision(v.Token+1), client.MaxCreateRevision(limit.changed-1))
		newer, err := q.tickets(ctx, v, nil, opts, nil)
		if err != nil {
			return nil, err
		}
		counted = append(slices.DeleteFunc(newer, func(t ticket) bool { return !counts(t, v.Token, limit.changed) }), older...)
	}
	switch {
	case fits(counted, q.want, limit.permits):
		return nil, q.say(ctx, false, client.ModRevision(q.sem.limitKey()).Equal(limit.changed))
	case !q.waits || q.dirty:
		if err := q.say(ctx, true); err != nil {
			return nil, err
		}
		return nil, contender.ErrAgain // somebody may have left in between
	}
	if p, head := ahead(older); !head {
		return &contender.Wait{Key: p.key}, nil
	}
	if inLine(older) {
		return &contender.Wait{Key: older[0].key, Timeout: undecidedTimeout}, nil
	}
	return q.change(func(ev client.Event) bool {
		return slices.ContainsFunc(counted, func(t ticket) bool { return t.key == ev.KV.Key })
	}), nil
}

// say writes into our key whether we wait, if it does not say so already.
func (q *semQueue) say(ctx context.Context, waits bool, only ...client.Compare) error {
	if q.waits == waits && !q.dirty {
		return nil
	}
	err := q.claim.Rewrite(ctx, 0, q.sem.record(q.want, waits).encode(), only...)
	if err == nil {
		q.waits, q.dirty = waits, false
	} else if errors.Is(err, client.ErrUncertain) {
		q.dirty = true
	}
	return err
}

// change is the wait for a change of the limit, or of a key below the name for
// which ends returns true. "<name>.limit" is right before "<name>/".
func (q *semQueue) change(ends func(client.Event) bool) *contender.Wait {
	limit, prefix := q.sem.limitKey(), q.sem.prefix()
	return &contender.Wait{
		Key:     limit,
		Options: []client.WatchOption{client.Range(q.sem.Name() + "0")},
		Ends: func(ev client.Event) bool {
			return ev.KV.Key == limit || strings.HasPrefix(ev.KV.Key, prefix) && ends(ev)
		},
	}
}

// seize creates the key only if the permits are free, whoever waits. It is sure
// that they are while nobody has come since it looked, and the limit has not been
// changed: all others only go, or keep less.
func (q *semQueue) seize(ctx context.Context) error {
	limitKey, keys := q.sem.limitKey(), q.sem.prefix()
	free := []client.Compare{
		client.Missing(keys, client.Prefix()), client.Value(limitKey).Equal(limitRecord{Limit: q.sem.limit}.encode()),
	}
	if q.want > q.sem.limit {
		free = append(free, client.Missing(limitKey)) // which is a contradiction: look first
	}
	held := &HeldError{Name: q.sem.Name()}
	for range freeTries {
		looks := []client.Op{client.OpGet(keys, append(oldestFirst(), client.Limit(q.page()))...), client.OpGet(limitKey)}
		v, created, err := q.claim.Create(ctx, contender.Entry{If: free, Then: []client.Op{q.sem.limitOp()}, Else: looks})
		if err != nil || created || v.Token != 0 { // now, or by an earlier attempt
			return err
		}
		q.seen = v.Revision
		limit, err := q.readLimit(ctx, v)
		full := func(all []ticket) bool { return !fits(all, q.want, limit.permits) }
		var all []ticket
		if err == nil {
			all, err = q.tickets(ctx, v, v.Results[0].Get, oldestFirst(), full)
		}
		switch {
		case errors.Is(err, contender.ErrAgain), errors.Is(err, client.ErrCompacted):
			continue
		case err != nil:
			return err
		case len(all) > 0:
			held.Holder = Contender{Key: all[0].key, Token: fence.Token(all[0].created), Permits: all[0].weight}
		}
		if full(all) {
			break
		}
		free = []client.Compare{
			client.CreateRevision(keys, client.Prefix()).Less(v.Revision + 1),
			client.ModRevision(limitKey).Equal(limit.changed),
		}
	}
	return held
}

// barge seizes the permits, again whenever some may have become free.
func (q *semQueue) barge(ctx context.Context) error {
	if err := q.seize(ctx); !errors.Is(err, ErrHeld) {
		return err
	}
	freed := q.change(func(ev client.Event) bool { return !ev.Created() })
	held := true // at q.seen
	return retry.Loop(ctx, nil, func() error {
		for {
			if held {
				held = false
				if err := q.claim.Watch(ctx, freed, q.seen); err != nil {
					return err
				}
			}
			err := q.seize(ctx)
			if held = errors.Is(err, ErrHeld); !held {
				return err
			}
		}
	})
}

// tickets returns the other contenders that opts select at the view's revision.
// It starts with page, if that was read already, and reads larger pages until there
// are no more keys or enough, which may be nil, returns true.
func (q *semQueue) tickets(
	ctx context.Context, v contender.View, page *client.GetResult, opts []client.GetOption, enough func([]ticket) bool,
) ([]ticket, error) {
	for size := int64(contendersMax); ; page = nil {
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
	k, recipe := contender.Judge(s.prefix(), kv)
	switch {
	case k == contender.Nested:
		return ticket{}, false, nil
	case k == contender.Place:
		recipe = "lock"
	case recipe == naming.Semaphore:
		var r record
		_ = json.Unmarshal(kv.Value, &r) // without a number, it is one permit
		return ticket{key: kv.Key, weight: max(r.Permits, 1), waits: r.Waits, limit: r.Limit, created: kv.CreateRevision}, true, nil
	}
	return ticket{}, false, &ConflictError{Name: s.Name(), Key: kv.Key, Recipe: recipe}
}

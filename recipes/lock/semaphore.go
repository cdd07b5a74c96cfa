package lock

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// limitMax bounds a semaphore's limit.
const limitMax = 1 << 40

// Semaphore grants permits up to a limit that is kept in the store. Requests are served in order of arrival, so small
// ones do not overtake large ones; see [WithBarging].
//
// Like Lock, it has no state of its own and is safe for concurrent use. Each acquisition is a separate contender, even
// within one session.
type Semaphore struct {
	target *target
	limit  int64
}

// WithBarging makes a semaphore's Acquire take permits whenever enough are free, without joining the queue. It can
// overtake, and starve, earlier barging callers that want more permits. It never overtakes callers in the queue.
// A release wakes one barging caller for each session and number of permits, whereas the queue wakes only its head.
// Default: first come, first served. Other kinds of lock refuse the option with [ErrOption].
func WithBarging() Option { return func(o *options) { o.barging = true } }

// NewSemaphore returns the named semaphore without contacting the cluster. If the name is invalid, every call returns
// [ErrName]. With [WithDelay] or [WithReentrant], every call returns [ErrOption].
//
// Nested calls share no permits: Acquire returns [ErrWouldDeadlock] if the permits that its context holds leave no room
// for it. A nested call that has to wait logs a warning.
//
// limit is from 1 to 2^40, or zero to use the stored limit. The first contender stores it, and until the last one
// leaves, callers with a different limit get [ErrLimitConflict]. A limit left by a crashed program is replaced. A limit
// set by [Semaphore.SetLimit] overrides the argument, which is logged if they differ.
func NewSemaphore(c *client.Client, name string, limit int64, opts ...Option) *Semaphore {
	s := &Semaphore{target: newTarget(c, semaphoreRecipe, []string{name}, opts), limit: limit}
	if s.target.err == nil && (limit < 0 || limit > limitMax) {
		s.target.err = fmt.Errorf("%w: the limit is %d; must be 0 to %d", ErrPermits, limit, int64(limitMax))
	}
	return s
}

// Name returns the semaphore's name.
func (s *Semaphore) Name() string { return s.target.names[0] }

func (s *Semaphore) prefix() string { return s.target.names[0] + "/" }

// Acquire waits until it can take n permits at once. ctx applies only to the wait, as in [Lock.Acquire]. It is a wait.
//
// Errors include [ErrPermits] if n is below 1 or above a non-zero limit, [ErrLimitConflict], and those of
// [Lock.Acquire].
func (s *Semaphore) Acquire(ctx context.Context, n int64) (*Permit, error) {
	return s.enter(ctx, n, true)
}

// TryAcquire takes n permits if that many are neither held nor waited for, and otherwise returns [ErrHeld]. It never
// waits for a holder. If it races with other callers, it waits for their outcome and is briefly listed as a waiter. It
// is a request.
func (s *Semaphore) TryAcquire(ctx context.Context, n int64) (*Permit, error) {
	ctx, cancel := retry.Bounded(ctx, s.target.client)
	defer cancel()
	return s.enter(ctx, n, false)
}

// Do acquires n permits, calls fn, and releases them when fn returns. fn's context derives from ctx, and ends with a
// [*LostError] if the permits are lost. It is a wait.
//
// Its result is that of [Lock.Do].
func (s *Semaphore) Do(ctx context.Context, n int64, fn func(ctx context.Context, p *Permit) error) error {
	p, err := s.Acquire(ctx, n)
	if err != nil {
		return err
	}
	return p.do(ctx, func(ctx context.Context) error { return fn(ctx, p) })
}

func (s *Semaphore) enter(ctx context.Context, n int64, wait bool) (*Permit, error) {
	h, err := s.target.observed(ctx, semaphoreRecipe, wait, func(ctx context.Context) (*hold, error) {
		return s.target.inSession(ctx, wait, func(session *client.Session) (*hold, error) { return s.claim(ctx, session, n, wait) })
	})
	if err != nil {
		return nil, fmt.Errorf("acquire %d permits of semaphore %q: %w", n, s.Name(), err)
	}
	return &Permit{handle: h.handle(ctx, s.target), sem: s}, nil
}

// semCall is what the attempts of one Acquire or TryAcquire share. They run one at a time.
type semCall struct {
	session *client.Session
	want    int64
	// storedLimit is the stored limit as last read, if the last release deletes it, and otherwise zero.
	storedLimit int64
}

func (s *Semaphore) claim(ctx context.Context, session *client.Session, n int64, wait bool) (*hold, error) {
	if n < 1 || n > limitMax {
		return nil, fmt.Errorf("%w: must be at least 1 and at most the limit", ErrPermits)
	}
	call := &semCall{session: session, want: n}
	if wait && !s.target.opts.barging {
		return s.attempt(ctx, call, (*semQueue).wait)
	}
	h, err := s.attempt(ctx, call, (*semQueue).seize)
	if wait && errors.Is(err, ErrHeld) {
		return s.barge(ctx, call)
	}
	return h, err
}

// barge waits for free permits. Of a session's callers that want the same number, one at a time does, since none fits
// unless all do.
func (s *Semaphore) barge(ctx context.Context, call *semCall) (*hold, error) {
	if s.carriedPermits(ctx, call.session) == 0 { // a nested call must get to check whether it waits for its caller
		done, err := leasedkey.Turn(ctx, leasedkey.Spec{
			Client: s.target.client, Session: call.session, Lost: s.target.lost,
			Keys: []leasedkey.Key{{Name: fmt.Sprintf("%s/%d", s.prefix(), call.want)}}, // no valid name has this key
		})
		if err != nil {
			return nil, err
		}
		defer done()
	}
	for {
		if h, err := s.attempt(ctx, call, (*semQueue).barge); !errors.Is(err, errRaceLost) {
			return h, err
		}
	}
}

// attempt gets the permits by enter, with a new key.
func (s *Semaphore) attempt(ctx context.Context, call *semCall, enter func(*semQueue, context.Context) error) (*hold, error) {
	h := newHold(ctx, s.target, call.session)
	h.shared = true
	h.permits = call.want
	spec := h.spec(call.session, leasedkey.Key{Name: s.prefix() + ownKey(call.session), Value: s.record(h, false).encode()})
	spec.OnRelease = s.onRelease
	c, err := leasedkey.Take(ctx, spec)
	if err != nil {
		return nil, err
	}
	h.claim = c
	q := &semQueue{sem: s, hold: h, claim: c, call: call, want: call.want}
	if err := c.Run(ctx, func(ctx context.Context) error { return enter(q, ctx) }); err != nil {
		return nil, err
	}
	return h, nil
}

// SetLimit sets the limit to n, from 0 to 2^40. It revokes no permits: if more are held, new requests wait until enough
// have been released. Zero pauses all acquisitions. It is a request.
//
// Errors include [ErrPermits], [ErrName], and [client.ErrUncertain] if ctx ended before the outcome was known.
func (s *Semaphore) SetLimit(ctx context.Context, n int64) error {
	err := s.target.err
	if err == nil && (n < 0 || n > limitMax) {
		err = fmt.Errorf("%w: must be 0 to %d", ErrPermits, int64(limitMax))
	}
	if err == nil {
		err = s.target.client.Update(client.WithReserve(ctx), func(tx *client.Tx) error {
			tx.Put(s.limitKey(), limitRecord{Limit: n, Set: true}.encode())
			return nil
		}, client.ExactlyOnce())
	}
	if err != nil {
		return fmt.Errorf("set the limit of semaphore %q to %d: %w", s.Name(), n, err)
	}
	return nil
}

// SemaphoreInfo is the result of [Semaphore.Inspect].
type SemaphoreInfo struct {
	Name     string
	Revision client.Revision // of this state
	Limit    int64           // zero also when there is none yet
	Used     int64           // the permits of the holders
	Holders  []Contender     // in order of arrival
	Waiters  []Contender     // in the order in which they will be served; excludes barging callers
	More     bool            // there are more keys than were read: the rest is incomplete
}

// Inspect returns the holders and waiters at one revision. A new waiter briefly appears as a holder, until it has
// marked itself as waiting. It is a request.
//
// Errors include [ErrName] and [ErrConflict].
func (s *Semaphore) Inspect(ctx context.Context) (SemaphoreInfo, error) {
	info, err := s.inspect(ctx)
	if err != nil {
		return SemaphoreInfo{}, fmt.Errorf("inspect semaphore %q: %w", s.Name(), err)
	}
	return info, nil
}

func (s *Semaphore) inspect(ctx context.Context) (SemaphoreInfo, error) {
	if s.target.err != nil {
		return SemaphoreInfo{}, s.target.err
	}
	res, err := s.target.client.Txn().Then(
		client.OpGet(s.prefix(), client.Prefix(), client.Ascending(client.ByCreateRevision), client.Limit(inspectMax)),
		client.OpGet(s.limitKey()),
	).Commit(ctx)
	if err != nil {
		return SemaphoreInfo{}, err
	}
	info := SemaphoreInfo{Name: s.Name(), Revision: res.Revision, More: res.Results[0].Get.More}
	for _, kv := range res.Results[1].Get.KVs {
		stored, _ := decodeLimit(kv) // Break and RequestRelease need the holders all the same
		info.Limit = stored.Limit
	}
	for _, kv := range res.Results[0].Get.KVs {
		if k, _ := leasedkey.Judge(s.prefix(), kv); k == leasedkey.Data {
			continue
		}
		t, ok, err := s.ticketOf(kv)
		switch {
		case err != nil:
			return SemaphoreInfo{}, err
		case !ok:
			continue
		}
		c := contenderOf(kv)
		c.Permits = t.weight
		if t.waits {
			info.Waiters = append(info.Waiters, c)
			continue
		}
		info.Holders = append(info.Holders, c)
		info.Used += t.weight
	}
	return info, nil
}

// record is the value of the key of h.
func (s *Semaphore) record(h *hold, waits bool) record {
	r := h.record
	r.Permits = h.permits
	r.Waits = waits
	r.Limit = s.limit
	return r
}

package lock_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/optiontest"
)

type kind string

const (
	mutex     kind = "locks"
	rwLock    kind = "read-write lock"
	semaphore kind = "semaphore"
)

// participant is one goroutine with its options and with what it asks for.
type participant struct {
	kind   kind
	client *client.Client
	opts   []lock.Option
	// breakOpts are those with which its hold is broken.
	breakOpts []lock.BreakOption

	ownSession, reentrant, delayed, barging bool

	names   []string  // of a mutex: one lock, or a set
	mode    lock.Mode // of a read-write lock
	permits int64     // of a semaphore
	limit   int64
}

var options = optiontest.Generator[participant]{
	"WithSession": func(_ *rand.Rand, c *participant) { c.ownSession = true },
	"WithOwner": func(r *rand.Rand, c *participant) {
		c.opts = append(c.opts, lock.WithOwner(strings.Repeat("o", r.IntN(3)*200)))
	},
	"WithInfo": func(r *rand.Rand, c *participant) {
		c.opts = append(c.opts, lock.WithInfo(strings.Repeat("i", r.IntN(100))))
	},
	"WithReentrant": func(_ *rand.Rand, c *participant) {
		c.reentrant = c.addIf(c.kind != semaphore, lock.WithReentrant())
	},
	"WithDelay": func(r *rand.Rand, c *participant) {
		c.delayed = c.addIf(c.kind == mutex, lock.WithDelay(optiontest.OrExtreme(r, time.Hour)))
	},
	"AtOnce": func(_ *rand.Rand, c *participant) { c.breakOpts = append(c.breakOpts, lock.AtOnce()) },
	"WithBarging": func(_ *rand.Rand, c *participant) {
		c.barging = c.addIf(c.kind == semaphore, lock.WithBarging())
	},
}

// addIf adds an option if the caller's kind supports it, and returns whether it does.
func (c *participant) addIf(supported bool, opt lock.Option) bool {
	if supported {
		c.opts = append(c.opts, opt)
	}
	return supported
}

func TestUnsupportedOptionsAreRefused(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c, ctx := servertest.One(t).Client(), t.Context()
		errorOf := func(_ any, err error) error { return err }
		refused := func(want string, errs ...error) {
			for _, err := range errs {
				require.ErrorIs(t, err, lock.ErrOption)
				require.ErrorContains(t, err, want)
			}
		}
		barging, delay := lock.WithBarging(), lock.WithDelay(time.Second)
		l, names := lock.New(c, "a", barging), []string{"a", "b"}
		refused("WithBarging for New", errorOf(l.Acquire(ctx)), errorOf(l.TryAcquire(ctx)), errorOf(l.OncePer(time.Hour).Acquire(ctx)),
			errorOf(lock.AcquireAll(ctx, c, names, barging)), errorOf(lock.TryAcquireAll(ctx, c, names, barging)))
		for want, opt := range map[string]lock.Option{"WithBarging for NewRW": barging, "WithDelay for NewRW": delay} {
			rw := lock.NewRW(c, "a", opt)
			refused(want, errorOf(rw.Lock(ctx)), errorOf(rw.TryRLock(ctx)))
		}
		for want, opt := range map[string]lock.Option{"WithDelay for NewSemaphore": delay, "WithReentrant for NewSemaphore": lock.WithReentrant()} {
			s := lock.NewSemaphore(c, "a", 1, barging, opt)
			refused(want, errorOf(s.Acquire(ctx, 1)), errorOf(s.TryAcquire(ctx, 1)))
		}

		require.NoError(t, errorOf(lock.NewRW(c, "a", lock.WithDelay(0)).TryLock(ctx)), "the commands pass no delay in this way")
		require.NoError(t, errorOf(lock.NewSemaphore(c, "b", 1, lock.WithDelay(0)).TryAcquire(ctx, 1)))
	})
}

// Guarantee of recipes/lock: No needless wait.
func TestOptionsInCombination(t *testing.T) {
	t.Parallel()
	options.Complete(t, ".")
	for _, k := range []kind{mutex, rwLock, semaphore} {
		t.Run(string(k), func(t *testing.T) {
			optiontest.Run(t, testrun.Size[uint64](1, 12, 300), func(t *testing.T, c optiontest.Case) {
				bubble.Test(t, func(t *testing.T) { require.NoError(t, newWorld(t, k, c).check()) })
			})

		})
	}
}

// Each defect is planted around the product's calls.
func TestOptionsInCombinationFindsDefects(t *testing.T) {
	t.Parallel()
	for name, d := range map[string]struct {
		acquire acquireFunc
		want    error
	}{
		"callers do not see each other": {func(ctx context.Context, c *participant, wait bool) (handle, error) {
			alone := *c
			alone.client = c.client.Namespace(fmt.Sprintf("%p/", c))
			return acquire(ctx, &alone, wait)
		}, errUnsafe},
		"a try gives up": {func(ctx context.Context, c *participant, wait bool) (handle, error) {
			if !wait {
				return nil, lock.ErrHeld
			}
			return acquire(ctx, c, wait)
		}, errRefused},
		"a waiter is not woken": {func(ctx context.Context, c *participant, wait bool) (handle, error) {
			h, err := acquire(ctx, c, false)
			if wait && errors.Is(err, lock.ErrHeld) {
				<-ctx.Done()
			}
			return h, err
		}, errStuck},
	} {
		for _, k := range []kind{mutex, rwLock, semaphore} {
			t.Run(name+"/"+string(k), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					c := optiontest.NewCase(2)
					c.Callers = 12
					w := newWorld(t, k, c)
					w.acquire = d.acquire
					if errors.Is(d.want, errStuck) {
						w.patience = 100 * time.Millisecond
					}
					require.ErrorIs(t, w.check(), d.want)
				})
			})
		}
	}
}

var (
	errUnsafe  = errors.New("holders overlap")
	errRefused = errors.New("a try was refused although what it asked for was free")
	errStuck   = errors.New("a caller waits although what it asks for is free")
)

type handle interface {
	Context() context.Context
	Release(ctx context.Context) error
}

type acquireFunc func(ctx context.Context, c *participant, wait bool) (handle, error)

func either[H handle](ctx context.Context, wait bool, waiting, trying func(context.Context) (H, error)) (handle, error) {
	if wait {
		return waiting(ctx)
	}
	return trying(ctx)
}

func acquire(ctx context.Context, c *participant, wait bool) (handle, error) {
	l, rw := lock.New(c.client, c.names[0], c.opts...), lock.NewRW(c.client, "a", c.opts...)
	switch s := lock.NewSemaphore(c.client, "a", c.limit, c.opts...); {
	case c.kind == semaphore && wait:
		return s.Acquire(ctx, c.permits)
	case c.kind == semaphore:
		return s.TryAcquire(ctx, c.permits)
	case c.kind == rwLock && c.mode == lock.ModeRead:
		return either(ctx, wait, rw.RLock, rw.TryRLock)
	case c.kind == rwLock && c.mode == lock.ModeUpgradeable && wait:
		return rw.ULock(ctx)
	case c.kind == rwLock && c.mode == lock.ModeUpgradeable:
		return nil, lock.ErrHeld // see canTry
	case c.kind == rwLock:
		return either(ctx, wait, rw.Lock, rw.TryLock)
	case len(c.names) == 1:
		return either(ctx, wait, l.Acquire, l.TryAcquire)
	case wait:
		return lock.AcquireAll(ctx, c.client, c.names, c.opts...)
	}
	return lock.TryAcquireAll(ctx, c.client, c.names, c.opts...)
}

// canTry reports whether c can ask without waiting. ULock has no such form.
func (c *participant) canTry() bool { return c.kind != rwLock || c.mode != lock.ModeUpgradeable }

// fits is the documented rule: whether c may hold beside the others.
func (c *participant) fits(others []*participant) bool {
	used := c.permits
	for _, o := range others {
		shareLock := slices.ContainsFunc(c.names, func(name string) bool { return slices.Contains(o.names, name) })
		shareRW := c.mode != lock.ModeWrite && o.mode != lock.ModeWrite && (c.mode == lock.ModeRead || o.mode == lock.ModeRead)
		if used += o.permits; c.kind == mutex && shareLock || c.kind == rwLock && !shareRW {
			return false
		}
	}
	return c.kind != semaphore || used <= c.limit
}

// world is one case: its callers, and who holds what.
type world struct {
	ctx      context.Context
	fail     context.CancelCauseFunc
	rand     *rand.Rand
	admin    *client.Client
	callers  []*participant
	acquire  acquireFunc
	patience time.Duration
	gate     fence.Gate
	changed  chan struct{} // the store or the holders have changed

	mu      sync.Mutex // protects holders and handles
	holders []*participant
	handles map[*participant]handle
}

func newWorld(t *testing.T, k kind, c optiontest.Case) *world {
	cluster := servertest.One(t)
	w := &world{rand: c.Rand, acquire: acquire, patience: time.Minute, handles: make(map[*participant]handle), changed: make(chan struct{}, 1)}
	ctx, cancel := context.WithTimeoutCause(t.Context(), 5*time.Minute, errStuck)
	t.Cleanup(cancel)
	w.ctx, w.fail = context.WithCancelCause(ctx)
	clients := make([]*client.Client, 1+c.IntN(3))
	for i := range clients {
		clients[i] = newClient(t, cluster, client.Config{Namespace: t.Name() + "/", SessionTTL: time.Minute})
	}
	w.admin = clients[0]
	limit := 1 + c.Int64N(int64(c.Callers))
	for range c.Callers {
		p := &participant{
			kind: k, client: clients[c.IntN(len(clients))], limit: limit, permits: 1 + c.Int64N(min(limit, 3)),
			names: [][]string{{"a"}, {"b"}, {"c"}, {"a", "b"}, {"b", "c"}, {"a/nested"}}[c.IntN(6)],
			mode:  []lock.Mode{lock.ModeRead, lock.ModeRead, lock.ModeUpgradeable, lock.ModeWrite}[c.IntN(4)],
		}
		if options.Draw(c.Rand, p); p.ownSession {
			s, err := p.client.NewSession(ctx)
			require.NoError(t, err)
			p.opts = append(p.opts, lock.WithSession(s))
		}
		w.callers = append(w.callers, p)
	}
	return w
}

// check returns the first violation of a guarantee.
func (w *world) check() error {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer w.fail(nil)
	watcher.Go(func() {
		for _, err := range follow.Changes(w.ctx, w.admin, follow.Config{Range: client.Prefix()}) {
			if w.signal(); err != nil {
				return
			}
		}
	})
	for _, phase := range []func(){w.tryTogether, w.waitTogether, w.churn, w.breakHolder, w.loseHolder} {
		if phase(); w.ctx.Err() != nil {
			break
		}
		w.await(errors.New("keys are left"), time.Minute, func() bool {
			res, err := w.admin.Get(w.ctx, "", client.Prefix(), client.CountOnly())
			return w.ok(err) && res.Count == 0
		})
	}
	return context.Cause(w.ctx)
}

func (w *world) ok(err error) bool {
	if err != nil {
		w.fail(err)
	}
	return err == nil
}

func (w *world) await(failure error, patience time.Duration, done func() bool) {
	for limit := time.After(patience); w.ctx.Err() == nil && !done(); {
		select {
		case <-w.changed:
		case <-w.ctx.Done():
		case <-limit:
			w.fail(failure)
		}
	}
}

func (w *world) signal() {
	select {
	case w.changed <- struct{}{}:
	default:
	}
}

func (w *world) together(f func(c *participant)) (wait func()) {
	var wg sync.WaitGroup
	for _, c := range w.callers {
		wg.Go(func() { f(c) })
	}
	return wg.Wait
}

func (w *world) held() []*participant {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.holders)
}

// enter acquires, and checks exclusion and the tokens. It returns nil if a try is refused.
func (w *world) enter(c *participant, wait bool) handle {
	h, err := w.acquire(w.ctx, c, wait)
	if !wait && errors.Is(err, lock.ErrHeld) || !w.ok(err) {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !c.fits(w.holders) {
		w.fail(errUnsafe)
	}
	w.holders, w.handles[c] = append(w.holders, c), h
	w.write(h.Context())
	w.signal()
	return h
}

// write sends the tokens of a context to a fenced resource, which must admit them.
func (w *world) write(ctx context.Context) {
	for name, token := range fence.Tokens(ctx) {
		w.ok(w.gate.Admit(name, token))
	}
}

func (w *world) leave(c *participant) {
	w.mu.Lock()
	h := w.handles[c]
	w.holders = slices.DeleteFunc(w.holders, func(o *participant) bool { return o == c })
	w.mu.Unlock()
	w.ok(h.Release(w.ctx))
}

// tryTogether lets all callers try at once. None releases, so each refusal needs a reason among the holders.
func (w *world) tryTogether() {
	w.together(func(c *participant) { w.enter(c, false) })()
	held := w.held()
	for _, c := range w.callers {
		if c.canTry() && !slices.Contains(held, c) && c.fits(held) {
			w.fail(errRefused)
		}
	}
	for _, c := range held {
		w.leave(c)
	}
}

// waitTogether lets all callers wait at once, and releases one holder whenever no other caller may enter.
func (w *world) waitTogether() {
	defer w.together(func(c *participant) { w.enter(c, true) })()
	for left := slices.Clone(w.callers); len(left) > 0 && w.ctx.Err() == nil; {
		w.await(errStuck, w.patience, func() bool { return w.settled(left) })
		if held := w.held(); len(held) > 0 {
			c := held[w.rand.IntN(len(held))]
			w.leave(c)
			left = slices.DeleteFunc(left, func(o *participant) bool { return o == c })
		}
	}
}

// settled reports whether those of the callers who wait have a documented reason to.
func (w *world) settled(callers []*participant) bool {
	held := w.held()
	waiting := slices.DeleteFunc(slices.Clone(callers), func(c *participant) bool { return slices.Contains(held, c) })
	queued := slices.DeleteFunc(slices.Clone(waiting), func(c *participant) bool { return c.barging })
	switch {
	case len(queued) == 0:
		return !slices.ContainsFunc(waiting, func(c *participant) bool { return c.fits(held) })
	case queued[0].kind == mutex: // each waits for a holder, or behind a set that does
		blocked := slices.DeleteFunc(slices.Clone(queued), func(c *participant) bool { return c.fits(held) })
		return !slices.ContainsFunc(queued, func(c *participant) bool {
			return c.fits(slices.Concat(held, blocked)) && (len(blocked) == 0 || c.names[0] == "a/nested")
		})
	}
	info, err := lock.Inspect(w.ctx, w.admin, "a")
	if !w.ok(err) || len(info.Waiters) != len(queued) || len(info.Holders) != len(held) {
		return false
	}
	first := participant{kind: queued[0].kind, limit: queued[0].limit, permits: info.Waiters[0].Permits, mode: info.Waiters[0].Mode}
	return !first.fits(held)
}

// churn lets all callers come and go, and use what their handles offer.
func (w *world) churn() {
	w.together(func(c *participant) {
		for _, wait := range []bool{false, true} {
			if h := w.enter(c, wait); h != nil {
				w.use(c, h)
				w.leave(c)
			}
		}
	})()
}

func (w *world) use(c *participant, h handle) {
	switch h := h.(type) {
	case *lock.UpgradeableHeld:
		writer, err := h.Upgrade(w.ctx)
		if !w.ok(err) {
			return
		}
		if w.write(writer.Context()); len(w.held()) > 1 {
			w.fail(errUnsafe)
		}
	case *lock.WriteHeld:
		if again, err := w.acquire(h.Context(), c, true); c.reentrant && w.ok(err) {
			w.ok(again.Release(w.ctx))
		} else if !errors.Is(err, lock.ErrWouldDeadlock) {
			w.fail(fmt.Errorf("a writer locks again: %w", err))
		}
	case *lock.Permit:
		all := *c
		all.permits = c.limit
		if _, err := w.acquire(h.Context(), &all, true); !errors.Is(err, lock.ErrWouldDeadlock) {
			w.fail(fmt.Errorf("a holder asks for all permits: %w", err))
		}
	case *lock.Held, *lock.HeldSet:
		if !c.reentrant {
			return
		}
		inner := *c
		inner.names = c.names[len(c.names)-1:]
		if again, err := w.acquire(h.Context(), &inner, true); w.ok(err) {
			w.ok(again.Release(w.ctx))
		}
		if c.kind == rwLock {
			return
		}
		inner.names = append([]string{"e"}, c.names...)
		if _, err := w.acquire(h.Context(), &inner, true); !errors.Is(err, lock.ErrWouldDeadlock) {
			w.fail(fmt.Errorf("a holder adds a lock to its set: %w", err))
		}
	}
}

// breakHolder breaks a holder that releases when it is notified.
func (w *world) breakHolder() {
	c := w.callers[0]
	h, err := w.acquire(w.ctx, c, true)
	if !w.ok(err) {
		return
	}
	name := "a"
	if c.kind == mutex {
		name = c.names[0]
	}
	info, err := lock.Inspect(w.ctx, w.admin, name)
	if !w.ok(err) {
		return
	}
	var breaking sync.WaitGroup
	breaking.Go(func() { w.ok(lock.Break(w.ctx, w.admin, name, info.Holders[0].Token, c.breakOpts...)) })
	<-h.Context().Done()
	if err := h.Release(w.ctx); !errors.Is(err, lock.ErrBroken) {
		w.fail(errors.Join(errors.New("the holder was not told of the break"), err))
	}
	breaking.Wait()
	if c.delayed || len(c.breakOpts) > 0 { // a delay's key stays, and after AtOnce a semaphore's limit
		_, err := w.admin.Delete(w.ctx, "", client.Prefix())
		w.ok(err)
	}
}

// loseHolder revokes a holder's session. The same process then gets the lock, unless it has asked for a delay.
func (w *world) loseHolder() {
	c := *w.callers[0]
	s, err := c.client.NewSession(w.ctx)
	if !w.ok(err) {
		return
	}
	c.opts = append(slices.Clip(c.opts), lock.WithSession(s))
	if _, err := w.acquire(w.ctx, &c, true); !w.ok(err) || !w.ok(w.admin.Revoke(w.ctx, s.ID())) {
		return
	}
	var held *lock.HeldError
	switch h, err := w.acquire(w.ctx, w.callers[0], !c.canTry()); {
	case !c.delayed && w.ok(err):
		w.ok(h.Release(w.ctx))
	case errors.As(err, &held) && held.Delayed:
		_, err := w.admin.Delete(w.ctx, "", client.Prefix()) // ends the delay
		w.ok(err)
	default:
		w.fail(errors.Join(errors.New("the delay was skipped"), err))
	}
}

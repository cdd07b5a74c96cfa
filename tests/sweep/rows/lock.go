package rows

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// Package fence has no rows: it makes no request.

const (
	// lockSubject is the owner of the keys that the operation under test creates.
	lockSubject = "subject"
	// lockPeerTime is how long a peer stays in the way of a call that waits.
	lockPeerTime = 500 * time.Millisecond
	lockLimit    = 3
)

// lockHandle is what the handles of all kinds of locks have in common.
type lockHandle interface {
	Release(ctx context.Context) error
	ReleaseRequested() <-chan lock.Request
}

// lockCall is one way to get a handle.
type lockCall func(ctx context.Context, c *client.Client, opts ...lock.Option) (lockHandle, error)

// lockVia makes a lockCall of a constructor and one of its result's methods.
func lockVia[L any, H lockHandle](build func(*client.Client, string, ...lock.Option) L, method func(L, context.Context) (H, error)) lockCall {
	return func(ctx context.Context, c *client.Client, opts ...lock.Option) (lockHandle, error) {
		h, err := method(build(c, sweep.Name, opts...), ctx)
		if err != nil {
			return nil, err
		}
		return h, nil
	}
}

func lockSet(all func(context.Context, *client.Client, []string, ...lock.Option) (*lock.HeldSet, error)) lockCall {
	return func(ctx context.Context, c *client.Client, opts ...lock.Option) (lockHandle, error) {
		h, err := all(ctx, c, []string{sweep.Name, "second"}, opts...)
		if err != nil {
			return nil, err
		}
		return h, nil
	}
}

func lockSemaphore(c *client.Client, name string, opts ...lock.Option) *lock.Semaphore {
	return lock.NewSemaphore(c, name, lockLimit, opts...)
}

// lockPermits asks for two of the three permits, so two callers exclude each other.
func lockPermits(method func(*lock.Semaphore, context.Context, int64) (*lock.Permit, error)) lockCall {
	return lockVia(lockSemaphore, func(s *lock.Semaphore, ctx context.Context) (*lock.Permit, error) { return method(s, ctx, 2) })
}

func (call lockCall) with(opt lock.Option) lockCall {
	return func(ctx context.Context, c *client.Client, opts ...lock.Option) (lockHandle, error) {
		return call(ctx, c, append(opts, opt)...)
	}
}

// lockKind is a kind of lock: how to get all of it, with and without waiting.
type lockKind struct{ acquire, try lockCall }

var (
	lockMutex   = lockKind{lockVia(lock.New, (*lock.Lock).Acquire), lockVia(lock.New, (*lock.Lock).TryAcquire)}
	lockDelayed = lockKind{lockMutex.acquire.with(lock.WithDelay(time.Second)), lockMutex.try.with(lock.WithDelay(time.Second))}
	lockSets    = lockKind{lockSet(lock.AcquireAll), lockSet(lock.TryAcquireAll)}
	lockRW      = lockKind{lockVia(lock.NewRW, (*lock.RWLock).Lock), lockVia(lock.NewRW, (*lock.RWLock).TryLock)}
	lockSem     = lockKind{lockPermits((*lock.Semaphore).Acquire), lockPermits((*lock.Semaphore).TryAcquire)}
	lockRead    = lockVia(lock.NewRW, (*lock.RWLock).RLock)
	lockUpgrade = lockVia(lock.NewRW, (*lock.RWLock).ULock)
)

func lockRows() []sweep.Row {
	rows := append(lockAcquireRows(), lockDoRows()...)
	rows = append(rows, lockChangeRows()...)
	rows = append(rows, lockOnceRow("first run", false, false), lockOnceRow("next period", true, false), lockOnceRow("waiting", false, true))
	return append(rows,
		lockMutex.releaseRow("Held.Release"), lockDelayed.releaseRow("Held.Release/delay"), lockSets.releaseRow("HeldSet.Release"),
		lockRW.releaseRow("Held.Release/write lock"), lockSem.releaseRow("Permit.Release"),
		lockMutex.requestRow(""), lockRW.requestRow("/read-write lock"),
		lockMutex.breakRow(""), lockRW.breakRow("/read-write lock"), lockMutex.breakRow("/at once", lock.AtOnce()),
		lockSetLimitRow(),
	)
}

func lockAcquireRows() []sweep.Row {
	barging := lockSem.acquire.with(lock.WithBarging())
	return []sweep.Row{
		lockMutex.acquireRow("Lock.Acquire", lockMutex.acquire, nil),
		lockMutex.acquireRow("Lock.Acquire/waiting", lockMutex.acquire, lockMutex.peer),
		lockDelayed.acquireRow("Lock.Acquire/delay", lockDelayed.acquire, nil),
		lockMutex.acquireRow("Lock.TryAcquire", lockMutex.try, nil),
		lockDelayed.acquireRow("Lock.TryAcquire/delay", lockDelayed.try, nil),
		lockSets.acquireRow("AcquireAll/waiting", lockSets.acquire, lockMutex.peer),
		lockSets.acquireRow("TryAcquireAll", lockSets.try, nil),
		lockRW.acquireRow("RWLock.Lock/waiting", lockRW.acquire, lockRW.peer),
		lockRW.acquireRow("RWLock.RLock/waiting", lockRead, lockRW.peer),
		lockRW.acquireRow("RWLock.ULock", lockUpgrade, nil),
		lockRW.acquireRow("RWLock.TryLock", lockRW.try, nil),
		lockRW.acquireRow("RWLock.TryRLock", lockVia(lock.NewRW, (*lock.RWLock).TryRLock), nil),
		lockSem.acquireRow("Semaphore.Acquire", lockSem.acquire, nil),
		lockSem.acquireRow("Semaphore.Acquire/waiting", lockSem.acquire, lockSem.peer),
		lockSem.acquireRow("Semaphore.Acquire/barging", barging, lockSem.peer),
		lockSem.acquireRow("Semaphore.Acquire/barging behind a try", barging, lockProvisionalPeer),
		lockSem.acquireRow("Semaphore.Acquire/another limit was left", lockSem.acquire, lockLeftLimit),
		lockSem.acquireRow("Semaphore.TryAcquire", lockSem.try, nil),
		lockSem.acquireRow("Semaphore.TryAcquire/behind a try", lockSem.try, lockProvisionalPeer),
	}
}

// lockKeys counts the subject's keys of the object whose values contain the text.
func lockKeys(t *sweep.Trial, text string) (n int) {
	for _, kv := range t.Keys(sweep.Name + "/") {
		n += sweep.Count(strings.Contains(string(kv.Value), lockSubject) && strings.Contains(string(kv.Value), text))
	}
	return n
}

// lockDrop releases a handle, which may be nil or lost.
func lockDrop(ctx context.Context, h lockHandle) error {
	if h == nil {
		return nil
	}
	if err := h.Release(ctx); !errors.Is(err, lock.ErrLost) && !errors.Is(err, client.ErrSessionLost) {
		return err
	}
	return nil
}

// lockLater returns a function whose first call has leave called after lockPeerTime.
func lockLater(t *sweep.Trial, leave func()) func() {
	return sync.OnceFunc(func() {
		t.Go(func() {
			if backoff.Sleep(t.Ctx, lockPeerTime) {
				leave()
			}
		})
	})
}

// peer holds the lock in another process, and returns how it leaves.
func (k lockKind) peer(t *sweep.Trial) (leave func()) {
	h, err := k.acquire(t.Ctx, t.NewClient())
	require.NoError(t, err)
	return func() { _ = h.Release(t.Ctx) } // the fault may have taken it
}

// lockProvisionalPeer is another process's TryAcquire that has lost a race and is about to leave.
func lockProvisionalPeer(t *sweep.Trial) (leave func()) {
	s, err := t.Other.Session(t.Ctx)
	require.NoError(t, err)
	key := sweep.Name + "/" + s.ID().String() + ".0"
	_, err = t.Other.Put(t.Ctx, key, []byte(`{"permits":2,"limit":3,"waits":true,"tries":true}`), client.WithLease(s.ID()))
	require.NoError(t, err)
	return func() { _, _ = t.Other.Delete(t.Ctx, key) } // or it ends with its lease
}

func lockLeftLimit(t *sweep.Trial) (leave func()) {
	_, err := t.Other.Put(t.Ctx, sweep.Name+".limit", []byte(`{"limit":7}`))
	require.NoError(t, err)
	return func() {}
}

// op returns what all rows of the kind share. held is the subject's handle, if it has one.
func (k lockKind) op(t *sweep.Trial, held *lockHandle) sweep.Op {
	return sweep.Op{
		Resolves: true,
		Interfere: func() {
			h, err := k.try(t.Ctx, t.Other)
			if !errors.Is(err, lock.ErrHeld) {
				require.NoError(t, err)
				require.NoError(t, h.Release(t.Ctx))
			}
		},
		Works: func(ctx context.Context) error {
			if err := lockDrop(ctx, *held); err != nil {
				return err
			}
			h, err := k.acquire(ctx, t.Client)
			if err != nil {
				return err
			}
			return h.Release(ctx)
		},
	}
}

// acquireRow gets a handle, after an obstacle has left if there is one.
func (k lockKind) acquireRow(name string, call lockCall, obstacle func(*sweep.Trial) (leave func())) sweep.Row {
	return sweep.Row{Name: "lock." + name, OwnsChildren: true, Setup: func(t *sweep.Trial) sweep.Op {
		var held lockHandle
		begin := func() {}
		if obstacle != nil {
			begin = lockLater(t, obstacle(t))
		}
		op := k.op(t, &held)
		op.Call = func(ctx context.Context) (err error) {
			begin()
			held, err = call(ctx, t.Client, lock.WithOwner(lockSubject))
			return err
		}
		op.Acquires = obstacle == nil || !strings.Contains(name, "Try") // a restore brings back the obstacle, which refuses a try
		op.Effects = func() int { return lockKeys(t, "") }
		return op
	}}
}

// heldRow prepares an operation on a handle that the subject has got by call.
func (k lockKind) heldRow(name string, call lockCall, finish func(*sweep.Trial, lockHandle, *sweep.Op)) sweep.Row {
	return sweep.Row{Name: "lock." + name, OwnsChildren: true, Setup: func(t *sweep.Trial) sweep.Op {
		held, err := call(t.Ctx, t.Client, lock.WithOwner(lockSubject))
		require.NoError(t, err)
		op := k.op(t, &held)
		finish(t, held, &op)
		if op.Repeat == nil {
			op.Repeat = op.Call
		}
		return op
	}}
}

func (k lockKind) releaseRow(name string) sweep.Row {
	return k.heldRow(name, k.acquire, func(t *sweep.Trial, h lockHandle, op *sweep.Op) {
		op.Call = h.Release
		op.Effects = func() int { return 1 - lockKeys(t, "") }
	})
}

// lockUpgradeOp upgrades behind a reader. On a full store a failed upgrade cannot be undone and gives the lock up, so the
// repeated call may have to take it again.
func lockUpgradeOp(t *sweep.Trial, h lockHandle, op *sweep.Op) {
	reader, err := lockRead(t.Ctx, t.NewClient())
	require.NoError(t, err)
	begin := lockLater(t, func() { _ = reader.Release(t.Ctx) }) // the fault may have taken it
	op.Call = func(ctx context.Context) error {
		begin()
		return errOf(h.(*lock.UpgradeableHeld).Upgrade(ctx))
	}
	var next lockHandle
	op.Repeat = func(ctx context.Context) error {
		err := op.Call(ctx)
		if !errors.Is(err, lock.ErrLost) || !errors.Is(err, client.ErrNoSpace) {
			return err
		}
		next, err = lockUpgrade(ctx, t.Client, lock.WithOwner(lockSubject))
		if err != nil {
			return err
		}
		return errOf(next.(*lock.UpgradeableHeld).Upgrade(ctx))
	}
	works := op.Works
	op.Works = func(ctx context.Context) error { return errors.Join(lockDrop(ctx, next), works(ctx)) }
	op.Effects = func() int { return lockKeys(t, `"upgraded"`) }
}

func lockChangeRows() []sweep.Row {
	return []sweep.Row{
		lockRW.heldRow("UpgradeableHeld.Upgrade", lockUpgrade, lockUpgradeOp),
		lockRW.heldRow("WriteHeld.Downgrade", lockRW.acquire, func(t *sweep.Trial, h lockHandle, op *sweep.Op) {
			op.Call = func(ctx context.Context) error { _, err := h.(*lock.WriteHeld).Downgrade(ctx); return err }
			op.Effects = func() int { return lockKeys(t, `"read"`) }
		}),
	}
}

// untilRun completes an operation whose effect is that a function runs. It is repeated unless the function has run.
func untilRun(op *sweep.Op, runs *atomic.Int32) {
	op.Acquires = true
	op.Effects = func() int { return int(runs.Load()) }
	op.Repeat = func(ctx context.Context) error {
		if runs.Load() > 0 {
			return nil
		}
		return op.Call(ctx)
	}
}

func lockDoRows() []sweep.Row {
	row := func(k lockKind, name string, do func(ctx context.Context, c *client.Client, run func() error) error) sweep.Row {
		return sweep.Row{Name: "lock." + name, OwnsChildren: true, Setup: func(t *sweep.Trial) sweep.Op {
			var runs atomic.Int32
			op := k.op(t, new(lockHandle))
			op.Call = func(ctx context.Context) error { return do(ctx, t.Client, func() error { runs.Add(1); return nil }) }
			untilRun(&op, &runs)
			return op
		}}
	}
	return []sweep.Row{
		row(lockMutex, "Lock.Do", func(ctx context.Context, c *client.Client, run func() error) error {
			return lock.New(c, sweep.Name).Do(ctx, func(context.Context, *lock.Held) error { return run() })
		}),
		row(lockSets, "DoAll", func(ctx context.Context, c *client.Client, run func() error) error {
			return lock.DoAll(ctx, c, []string{sweep.Name, "second"}, func(context.Context, *lock.HeldSet) error { return run() })
		}),
		row(lockRW, "RWLock.Do", func(ctx context.Context, c *client.Client, run func() error) error {
			return lock.NewRW(c, sweep.Name).Do(ctx, func(context.Context, *lock.WriteHeld) error { return run() })
		}),
		row(lockRW, "RWLock.RDo", func(ctx context.Context, c *client.Client, run func() error) error {
			return lock.NewRW(c, sweep.Name).RDo(ctx, func(context.Context, *lock.Held) error { return run() })
		}),
		row(lockSem, "Semaphore.Do", func(ctx context.Context, c *client.Client, run func() error) error {
			return lockSemaphore(c, sweep.Name).Do(ctx, 2, func(context.Context, *lock.Permit) error { return run() })
		}),
	}
}

// lockOnceRow runs a function once in a period: after a run whose period is over, or behind a plain holder. A call that
// fails must leave the period free, and one that succeeds must use it up.
func lockOnceRow(situation string, earlier, waiting bool) sweep.Row {
	const key = sweep.Name + ".once"
	return sweep.Row{Name: "lock.Lock.Do/once, " + situation, OwnsChildren: true, Setup: func(t *sweep.Trial) sweep.Op {
		var runs atomic.Int32
		do := func(ctx context.Context, c *client.Client, period time.Duration, run func()) error {
			return lock.New(c, sweep.Name).OncePer(period).Do(ctx, func(context.Context, *lock.Held) error { run(); return nil })
		}
		if earlier {
			lease, err := t.Other.Grant(t.Ctx, time.Hour)
			require.NoError(t, err)
			_, err = t.Other.Put(t.Ctx, key, []byte(`{"at":"1999-01-01T00:00:00Z","period":3600000000000}`), client.WithLease(lease.ID))
			require.NoError(t, err)
		}
		begin := func() {}
		if waiting {
			begin = lockLater(t, lockMutex.peer(t))
		}
		op := lockMutex.op(t, new(lockHandle))
		op.Call = func(ctx context.Context) error { begin(); return do(ctx, t.Client, time.Hour, func() { runs.Add(1) }) }
		untilRun(&op, &runs)
		op.Works = func(ctx context.Context) error {
			err := do(ctx, t.Client, time.Hour, func() { runs.Add(1) })
			if err != nil && !errors.Is(err, lock.ErrSkipped) {
				return err
			}
			if !t.Destroyed() {
				require.EqualValues(t, 1, runs.Load(), "runs in the period")
			}
			return nil
		}
		op.Keeps = []string{key}
		return op
	}}
}

// requestRow asks another process's holder to release. Interfere replaces a holder that was asked by a new one.
func (k lockKind) requestRow(situation string) sweep.Row {
	return sweep.Row{Name: "lock.RequestRelease" + situation, OwnsChildren: true, Setup: func(t *sweep.Trial) sweep.Op {
		peer := t.NewClient()
		held, err := k.acquire(t.Ctx, peer)
		require.NoError(t, err)
		var complied atomic.Int32
		stored := func() (versions int) {
			for _, kv := range t.Keys(sweep.Name) {
				if strings.Contains(string(kv.Value), "please") {
					versions += int(kv.Version) - sweep.Count(strings.HasPrefix(kv.Key, sweep.Name+"/"))
				}
			}
			return versions
		}
		op := k.op(t, &held)
		op.Call = func(ctx context.Context) error {
			return lock.RequestRelease(ctx, t.Client, sweep.Name, lock.Request{Reason: "please"})
		}
		op.Effects = func() int { return int(complied.Load()) + stored() }
		op.Interfere = func() {
			complied.Add(int32(stored()))
			require.NoError(t, held.Release(t.Ctx))
			held, err = k.acquire(t.Ctx, peer)
			require.NoError(t, err)
		}
		return op
	}}
}

func (k lockKind) breakRow(situation string, opts ...lock.BreakOption) sweep.Row {
	return sweep.Row{Name: "lock.Break" + situation, OwnsChildren: true, Setup: func(t *sweep.Trial) sweep.Op {
		held, err := k.acquire(t.Ctx, t.NewClient(), lock.WithOwner(lockSubject))
		require.NoError(t, err)
		info, err := lock.Inspect(t.Ctx, t.Other, sweep.Name)
		require.NoError(t, err)
		op := k.op(t, &held)
		op.Call = func(ctx context.Context) error {
			return lock.Break(ctx, t.Client, sweep.Name, info.Holders[0].Token, opts...)
		}
		op.Effects = func() int { return 1 - lockKeys(t, "") }
		return op
	}}
}

func lockSetLimitRow() sweep.Row {
	return sweep.Row{Name: "lock.Semaphore.SetLimit", OwnsChildren: true, Setup: func(t *sweep.Trial) sweep.Op {
		var overwritten atomic.Int32
		stored := func() (versions int) {
			for _, kv := range t.Keys(sweep.Name + ".limit") {
				versions += sweep.Count(strings.Contains(string(kv.Value), `"limit":9`)) * int(kv.Version)
			}
			return versions
		}
		op := lockSem.op(t, new(lockHandle))
		op.Call = func(ctx context.Context) error { return lockSemaphore(t.Client, sweep.Name).SetLimit(ctx, 9) }
		op.Effects = func() int { return int(overwritten.Load()) + stored() }
		op.Interfere = func() {
			overwritten.Add(int32(stored()))
			t.DeleteAll()
		}
		op.Keeps = []string{sweep.Name + ".limit"}
		return op
	}}
}

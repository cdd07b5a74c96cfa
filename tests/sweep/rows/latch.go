package rows

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// latchRows are the rows of the barriers without members: gates and latches.
func latchRows() []sweep.Row {
	return []sweep.Row{
		{Name: "barrier.Gate.Hold", Setup: barrierHold(false)},
		{Name: "barrier.Gate.Hold/with a session", Setup: barrierHold(true)},
		{Name: "barrier.Gate.Open", Setup: barrierOpen},
		{Name: "barrier.Latch.Init", Setup: latchInit},
		{Name: "barrier.Latch.CountDown", Setup: latchCountDown(3)},
		{Name: "barrier.Latch.CountDown/last", Setup: latchCountDown(1)},
		{Name: "barrier.Latch.Reset", Setup: latchClear((*barrier.Latch).Reset)},
		{Name: "barrier.Latch.Delete", Setup: latchClear((*barrier.Latch).Delete)},
	}
}

// undoable counts the effects of an operation that another client undoes, so that a second effect shows.
type undoable struct {
	inEffect func() bool
	undone   atomic.Int32
}

func (u *undoable) effects() int { return int(u.undone.Load()) + sweep.Count(u.inEffect()) }

// undoing returns a function that calls undo, and keeps the count of the effect that this removes.
func (u *undoable) undoing(undo func()) func() {
	return func() {
		u.undone.Add(int32(sweep.Count(u.inEffect())))
		undo()
	}
}

func barrierKeyExists(t *sweep.Trial, key string) bool {
	res, err := t.Other.Get(t.Ctx, key)
	require.NoError(t, err)
	return len(res.KVs) > 0
}

func gateWorks(g *barrier.Gate) func(context.Context) error {
	return func(ctx context.Context) error {
		if err := g.Hold(ctx); err != nil {
			return err
		}
		if closed, err := g.Closed(ctx); err != nil || !closed {
			return errors.Join(err, errors.New("the gate is not closed"))
		}
		if err := g.Open(ctx); err != nil {
			return err
		}
		return g.Wait(ctx)
	}
}

func barrierHold(withSession bool) func(*sweep.Trial) sweep.Op {
	return func(t *sweep.Trial) sweep.Op {
		plain := barrier.NewGate(t.Client, sweep.Name)
		g := plain
		if withSession {
			s, err := t.Client.NewSession(t.Ctx)
			require.NoError(t, err)
			g = barrier.NewGate(t.Client, sweep.Name, barrier.WithSession(s))
		}
		u := &undoable{inEffect: func() bool { return barrierKeyExists(t, sweep.Name) }}
		return sweep.Op{
			Call: g.Hold, Repeat: g.Hold, Resolves: true, Effects: u.effects, Works: gateWorks(plain),
			Interfere: u.undoing(t.DeleteAll), Recreate: u.undoing(t.DeleteAll),
		}
	}
}

func barrierOpen(t *sweep.Trial) sweep.Op {
	g := barrier.NewGate(t.Client, sweep.Name)
	hold := func() { require.NoError(t, barrier.NewGate(t.Other, sweep.Name).Hold(t.Ctx)) }
	hold()
	u := &undoable{inEffect: func() bool { return !barrierKeyExists(t, sweep.Name) }}
	return sweep.Op{
		Call: g.Open, Repeat: g.Open, Resolves: true, Effects: u.effects,
		Works: func(ctx context.Context) error {
			if err := barrier.NewGate(t.Other, sweep.Name).Open(ctx); err != nil { // it may be the holder
				return err
			}
			return gateWorks(g)(ctx)
		},
		Interfere: u.undoing(hold), Recreate: func() { t.DeleteAll(); u.undoing(hold)() },
	}
}

// latchOp fills in what the rows of latches have in common. Works makes the latch again and counts it down.
func latchOp(l *barrier.Latch, op sweep.Op) sweep.Op {
	op.Resolves, op.Keys = true, []string{sweep.Name + ".count", sweep.Name + ".downs", sweep.Name + ".open"}
	op.Works = func(ctx context.Context) error {
		if err := l.Delete(ctx); err != nil {
			return err
		}
		if _, err := l.Init(ctx, 2); err != nil {
			return err
		}
		for i, id := range []string{barrierCaller, "other"} {
			if left, err := l.CountDown(ctx, id); err != nil || left != 1-i {
				return errors.Join(err, fmt.Errorf("%d counts are left after %q", left, id))
			}
		}
		return errors.Join(l.Wait(ctx), l.Delete(ctx))
	}
	return op
}

// makeLatch makes the latch again as another client, and counts the ids.
func makeLatch(t *sweep.Trial, target int, ids ...string) {
	l := barrier.NewLatch(t.Other, sweep.Name)
	require.NoError(t, l.Delete(t.Ctx))
	_, err := l.Init(t.Ctx, target)
	require.NoError(t, err)
	for _, id := range ids {
		_, err := l.CountDown(t.Ctx, id)
		require.NoError(t, err)
	}
}

func latchInit(t *sweep.Trial) sweep.Op {
	const target = 3
	l := barrier.NewLatch(t.Client, sweep.Name)
	u := &undoable{inEffect: func() bool {
		kv, err := t.Other.GetOne(t.Ctx, sweep.Name+".count")
		require.True(t, err == nil || errors.Is(err, client.ErrNotFound), err)
		return string(kv.Value) == fmt.Sprint(target)
	}}
	create := func(ctx context.Context) error {
		made, err := l.Init(ctx, target)
		if err == nil && !made {
			return errors.New("the latch exists")
		}
		return err
	}
	return latchOp(l, sweep.Op{
		Call: create, Effects: u.effects, Interfere: u.undoing(t.DeleteAll), Recreate: u.undoing(func() { makeLatch(t, target+1) }),
		Repeat: func(ctx context.Context) error {
			if t.Destroyed() { // the latch may be another client's
				return create(ctx)
			}
			_, err := l.Init(ctx, target)
			return err
		},
	})
}

func latchCountDown(target int) func(*sweep.Trial) sweep.Op {
	return func(t *sweep.Trial) sweep.Op {
		makeLatch(t, target)
		l := barrier.NewLatch(t.Client, sweep.Name)
		u := &undoable{inEffect: func() bool { return barrierKeyExists(t, sweep.Name+"/d/"+barrierCaller) }}
		count := func(ctx context.Context) error {
			left, err := l.CountDown(ctx, barrierCaller)
			if err == nil && !t.Destroyed() && left != target-1 {
				t.Errorf("%d of %d counts are left", left, target)
			}
			return err
		}
		again := func(ctx context.Context) error {
			if u.undone.Load() > 0 { // the latch that has counted it is gone, and a new one would rightly count it too
				return nil
			}
			return count(ctx)
		}
		return latchOp(l, sweep.Op{
			Call: count, Repeat: again, Effects: u.effects, Recreate: u.undoing(func() { makeLatch(t, target+1) }),
			Interfere: u.undoing(func() { require.NoError(t, barrier.NewLatch(t.Other, sweep.Name).Reset(t.Ctx)) }),
		})
	}
}

// latchClear is the row of an operation that removes a latch's counts.
func latchClear(call func(*barrier.Latch, context.Context) error) func(*sweep.Trial) sweep.Op {
	return func(t *sweep.Trial) sweep.Op {
		makeLatch(t, 2, "a")
		l := barrier.NewLatch(t.Client, sweep.Name)
		u := &undoable{inEffect: func() bool { return !barrierKeyExists(t, sweep.Name+"/d/a") }}
		return latchOp(l, sweep.Op{
			Call: func(ctx context.Context) error { return call(l, ctx) }, Effects: u.effects,
			Interfere: func() {
				if u.inEffect() {
					u.undoing(func() { makeLatch(t, 2, "a") })()
				}
			},
			Recreate: func() { t.DeleteAll(); u.undoing(func() { makeLatch(t, 3, "a") })() },
		})
	}
}

package rows

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/counter"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// counterStep is what the operation under test adds. Everything else adds 1, so the hundreds count the effects.
const counterStep = 100

func counterRows() []sweep.Row {
	add := func(ctx context.Context, n *counter.Int64) (int64, error) { return n.Add(ctx, counterStep) }
	return []sweep.Row{
		int64Row("Add/first use", 0, add),
		int64Row("Add", 2, add),
		int64Row("Update", 2, func(ctx context.Context, n *counter.Int64) (int64, error) {
			return n.Update(ctx, func(v int64) (int64, error) { return v + counterStep, nil })
		}),
		int64Row("CompareAndSwap", 2, func(ctx context.Context, n *counter.Int64) (int64, error) {
			swapped, err := n.CompareAndSwap(ctx, 2, 2+counterStep)
			if err == nil && !swapped {
				err = errors.New("not swapped")
			}
			return 2 + counterStep, err
		}),
		sequenceRow("Next/first use", 0), sequenceRow("Next", 2),
	}
}

// int64Row calls an operation that adds counterStep, after the object has been used some times.
func int64Row(name string, uses int, call func(context.Context, *counter.Int64) (int64, error)) sweep.Row {
	return sweep.Row{Name: "counter.Int64." + name, Setup: func(t *sweep.Trial) sweep.Op {
		n, other := counter.NewInt64(t.Client, sweep.Name), counter.NewInt64(t.Other, sweep.Name)
		addOne := func(n *counter.Int64) {
			_, err := n.Add(t.Ctx, 1)
			require.NoError(t, err)
		}
		for range uses {
			addOne(n)
			t.RestorePoint() // after the first use
		}
		stored := func() int64 {
			v, _, err := other.Get(t.Ctx)
			require.NoError(t, err)
			return v
		}
		return sweep.Op{
			Call: func(ctx context.Context) error {
				sum, err := call(ctx, n)
				if err == nil {
					assert.EqualValues(t, 1, sum/counterStep, "the result is %d", sum)
				}
				return err
			},
			Resolves:  true,
			Effects:   func() int { return int(stored() / counterStep) },
			Interfere: func() { addOne(other) },
			Recreate:  func() { t.DeleteAll(); addOne(other) },
			Works: func(ctx context.Context) error {
				want := stored() + 1
				got, err := n.Add(ctx, 1)
				if err == nil && got != want {
					return fmt.Errorf("the next Add returns %d, not %d", got, want)
				}
				return err
			},
			Keeps: []string{sweep.Name},
		}
	}}
}

// sequenceRow draws the first number of a block, after the object has used up some blocks. The effect is a number that
// was issued; blocks may be lost.
func sequenceRow(name string, blocks int) sweep.Row {
	const block = 2
	return sweep.Row{Name: "counter.Sequence." + name, Setup: func(t *sweep.Trial) sweep.Op {
		s := counter.NewSequence(t.Client, sweep.Name, block)
		var last int64
		next := func(ctx context.Context) error {
			n, err := s.Next(ctx)
			if err == nil {
				assert.Greater(t, n, last, "a number of the same Sequence")
				last = n
			}
			return err
		}
		for range blocks {
			for range block {
				require.NoError(t, next(t.Ctx))
			}
			t.RestorePoint()
		}
		var issued atomic.Int64
		call := func(ctx context.Context) error {
			err := next(ctx)
			issued.Add(int64(sweep.Count(err == nil)))
			return err
		}
		return sweep.Op{
			Call: call, Repeat: call, Resolves: true, Keeps: []string{sweep.Name},
			Effects:   func() int { return int(issued.Load()) },
			Interfere: func() { require.NoError(t, errOf(counter.NewSequence(t.Other, sweep.Name, block).Next(t.Ctx))) },
			Recreate: func() { // a block stays valid in its cluster, so the key must not go back below it
				reserved := readKey(t, sweep.Name).Value
				t.DeleteAll()
				putKey(t, sweep.Name, "1"+string(reserved))
			},
			Works: func(ctx context.Context) error {
				if _, err := t.Client.Get(ctx, sweep.Name); err != nil { // the client notices a new cluster
					return err
				}
				if err := next(ctx); err != nil {
					return err
				}
				reserved, _, err := counter.NewInt64(t.Other, sweep.Name).Get(ctx)
				require.NoError(t, err)
				assert.GreaterOrEqual(t, reserved, last, "the cluster must know that the number is taken")
				return nil
			},
		}
	}}
}

package rows

import (
	"context"
	"errors"
	"fmt"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/sweep"
	"github.com/latchkey-go/latchkey/recipes/counter"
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

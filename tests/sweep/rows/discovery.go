package rows

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

type (
	discoveryInstance     = discovery.Instance[int]
	discoveryRegistration = discovery.Registration[int]
)

const (
	discoveryID   = "id"
	discoveryAddr = "subject:1"
	discoveryKey  = sweep.Name + "/" + discoveryID
)

func discoveryRows() []sweep.Row {
	return []sweep.Row{
		{Name: "discovery.Register", Setup: func(t *sweep.Trial) sweep.Op { return discoveryRegister(t, "") }},
		{Name: "discovery.Register/waiting", Setup: func(t *sweep.Trial) sweep.Op {
			before, err := discovery.Register(t.Ctx, t.Other, discoveryInstance{Service: sweep.Name, ID: discoveryID, Addr: "before:1"})
			require.NoError(t, err)
			op := discoveryRegister(t, discoveryID, discovery.WithWait())
			register := op.Call
			op.Call = func(ctx context.Context) error {
				t.Go(func() { time.Sleep(time.Second); _ = before.Close(t.Ctx) })
				return register(ctx)
			}
			return op
		}},
		discoveryRow("Registration.Update", func(t *sweep.Trial, r *discoveryRegistration, op *sweep.Op) {
			op.Call = func(ctx context.Context) error {
				return r.Update(ctx, func(in *discoveryInstance) error { in.Meta++; return nil })
			}
			op.Effects = func() int { return discoverySum(t, func(in discoveryInstance) int { return in.Meta }) }
		}),
		discoveryRow("Registration.Drain", func(_ *sweep.Trial, r *discoveryRegistration, op *sweep.Op) {
			op.Call, op.Repeat = r.Drain, r.Drain
		}),
		discoveryRow("Registration.Close", func(t *sweep.Trial, r *discoveryRegistration, op *sweep.Op) {
			op.Call, op.Repeat = r.Close, r.Close
			op.Effects = func() int { return 1 - discoverySum(t, func(discoveryInstance) int { return 1 }) }
			op.Works = func(ctx context.Context) error { return discoveryWorks(ctx, t, nil, discoveryID) }
		}),
		discoveryRow("Drain", func(t *sweep.Trial, _ *discoveryRegistration, op *sweep.Op) {
			op.Call = func(ctx context.Context) error { return discovery.Drain(ctx, t.Client, sweep.Name, discoveryID) }
			op.Repeat, op.Resolves = op.Call, false
		}),
	}
}

// discoveryRegister registers an instance. With an empty id, a second effect would be a second key.
func discoveryRegister(t *sweep.Trial, id string, opts ...discovery.RegisterOption) sweep.Op {
	var r *discoveryRegistration
	return sweep.Op{
		Call: func(ctx context.Context) (err error) {
			r, err = discovery.Register(ctx, t.Client, discoveryInstance{Service: sweep.Name, ID: id, Addr: discoveryAddr}, opts...)
			return err
		},
		Resolves: true,
		Acquires: true,
		Effects:  func() int { return discoverySum(t, func(discoveryInstance) int { return 1 }) },
		Interfere: func() {
			other, err := discovery.Register(t.Ctx, t.Other, discoveryInstance{Service: sweep.Name, Addr: "other:1"})
			require.NoError(t, err)
			require.NoError(t, other.Close(t.Ctx))
		},
		Works: func(ctx context.Context) error { return discoveryWorks(ctx, t, r, id) },
		Keys:  []string{discoveryKey},
	}
}

// discoveryRow is an operation on a registered instance. Its default effect is that the instance is draining.
func discoveryRow(name string, complete func(*sweep.Trial, *discoveryRegistration, *sweep.Op)) sweep.Row {
	return sweep.Row{Name: "discovery." + name, Setup: func(t *sweep.Trial) sweep.Op {
		r, err := discovery.Register(t.Ctx, t.Client, discoveryInstance{Service: sweep.Name, ID: discoveryID, Addr: discoveryAddr},
			discovery.WithDrainTimeout(time.Second))
		require.NoError(t, err)
		op := sweep.Op{
			Resolves: true,
			Effects: func() int {
				return discoverySum(t, func(in discoveryInstance) int { return sweep.Count(in.State == discovery.Draining) })
			},
			Interfere: func() { presenceEdit(t, discoveryKey, `"zone":"edited",`) },
			Works:     func(ctx context.Context) error { return discoveryWorks(ctx, t, r, discoveryID) },
			Keys:      []string{discoveryKey},
		}
		complete(t, r, &op)
		return op
	}}
}

// discoverySum adds up f over the subject's stored instances.
func discoverySum(t *sweep.Trial, f func(discoveryInstance) int) (sum int) {
	s, err := discovery.List[int](t.Ctx, t.Other, sweep.Name)
	require.NoError(t, err)
	for _, in := range s.Instances {
		if in.Addr == discoveryAddr {
			sum += f(in)
		}
	}
	return sum
}

// discoveryWorks updates and closes r, or a new registration if r is nil.
func discoveryWorks(ctx context.Context, t *sweep.Trial, r *discoveryRegistration, id string) (err error) {
	if r == nil || errors.Is(context.Cause(r.Context()), discovery.ErrClosed) {
		r, err = discovery.Register(ctx, t.Client, discoveryInstance{Service: sweep.Name, ID: id, Addr: discoveryAddr}, discovery.WithWait())
		if err != nil {
			return err
		}
	}
	if err := r.Update(ctx, func(in *discoveryInstance) error { in.Version = "next"; return nil }); err != nil {
		return err
	}
	if n := discoverySum(t, func(in discoveryInstance) int { return sweep.Count(in.Version == "next") }); n != 1 {
		return fmt.Errorf("%d instances have the next update", n)
	}
	return r.Close(ctx)
}

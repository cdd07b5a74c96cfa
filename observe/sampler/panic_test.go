package sampler

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/election"
)

func TestDeferredCloseOrResignReportsAPanic(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		for kind, start := range map[string]func(string) func(context.Context) error{
			"e": func(name string) func(context.Context) error { return r.elect(name, 0).leadership.Resign },
			"s": func(name string) func(context.Context) error { return r.register(name).Close },
		} {
			run := func(end func(context.Context) error, body func()) {
				ctx, cancel := context.WithCancel(r.ctx)
				defer func() { _ = end(ctx) }() // ctx is canceled
				defer cancel()
				body()
			}
			fail := func() { panic(errDown) }
			require.PanicsWithValue(t, errDown, func() { run(start(kind+" panics"), fail) })
			run(start(kind+" returns"), func() {})
			exits := start(kind + " exits")
			r.tasks.Go(func() { run(exits, runtime.Goexit) })
			ended := start(kind + " has ended")
			require.NoError(t, ended(r.ctx))
			require.Panics(t, func() { run(ended, fail) })
		}
		r.member.Elapse(time.Second)
		require.Equal(t, []string{"election e panics lost", "service s panics lost"}, r.vacancies())
	})
}

func TestRunRecordsAPanicOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		for name, fn := range map[string]func(context.Context, *election.Leadership[int]) error{
			"plain": func(context.Context, *election.Leadership[int]) error { panic(errDown) },
			"defers Resign": func(ctx context.Context, l *election.Leadership[int]) error {
				defer func() { assert.NoError(t, l.Resign(ctx)) }()
				panic(errDown)
			},
			"has lost": func(ctx context.Context, l *election.Leadership[int]) error {
				_, err := r.client.Delete(r.ctx, l.Key())
				require.NoError(t, err)
				<-ctx.Done()
				panic(errDown)
			},
		} {
			require.PanicsWithValue(t, errDown, func() { _ = election.New[int](r.client, name).Run(r.ctx, 0, fn) })
			stored, err := r.client.Get(r.ctx, name+layout.LastFailureSuffix)
			require.NoError(t, err)
			require.Len(t, stored.KVs, 1, name)
			require.EqualValues(t, 1, stored.KVs[0].Version, name)
		}
	})
}

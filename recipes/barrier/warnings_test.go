package barrier_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestIgnoredOptionsAreLoggedOnce(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c, warnings := fixture.Start(t).WarningClient()
		action := barrier.WithAction(func(context.Context, *barrier.Trip) error { return nil })
		barrier.NewGate(c, "a")
		barrier.NewPhaser(c, "a", barrier.WithMember("m"), barrier.WithOnLoss(barrier.Break))
		barrier.NewCyclic(c, "a", 2, action)
		require.Empty(t, warnings())
		for want, open := range map[string]func(name string){
			"WithAction has no effect on a phaser": func(name string) { barrier.NewPhaser(c, name, action) },
			"WithAction has no effect on a gate":   func(name string) { barrier.NewGate(c, name, action) },
			"WithMember has no effect on a gate":   func(name string) { barrier.NewGate(c, name, barrier.WithMember("m")) },
			"WithOnLoss has no effect on a gate":   func(name string) { barrier.NewGate(c, name, barrier.WithOnLoss(barrier.Break)) },
		} {
			open("a")
			require.Contains(t, warnings(), want)
			open("b")
			require.Empty(t, warnings())
		}
	})
}

func TestIgnoredLatchCountIsLogged(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c, warnings := fixture.Start(t).WarningClient()
		for _, n := range []int{2, 2, 3} {
			require.Empty(t, warnings())
			_, err := barrier.NewLatch(c, "a").Init(t.Context(), n)
			require.NoError(t, err)
		}
		require.Contains(t, warnings(), "stored=2 given=3")
	})
}

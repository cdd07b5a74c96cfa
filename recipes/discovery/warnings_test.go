package discovery_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestKeyThatDoesNotSuitTheStrategyIsLogged(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t)
		_, err := discovery.Register(t.Context(), m.Client(), discovery.Instance[int]{Service: "mail", Addr: "a:1"})
		require.NoError(t, err)
		for _, row := range []struct {
			strategy  discovery.Strategy[int]
			key, want string
		}{
			{discovery.ConsistentHash[int](), "k", "^$"},
			{discovery.RoundRobin[int](), "", "^$"},
			{discovery.ZoneFirst("z", discovery.ConsistentHash[int]()), "", "use PickKey.* service=mail"},
			{discovery.RoundRobin[int](), "k", "use ConsistentHash"},
			{discovery.LeastLoaded[int](), "k", "use ConsistentHash"},
		} {
			c, warnings := m.WarningClient()
			p := discovery.NewProvider(c, "mail", row.strategy)
			t.Cleanup(p.Close)
			for _, want := range []string{row.want, "^$"} {
				_, _, err := p.PickKey(t.Context(), row.key)
				require.NoError(t, err)
				require.Regexp(t, want, warnings())
			}
		}
	})
}

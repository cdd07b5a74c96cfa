package barrier_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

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

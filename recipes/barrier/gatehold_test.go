package barrier

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func heldGate(t *testing.T, c *client.Client) *Gate {
	session, err := c.NewSession(t.Context())
	require.NoError(t, err)
	g := NewGate(c, "gate", WithSession(session))
	require.NoError(t, g.Hold(t.Context()))
	return g
}

func TestGateHoldIsForgottenAfterItsSession(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := fixture.Start(t).Client()
		require.NoError(t, heldGate(t, c).session.Close(t.Context()))
		synctest.Wait()
		require.Empty(t, client.Local[gateHolds](c).byName)
	})
}

func TestFormerHolderOfAGateLeavesItsSuccessorTheStopTime(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := fixture.Start(t).Client()
		former := heldGate(t, c)
		successor := heldGate(t, c)
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		require.NoError(t, former.Open(ended))
		began := time.Now()
		require.NoError(t, successor.session.Close(t.Context()))
		require.GreaterOrEqual(t, time.Since(began), successor.session.StopTime())
	})
}

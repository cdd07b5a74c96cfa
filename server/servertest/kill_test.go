//go:build integration

package servertest_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestWriteAfterKillIsNotUncertain(t *testing.T) {
	c := servertest.One(t)
	for range 30 {
		_, err := c.Client().Put(t.Context(), "key", nil)
		require.NoError(t, err)

		c.Kill(0)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond)
		_, err = c.Client().Put(ctx, "key", nil)
		cancel()
		require.Error(t, err)
		require.NotErrorIs(t, err, client.ErrUncertain)
		c.Restart(0)
	}
}

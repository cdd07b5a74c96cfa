//go:build integration

package holds

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// Each holder of the lock registers the same id. Another handle keeps the lease, so no revocation deletes both keys together.
func TestLostLockPassesOnAfterItsHoldersRegistration(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		tr := newTrial(t, conformance.Intercept(func(ctx context.Context, _, _ any, send func() error) error {
			backoff.Sleep(ctx, soon)
			return send()
		}))
		_, err := lock.New(tr.holder.client, "other").TryAcquire(tr.ctx)
		require.NoError(t, err)
		held, err := lock.New(tr.holder.client, name).Acquire(tr.ctx)
		require.NoError(t, err)
		primary := discovery.Instance[int]{Service: "db", ID: "primary", Addr: "db.invalid:1"}
		registration, err := discovery.Register(tr.ctx, tr.holder.client, primary)
		require.NoError(t, err)
		tr.start(func() {
			<-held.Context().Done()
			_ = registration.Close(tr.ctx) // both report the loss
			_ = held.Release(tr.ctx)
		})
		restartAfter(3 * time.Second)(tr)

		_, err = lock.New(tr.successor.client, name).Acquire(tr.ctx)
		require.NoError(t, err)
		require.NoError(t, tr.session.RenewalContext().Err(), "the lock has waited for the other handle")
		_, err = discovery.Register(tr.ctx, tr.successor.client, primary)
		require.NoError(t, err)
	})
}

//go:build integration

package demo

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestMain(m *testing.M) {
	testrun.Quiet()
	testrun.TempInMemory()
	goleak.VerifyTestMain(m)
}

func TestAlbumsEndAndAreDeleted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		h := host{Client: servertest.One(t).Client()}
		var workers sync.WaitGroup
		workers.Go(func() { _ = h.convertPhotos(ctx) })
		workers.Go(func() { _ = h.publishAlbums(ctx) })
		t.Cleanup(workers.Wait)

		require.ErrorIs(t, h.uploadAlbum(ctx), batch.ErrFailed)
		require.NoError(t, h.uploadAlbum(ctx))
		time.Sleep(6 * time.Minute)
		sets, err := batch.Sets(ctx, h.Client)
		require.NoError(t, err)
		require.Empty(t, sets)
	})
}

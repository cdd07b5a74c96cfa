package barrier_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestInspect(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), servertest.One(t).Client()
		_, err := c.Put(ctx, "plain.gen", []byte("7"))
		require.NoError(t, err)
		for _, name := range []string{"missing", "plain"} {
			_, err = barrier.Inspect(ctx, c, name)
			require.ErrorIs(t, err, barrier.ErrNotFound)
		}

		latch := barrier.NewLatch(c, "latch")
		_, err = latch.Init(ctx, 3)
		require.NoError(t, err)
		_, err = latch.CountDown(ctx, "a")
		require.NoError(t, err)
		info, err := barrier.Inspect(ctx, c, "latch")
		require.NoError(t, err)
		require.Equal(t, barrier.Info{Name: "latch", Kind: "latch", Arrived: 1, Needed: 3, Participants: []barrier.Participant{{ID: "a", Arrived: true}}}, info)

		var last *barrier.Registered
		for _, name := range []string{"slow", "fast"} {
			last, err = barrier.NewPhaser(c, "phaser", barrier.WithMember(name)).Register(ctx)
			require.NoError(t, err)
		}
		_, err = last.Arrive(ctx)
		require.NoError(t, err)
		info, err = barrier.Inspect(ctx, c, "phaser")
		require.NoError(t, err)
		for i := range info.Participants {
			info.Participants[i].ID = ""
		}
		require.Equal(t, barrier.Info{
			Name: "phaser", Kind: "phaser", Arrived: 1, Needed: 2, OnLoss: info.OnLoss,
			Participants: []barrier.Participant{{Name: "slow"}, {Name: "fast", Arrived: true}},
		}, info)
	})
}

func TestLatchIsFoundByItsName(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client().Namespace("app/")
		latch := barrier.NewLatch(c, "load/shards")
		require.Equal(t, "load/shards", latch.Name())
		_, err := latch.Init(t.Context(), 3)
		require.NoError(t, err)
		info, err := barrier.Inspect(t.Context(), c, latch.Name())
		require.NoError(t, err)
		require.Equal(t, 3, info.Needed)
	})
}

package queue_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// keysBelow returns the keys of the queue that have one of the prefixes.
func (p *process) keysBelow(prefixes ...string) (keys []string) {
	for _, prefix := range prefixes {
		res, err := p.client.Namespace("q/q/").Get(p.rig.t.Context(), prefix, client.Prefix(), client.KeysOnly())
		require.NoError(p.rig.t, err)
		for _, kv := range res.KVs {
			keys = append(keys, kv.Key)
		}
	}
	return keys
}

// leaveOrphans makes a worker die with the journal and the token of shard 0. That shard is forgotten before the worker's
// lease expires.
func (r *rig) leaveOrphans() *process {
	ctx := r.t.Context()
	operator := r.open(queue.WithShards(1))
	id := operator.enqueue("canceled")
	victim := r.open()
	victim.work(func(ctx context.Context, _ *queue.Job[string]) error {
		<-ctx.Done()
		return nil
	})
	r.Elapse(time.Second)
	victim.cut(24 * time.Hour)
	require.NoError(r.t, operator.Cancel(ctx, id))
	require.NoError(r.t, operator.Reshard(ctx, 1))
	require.NoError(r.t, operator.Reshard(ctx, 1)) // forgets shard 0
	require.Len(r.t, operator.keysBelow("j/0000/"), 1, "the journal of a worker with a lease stays")
	r.Elapse(time.Minute)
	require.Empty(r.t, operator.stats().Workers)
	return operator
}

func TestNextWorkerDeletesOrphansOfForgottenShards(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.leaveOrphans()
		config := p.client.Namespace("q/q/m/")
		res, err := config.Get(t.Context(), "config")
		require.NoError(t, err)
		withoutOld := strings.Replace(string(res.KVs[0].Value), `,"old":[{"first":1,"shards":1}]`, "", 1)
		require.NotContains(t, withoutOld, "old")
		_, err = config.Put(t.Context(), "config", []byte(withoutOld)) // the next worker has no shard to forget
		require.NoError(t, err)

		p.work(succeed)
		r.Elapse(5 * time.Second)
		require.Empty(t, p.keysBelow("j/", "m/o/0000"))
	})
}

func TestNextReshardDeletesOrphansOfForgottenShards(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.leaveOrphans()
		require.NoError(t, p.Reshard(t.Context(), 1))
		require.Empty(t, p.keysBelow("j/", "m/o/0000"))
	})
}

// A dead worker's journal in a shard that is in use has crash counts and the ended jobs of chunks.
func TestJournalsOfShardsInUseAreNoOrphans(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		ctx := t.Context()
		p := r.open(queue.WithShards(1))
		s := store.New(p.client, store.Config{Name: "q", Log: slog.New(slog.DiscardHandler)})
		outdated, err := s.Load(ctx)
		require.NoError(t, err)
		require.NoError(t, p.Reshard(ctx, 1))
		inUse := []string{"j/0000/dead", "j/0001/dead", "j/0001/~parked-1", "m/o/0000", "m/o/0001"}
		for _, key := range append(inUse, "j/ffff/dead", "m/o/ffff") {
			_, err := s.Client.Put(ctx, key, []byte("dead"))
			require.NoError(t, err)
		}

		require.ErrorIs(t, outdated.DeleteOrphans(ctx), client.ErrConflict)
		current, err := s.Load(ctx)
		require.NoError(t, err)
		require.NoError(t, current.DeleteOrphans(ctx))
		require.Equal(t, inUse, p.keysBelow("j/", "m/o/"))
	})
}

func TestWorkerLooksForOrphansOnlyOnce(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		require.NoError(t, p.Reshard(t.Context(), 1))
		p.work(succeed)
		r.Elapse(5 * time.Second)
		_, err := p.client.Put(t.Context(), "q/q/j/0000/dead", nil)
		require.NoError(t, err)
		r.Elapse(5 * time.Minute)
		require.Len(t, p.keysBelow("j/"), 1, "a healthy queue has no periodic request for orphans")
	})
}

package queue_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// holding returns a handler that counts its calls by their values. For the value "old" it returns when release is closed.
func (r *rig) holding(release <-chan struct{}) queue.Handler[string] {
	return func(_ context.Context, j *queue.Job[string]) error {
		r.add(j.Value, 1)
		if j.Value == "old" {
			select {
			case <-release:
			case <-r.t.Context().Done():
			}
		}
		return nil
	}
}

// The late copy of a transaction deletes a job while its handler runs again.
//
// Guarantee of recipes/queue: Resharding.
func TestGroupWaitsAcrossReshardForAJobThatALateTxHasEnded(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.openWithLateTx("old")
		p.enqueue("old", queue.Group("g"))
		require.NoError(t, p.Reshard(t.Context(), 1))
		p.enqueue("new", queue.Group("g"))
		release := make(chan struct{})
		p.work(func(ctx context.Context, j *queue.Job[string]) error {
			if r.add("calls", 1) == 1 {
				return book(ctx, j)
			}
			assert.NoError(t, errorOf(p.client.Txn().Then(client.OpPut("lets the copy arrive", nil)).Commit(ctx)))
			return r.holding(release)(ctx, j)
		})
		r.Elapse(time.Minute)
		require.Equal(t, 1, r.count("old"))
		require.Empty(t, p.keysBelow("i/0000/"))
		require.Zero(t, r.count("new"))

		close(release)
		r.Elapse(5 * time.Second)
		require.Equal(t, 1, r.count("new"))
		require.Empty(t, p.keysBelow("j/", "w/0000/"), "the old shard is removed")
	})
}

func TestGroupWaitsAcrossReshardForACanceledHandler(t *testing.T) {
	for name, c := range map[string]struct{ buried, dies bool }{
		"that returns":        {},
		"whose job is buried": {buried: true},
		"whose worker dies":   {dies: true},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p, first := r.open(queue.WithShards(1)), r.open()
				release := make(chan struct{})
				first.work(r.holding(release))
				id := p.enqueue("old", queue.Group("g"))
				r.Elapse(time.Second)
				p.work(r.holding(nil))
				require.NoError(t, p.Reshard(t.Context(), 1))
				if c.dies {
					first.cut(24 * time.Hour)
				}
				remove := p.Cancel
				if c.buried {
					remove = p.Bury
				}
				require.NoError(t, remove(t.Context(), id))
				require.NoError(t, p.Reshard(t.Context(), 1)) // removes the old shards that are not needed
				p.enqueue("new", queue.Group("g"))
				p.enqueue("unrelated", queue.Group("h"))
				r.Elapse(1500 * time.Millisecond) // less than the stop time
				require.Zero(t, r.count("new"))

				close(release)
				r.Elapse(time.Minute)
				require.Equal(t, 1, r.count("new"))
				require.Equal(t, 1, r.count("unrelated"))
				require.Empty(t, p.keysBelow("j/", "w/0000/"), "the old shard is removed")
			})
		})
	}
}

// A journal may list jobs that have ended. Those of an old shard must not wait for the long job beside them.
func TestGroupDoesNotWaitAcrossReshardForAJobThatHasEnded(t *testing.T) {
	for name, takes := range map[string]time.Duration{"before the Reshard": 0, "after it": 5 * time.Second} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(1))
				p.enqueue("old")
				p.enqueue("ends", queue.Group("g"))
				p.work(func(ctx context.Context, j *queue.Job[string]) error {
					if j.Value == "ends" {
						r.Elapse(takes)
					}
					return r.holding(nil)(ctx, j)
				})
				r.Elapse(time.Second)
				require.NoError(t, p.Reshard(t.Context(), 1))
				p.enqueue("new", queue.Group("g"))
				r.Elapse(takes + time.Second)
				require.Equal(t, 1, r.count("new"))
			})
		})
	}
}

// A worker of a lower version can leave an ended job in its journal for as long as another of its jobs runs.
func TestGroupDoesNotWaitForTheJournalOfALowerVersion(t *testing.T) {
	for version, starts := range map[int]int{store.WorkerVersion: 0, schema.VersionDropsEnded - 1: 1} {
		withRig(t, func(t *testing.T, r *rig) {
			p := r.open(queue.WithShards(1))
			p.enqueue("keeps the old shard", queue.Delay(time.Hour))
			ended := schema.Entry{Key: schema.ItemKey(0, 0, "ended"), Create: 1, Group: "g"}
			_, err := p.client.Namespace("q/q/").Txn().Then(
				client.OpPut(schema.WorkerKey("other"), (&store.WorkerInfo{Version: version}).Encode()),
				client.OpPut(schema.JournalKey(0, "other"), schema.EncodeJournal([]schema.Entry{ended})),
			).Commit(t.Context())
			require.NoError(t, err)
			require.NoError(t, p.Reshard(t.Context(), 1))
			p.enqueue("new", queue.Group("g"))
			p.work(r.holding(nil))
			r.Elapse(time.Minute)
			require.Equal(t, starts, r.count("new"), "version %d", version)
		})
	}
}

// A worker that has seen neither the Reshard nor the cancellation must not start a job whose group has gone on.
func TestReshardTakesTheOldShardsFromTheirWorkers(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(2))
		for _, shard := range []int{0, 1} {
			require.NoError(t, errorOf(p.client.Put(t.Context(), "q/q/"+schema.TokenKey(shard), []byte("behind"))))
		}
		require.NoError(t, p.Reshard(t.Context(), 1))
		require.Empty(t, p.keysBelow(schema.TokenPrefix))
	})
}

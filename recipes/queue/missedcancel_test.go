package queue_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// The signal of the cancellation expires and is compacted while the worker is cut off.
func TestCancellationReachesAWorkerThatHasMissedIt(t *testing.T) {
	for name, remove := range map[string]func(*process){
		"single": func(p *process) { p.remove("key") },
		"whole chunk": func(p *process) {
			require.NoError(p.rig.t, errorOf(p.Purge(p.rig.t.Context(), queue.Filter{State: queue.Running, Limit: 1})))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(1))
				removed := 1
				if name == "single" {
					p.enqueue("removed", queue.Unique("key"))
				} else {
					removed = len(p.pack("removed", "removed"))
				}
				p.enqueue("stays")

				worker := &process{rig: r}
				worker.client, worker.cut = r.ClientWith(client.Config{SessionTTL: 5 * time.Minute})
				worker.reopen().work(func(ctx context.Context, j *queue.Job[string]) error {
					<-ctx.Done()
					if errors.Is(context.Cause(ctx), queue.ErrCancelled) {
						r.add(j.Value, 1)
					}
					return ctx.Err()
				})
				r.Elapse(2 * time.Second)

				worker.cut(90 * time.Second)
				remove(p)
				r.Elapse(80 * time.Second)
				require.Empty(t, p.keysBelow("m/x/"))
				require.NoError(t, errorOf(p.client.Put(t.Context(), "later", nil)))
				require.NoError(t, p.client.Compact(t.Context(), p.client.Seen()))
				require.Zero(t, r.count("removed"))

				r.Elapse(40 * time.Second)
				require.Equal(t, []int{removed, 0}, []int{r.count("removed"), r.count("stays")})
			})
		})
	}
}

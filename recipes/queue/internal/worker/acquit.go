package worker

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/leasepool"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

const (
	// acquittalTTL is how long other workers have to take a crash back.
	acquittalTTL     = 10 * time.Minute
	acquittalsPerTxn = 100
)

// acquitter tells the other workers that this process has survived the end of a member.
//
// A worker that adopts the jobs of a vanished member counts a crash for each job that may have been running, and too many
// crashes make a dead letter. But the member may only have lost its session, for example in a network outage. Its process
// then writes a key called an acquittal for each claimed job or chunk, which cancels that crash.
//
// An acquitter outlives the members of its Worker. Only the goroutine of Run uses it.
type acquitter struct {
	leases *leasepool.Pool
	// epoch identifies the client's current cluster; see client.Client.Epoch.
	epoch func() uint64

	pending []string // the keys that the last member has left for the next one to write
}

// setPending records the acquittals of a member that has ended, except those that are already written.
func (a *acquitter) setPending(keys, written []string) {
	a.pending = slices.DeleteFunc(keys, func(key string) bool { return slices.Contains(written, key) })
}

// writePending writes the pending acquittals. After an error, the unwritten ones stay pending.
func (a *acquitter) writePending(ctx context.Context, queue *store.Queue) error {
	written, err := a.write(ctx, queue, a.pending)
	a.pending = a.pending[written:]
	return err
}

// writeInBackground keeps trying to write keys until stop is called. stop returns the keys that were written.
func (a *acquitter) writeInBackground(queue *store.Queue, keys []string) (stop func() []string) {
	ctx, cancel := context.WithCancel(client.WithReserve(context.Background()))
	epoch := a.epoch()
	written := 0
	var writer sync.WaitGroup
	writer.Go(func() {
		// After an error, the next member writes the rest.
		_ = retry.Loop(ctx, nil, func() error {
			n, err := a.write(ctx, queue, keys[written:])
			written += n
			return err
		})
	})
	return func() []string {
		cancel()
		writer.Wait()
		if a.epoch() != epoch {
			return nil // the cluster was restored from a backup, which does not have the keys
		}
		return keys[:written]
	}
}

// write writes keys in order, and returns how many it has written.
func (a *acquitter) write(ctx context.Context, queue *store.Queue, keys []string) (written int, err error) {
	for batch := range slices.Chunk(keys, acquittalsPerTxn) {
		lease, err := a.leases.Get(ctx, acquittalTTL)
		if err != nil {
			return written, err
		}
		var puts []client.Op
		for _, key := range batch {
			puts = append(puts, client.OpPut(key, nil, client.WithLease(lease)))
		}
		_, err = queue.Write(ctx, puts...)
		if err != nil {
			return written, err
		}
		written += len(batch)
	}
	return written, nil
}

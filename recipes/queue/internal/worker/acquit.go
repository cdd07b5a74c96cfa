package worker

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

const (
	// acquittalTTL is how long other workers have to take a crash back.
	acquittalTTL     = 10 * time.Minute
	acquittalsPerTxn = 100
)

// acquit tells the fleet that the process has survived a member, so that its jobs do not count a crash. It returns how many
// of the keys it has written.
func (w *Worker) acquit(ctx context.Context, queue *store.Queue, keys []string) (written int, err error) {
	for batch := range slices.Chunk(keys, acquittalsPerTxn) {
		lease, err := w.conf.Store.Leases.Get(ctx, acquittalTTL)
		if err != nil {
			return written, err
		}
		var puts []client.Op
		for _, key := range batch {
			puts = append(puts, client.OpPut(key, nil, client.WithLease(lease)))
		}
		if _, err := queue.Write(ctx, puts...); err != nil {
			return written, err
		}
		written += len(batch)
	}
	return written, nil
}

// acquitEarly writes the acquittals while the client keeps an expired session's lease for the member's handlers. The lease can
// be revoked as soon as they return, before the next member could write. stop returns the keys that were written.
func (m *member) acquitEarly() (stop func() []string) {
	var keys []string
	if m.running > 0 && errors.Is(m.session.Err(), client.ErrSessionExpired) {
		keys = m.scheduler.Acquittals()
	}
	ctx, cancel := context.WithCancel(client.WithReserve(context.Background()))
	epoch := m.conf.Client.Epoch()
	written := 0
	var writer sync.WaitGroup
	writer.Go(func() {
		_ = retry.Loop(ctx, nil, func() error { // the next member writes the rest
			n, err := m.acquit(ctx, m.queue, keys[written:])
			written += n
			return err
		})
	})
	return func() []string {
		cancel()
		writer.Wait()
		if m.conf.Client.Epoch() != epoch { // a restored cluster does not have them
			return nil
		}
		return keys[:written]
	}
}

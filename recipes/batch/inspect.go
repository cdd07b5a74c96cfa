package batch

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// latestMax limits the batches in the one response of Latest.
const latestMax = 1000

// Sets returns the sorted names of the sets in the client's namespace that have an open or kept batch. It is a request.
func Sets(ctx context.Context, c *client.Client) ([]string, error) {
	names, err := store.Names(ctx, c)
	if err != nil {
		return nil, fmt.Errorf("list sets of batches: %w", err)
	}
	return names, nil
}

// Stats describes a set, for monitoring.
type Stats struct {
	// Open and Ended count the batches. An ended one counts while it is kept.
	Open, Ended int
	// Sweeper is the process whose [Set.Run] sweeps, as "host:pid", or empty if there is none. [Set.Wait] is not shown.
	Sweeper string
	// SweepError says why that process cannot sweep one of the batches, such as a missing permission.
	SweepError string
}

// Stats returns the state of the set. It is a request.
func (s *Set[T]) Stats(ctx context.Context) (Stats, error) {
	sum, err := s.store.Summary(ctx)
	if err != nil {
		return Stats{}, fmt.Errorf("read batches %q: %w", s.name, err)
	}
	return Stats{Open: sum.Open, Ended: sum.Ended, Sweeper: sum.Collector.Process, SweepError: sum.Collector.Error}, nil
}

// Latest returns the n batches that have ended last, the newest first. n is 1 to 1,000. The server sorts all kept batches
// for it. It is a request.
func (s *Set[T]) Latest(ctx context.Context, n int) ([]Status, error) {
	if n < 1 || n > latestMax {
		return nil, fmt.Errorf("list batches %q: %w: n is %d; must be 1 to %d", s.name, ErrInvalid, n, latestMax)
	}
	headers, err := s.store.Latest(ctx, n)
	if err != nil {
		return nil, fmt.Errorf("list batches %q: %w", s.name, err)
	}
	statuses := make([]Status, len(headers))
	for i, h := range headers {
		statuses[i] = statusOf(h)
	}
	return statuses, nil
}

// FollowUpJob returns the follow-up of a batch while it waits, runs or is a dead letter in [FollowUpQueue]. The error is
// [queue.ErrNotFound] while the batch is open, and after the job has left that queue. It is a request.
func (s *Set[T]) FollowUpJob(ctx context.Context, id string) (queue.Info, error) {
	b, err := s.load(ctx, id)
	var info queue.Info
	if err == nil {
		info, err = s.sweeper.FollowUpJob(ctx, b.Header)
	}
	return info, wrap("get the follow-up of", s.name, id, err)
}

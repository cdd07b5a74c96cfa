package cmdutil

import (
	"context"

	"golang.org/x/sync/errgroup"
)

// readsMax limits the concurrent calls of [ReadEach].
const readsMax = 16

// ReadEach calls read concurrently for each name, and returns the results in the order of the names, or the first error.
// It is for a list whose items take a request each, so that a distant cluster's round trips do not add up.
func ReadEach[T any](ctx context.Context, names []string, read func(ctx context.Context, name string) (T, error)) ([]T, error) {
	results := make([]T, len(names))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(readsMax)
	for i, name := range names {
		group.Go(func() (err error) {
			results[i], err = read(ctx, name)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return results, nil
}

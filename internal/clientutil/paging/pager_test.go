package paging

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// list reads values of the given sizes from a member that refuses responses above a limit. It returns the pages' lengths.
func list(t *testing.T, sizes []int, limit int, refusal error) (pages []int, _ error) {
	value := make([]byte, slices.Max(sizes))
	for p := NewPager(128); len(sizes) > 0; {
		kvs, err := p.Read(t.Context(), func(keys int) (kvs []client.KV, _ error) {
			total := 0
			for _, size := range sizes[:min(keys, len(sizes))] {
				kvs = append(kvs, client.KV{Value: value[:size]})
				total += size
			}
			if total > limit {
				return nil, refusal
			}
			return kvs, nil
		})
		if err != nil {
			return pages, err
		}
		pages = append(pages, len(kvs))
		sizes = sizes[len(kvs):]
	}
	return pages, nil
}

func TestPagesFollowTheSizesOfTheValues(t *testing.T) {
	small, large := slices.Repeat([]int{100}, 168), slices.Repeat([]int{1 << 20}, 16)
	outage := fmt.Errorf("%w: %w", client.ErrUnavailable, context.DeadlineExceeded)
	for name, test := range map[string]struct {
		sizes   []int
		limit   int
		refusal error
		pages   []int
		err     error
	}{
		"small":            {sizes: slices.Concat(small, small), limit: 1 << 30, pages: []int{8, 32, 128, 128, 40}},
		"large":            {sizes: large, limit: 1 << 30, pages: []int{8, 4, 4}},
		"suddenly large":   {sizes: slices.Concat(small, large), limit: 10 << 20, refusal: client.ErrOverloaded, pages: []int{8, 32, 128, 8, 4, 4}},
		"slow":             {sizes: large[:5], limit: 4 << 20, refusal: context.DeadlineExceeded, pages: []int{1, 4}},
		"one is too large": {sizes: large, limit: 1, refusal: client.ErrTooLarge, err: client.ErrTooLarge},
		"outage":           {sizes: large, limit: 4 << 20, refusal: outage, err: outage},
	} {
		pages, err := list(t, test.sizes, test.limit, test.refusal)
		require.ErrorIs(t, err, test.err, name)
		require.Equal(t, test.pages, pages, name)
	}
}

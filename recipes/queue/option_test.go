package queue_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// The wait grows, is bounded, and differs.
func TestBackoff(t *testing.T) {
	const backoffMin, backoffMax = time.Second, 10 * time.Minute
	seen := make(map[time.Duration]bool)
	for attempt := range 60 {
		top := backoffMax
		if attempt < 20 {
			top = min(backoffMax, backoffMin<<max(0, attempt-1))
		}
		for range 50 {
			d := queue.Backoff(attempt)
			require.LessOrEqual(t, d, top, "attempt %d", attempt)
			require.Greater(t, d, top*3/4-1, "attempt %d", attempt)
			seen[d] = true
		}
	}
	require.Greater(t, len(seen), 1000)
}

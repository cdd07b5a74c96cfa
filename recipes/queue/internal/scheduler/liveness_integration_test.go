//go:build integration

package scheduler

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// The keys that a server has to count while a backlog is drained grow as the backlog does.
func TestDrainingIsLinear(t *testing.T) {
	for _, delay := range []int64{0, hour} {
		scanned := func(jobs int) int {
			w := newWorld(1, 1, Config{Limits: Limits{Page: 16}})
			for range jobs / 10 {
				tasks := make([]*task, 10)
				for i := range tasks {
					tasks[i] = &task{takes: 1}
				}
				w.enqueue(0, delay, false, tasks...)
			}
			n := w.boot(&node{slots: 16}, Rate{})
			n.limited = true // checkWaits reads all tasks
			w.run()
			w.checkEmpty()
			require.Empty(t, w.failure)
			return w.scanned
		}
		small, large := scanned(1000), scanned(10_000)
		t.Logf("delay %d: %d and %d keys", delay, small, large)
		require.Less(t, large, 30*small, "windows add a logarithm; without them it is 100 times")
	}
}

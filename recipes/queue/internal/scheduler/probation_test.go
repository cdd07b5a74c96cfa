package scheduler

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Long jobs whose workers were killed soon run together again, unless their next crash would bury them.
func TestSuspicionFades(t *testing.T) {
	const n = 16
	for crashes, together := range map[int]int{2: n, 3: n, 4: 1} {
		st, s := adoptedClaims(t, n, 5)
		for _, c := range s.claims.queue {
			c.Crashes = crashes
		}
		var running []int // after each second
		for started, elapsed := 0, int64(0); elapsed < 60_000; elapsed += 1000 {
			s.env.clock.elapsed = elapsed
			s.env.probation.advance(&s.env.limits, elapsed)
			for _, c := range s.claims.queue {
				c.queuedAt = elapsed // instead of giving it back and claiming it again
			}
			for range 2 { // the first round announces a start
				room := free()
				s.reserve(room)
				if _, ok := s.start(room, always); ok {
					started++
				}
				quiesce(st, s, 0)
			}
			running = append(running, started)
		}
		require.Equal(t, 1, running[9], "%d crashes", crashes)
		require.Equal(t, together, running[59], "%d crashes", crashes)
	}
}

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

// A job that crashes its workers after its probation does not bury a long job that has had one crash more.
func TestSlowCrashBuriesNoOtherJob(t *testing.T) {
	for seed := range int64(8) {
		w := newWorld(seed, 2, Config{Limits: Limits{Crashes: 5}})
		crashLater := func(n *node) {
			w.after(30_000, func() {
				n.crash()
				w.boot(&node{slots: 4}, Rate{}).limited = true // suspects wait beside free slots
			})
		}
		long := &task{takes: 100_000}
		poison := &task{takes: 100_000, onStart: crashLater}
		w.enqueue(int(seed%2), 0, false, long)
		w.after(35_000, func() { w.enqueue(0, 0, false, poison) })
		crashLater(w.boot(&node{slots: 4}, Rate{}))
		w.run()
		require.Empty(t, w.failure)
		require.True(t, poison.buried, "seed %d", seed)
		require.True(t, long.done, "seed %d", seed)
	}
}

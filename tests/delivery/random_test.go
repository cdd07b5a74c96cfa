//go:build integration

package delivery

import (
	"math/rand/v2"
	"sync"
	"time"
)

// random is a seeded source that is safe for concurrent use.
type random struct {
	mu     sync.Mutex // protects source
	source *rand.Rand
}

func newRandom(seed uint64) *random {
	return &random{source: rand.New(rand.NewPCG(seed, 0))}
}

// split returns another source, so that the draws of one goroutine do not shift those of another.
func (r *random) split() *random {
	r.mu.Lock()
	defer r.mu.Unlock()
	return newRandom(r.source.Uint64())
}

// between returns a number from low to high, both included.
func (r *random) between(low, high int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return low + r.source.IntN(high-low+1)
}

func (r *random) oneIn(n int) bool { return r.between(1, n) == 1 }

// upTo returns a duration from zero to limit, in whole milliseconds.
func (r *random) upTo(limit time.Duration) time.Duration {
	return time.Duration(r.between(0, int(limit.Milliseconds()))) * time.Millisecond
}

func pick[T any](r *random, choices ...T) T { return choices[r.between(0, len(choices)-1)] }

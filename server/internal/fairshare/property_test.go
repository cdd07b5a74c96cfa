package fairshare

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

const (
	// holdMax is the longest that a client of the model keeps anything, and loadTime how long the clients keep coming.
	holdMax  = 10 * time.Millisecond
	loadTime = 300 * holdMax
	// waitMax is far below loadTime, so a waiter that is served only when the load ends counts as starved. It allows for a
	// few turns of every client.
	waitMax = loadTime / 3
)

// modelClient uses the pool by the protocol of the package comment.
type modelClient struct {
	t       *testing.T
	pool    *Pool
	account *Account
	random  *rand.Rand
	divisor int64 // its amounts are up to this part of what its account can hold
}

func (c *modelClient) amount(k Kind) int64 { return 1 + c.random.Int64N(c.account.Max(k)/c.divisor) }

// pause lets virtual time pass.
func (c *modelClient) pause() { bubble.Sleep(1 + time.Duration(c.random.Int64N(int64(holdMax)))) }

// take waits for an amount, and now and then gives up.
func (c *modelClient) take(h *Hold) bool {
	patience, gaveUp := waitMax, c.random.IntN(10) == 0
	if gaveUp {
		patience = time.Duration(c.random.Int64N(int64(holdMax)))
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	n := c.amount(h.Kind())
	err := h.Take(ctx, n)
	if !gaveUp && !errors.Is(err, ErrNoRoom) {
		assert.NoError(c.t, err, "a wait for %d of %v starved or deadlocked", n, h.Kind())
	}
	used := c.pool.Used()
	assert.LessOrEqual(c.t, used[Work], testCaps[Work])
	memory := c.pool.parts[Calls].resource
	memory.mu.Lock()
	defer memory.mu.Unlock()
	assert.LessOrEqual(c.t, memory.used, testCaps.Memory())
	return err == nil
}

// call takes memory, perhaps exchanges it for another amount, and then does work.
func (c *modelClient) call() {
	memory, parked, work := c.account.Hold(Calls), c.account.Hold(Streams), c.account.Hold(Work)
	defer memory.Release()
	defer work.Release()
	ok := memory.TryTake(c.amount(Calls)) || c.take(&memory)
	if ok && c.random.IntN(3) == 0 && !memory.Grow(c.amount(Calls)) {
		ok = parked.Grow(1 + memory.Amount()/50)
		memory.Release()
		ok = ok && c.take(&memory)
		parked.Release()
	}
	if ok && c.random.IntN(2) == 0 {
		c.take(&work)
	}
	c.pause()
}

// watch opens a stream with watches, and sends one message.
func (c *modelClient) watch() {
	stream, watches, events := c.account.Hold(Streams), c.account.Hold(Watches), c.account.Hold(Events)
	defer stream.Release()
	defer watches.Release()
	defer events.Release()
	if stream.Grow(c.amount(Streams)/4) && watches.Grow(c.amount(Watches)) {
		assert.LessOrEqual(c.t, c.pool.Used()[Watches], testCaps[Watches])
		c.take(&events)
	}
	c.pause()
}

// Guarantee of server: Memory and load.
func TestPoolProperties(t *testing.T) {
	for seed := range testrun.Size[uint64](2, 8, 8) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) { runModel(t, seed) })
		})
	}
}

// runModel has accounts with many small clients compete with accounts that have a few large ones.
func runModel(t *testing.T, seed uint64) {
	p, random, end := New(Config{Caps: testCaps}), rand.New(rand.NewPCG(seed, 0)), time.Now().Add(loadTime)
	accounts := make([]*Account, 1+seed%4)
	var clients sync.WaitGroup
	for i := range accounts {
		accounts[i] = p.NewAccount(AccountConfig{Sole: len(accounts) == 1})
		count, divisor := 24, int64(6)
		if i == 1 {
			count, divisor = 2, 2
		}
		for range count {
			c := &modelClient{t: t, pool: p, account: accounts[i], random: rand.New(rand.NewPCG(seed, random.Uint64())), divisor: divisor}
			clients.Go(func() {
				for time.Now().Before(end) {
					if c.random.IntN(3) == 0 {
						c.watch()
					} else {
						c.call()
					}
				}
			})
		}
	}
	clients.Wait()

	require.Zero(t, p.Used())
	for k := range kinds {
		require.Zero(t, p.parts[k].resource.waiters)
		require.Zero(t, p.parts[k].resource.lasting)
		for _, a := range accounts {
			require.Zero(t, a.Held(k))
			require.Zero(t, *a.shares[k].total)
		}
	}
}

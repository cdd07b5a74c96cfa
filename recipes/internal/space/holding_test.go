package space

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// zeros backs the values of all fake keys.
var zeros = make([]byte, 1<<20)

// fakeHolder is a queue or topic in a fakeStore.
type fakeHolder struct {
	*Guard
	store    *fakeStore
	kvs      []client.KV
	err      error
	requests int
	read     int // bytes
}

func newHolder(s *fakeStore) *fakeHolder {
	h := &fakeHolder{store: s}
	h.Guard = newGuard(h.page, "a/", []string{"k/"})
	h.all.prefixes = []string{"empty/", "k/"}
	h.Guard.store = newStoreMeter(s, discard)
	h.prefixes = new(fakeQuotas).meter()
	return h
}

func (h *fakeHolder) page(_ context.Context, from, end string, keys int) (*client.GetResult, error) {
	h.requests++
	find := func(key string) int {
		i, _ := slices.BinarySearchFunc(h.kvs, key, func(kv client.KV, key string) int { return strings.Compare(kv.Key, key) })
		return i
	}
	found := h.kvs[find(from):find(end)]
	page := &client.GetResult{KVs: found[:min(keys, len(found))], Count: int64(len(found))}
	for _, kv := range page.KVs {
		h.read += len(kv.Value)
	}
	return page, h.err
}

// hold stores n values without asking.
func (h *fakeHolder) hold(n, size int) *fakeHolder {
	for range n {
		h.kvs = append(h.kvs, client.KV{Key: fmt.Sprintf("k/%08d", len(h.kvs)), Value: zeros[:size]})
		h.store.usage.Used += int64(size + keyBytes)
	}
	return h
}

// write stores a value if it is admitted.
func (h *fakeHolder) write(ctx context.Context, size int) error {
	err := h.Admit(ctx, size+keyBytes)
	if err == nil {
		h.hold(1, size)
	}
	return err
}

// Guarantee of server: Small queues and topics.
func TestLargeHoldersAreRefusedFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const size = 32 << 10
		store := &fakeStore{usage: client.Usage{Quota: quota}}
		large := newHolder(store)
		for store.usage.Used < quota*89/100 {
			require.NoError(t, large.write(t.Context(), size))
		}
		require.Zero(t, large.requests, "nothing is read while the store has room")
		for large.write(t.Context(), size) == nil {
			require.LessOrEqual(t, store.usage.Used, int64(quota*90/100))
		}

		var held []int
		for range 10 {
			h := newHolder(store)
			for h.write(t.Context(), size) == nil {
				require.Less(t, store.usage.Used, int64(quota*ceilingPercent/100))
			}
			require.NotEmpty(t, h.kvs)
			held = append(held, len(h.kvs))
			require.ErrorIs(t, large.write(t.Context(), size), client.ErrNoSpace)
		}
		require.InDelta(t, quota/100, held[0]*size, 2*size)
		require.Less(t, held[9], held[0])
	})
}

func TestWhatCountsAsLarge(t *testing.T) {
	for name, c := range map[string]struct {
		fill    func(*fakeHolder)
		refused bool
		readMax int
	}{
		"empty":                      {func(*fakeHolder) {}, false, 0},
		"one large value, then tiny": {func(h *fakeHolder) { h.hold(1, 512<<10).hold(500, 1) }, false, 1 << 20},
		"tiny values, then large":    {func(h *fakeHolder) { h.hold(20, 1).hold(40, 64<<10) }, true, 2 << 20},
		"a long backlog":             {func(h *fakeHolder) { h.hold(10_000, 100) }, true, 1 << 10},
		"not readable":               {func(h *fakeHolder) { h.err = client.ErrPermissionDenied }, true, 0},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				h := newHolder(new(fakeStore))
				c.fill(h)
				h.store.usage = client.Usage{Used: quota * 90 / 100, Quota: quota}
				for range 100 { // which share one measurement
					require.Equal(t, c.refused, h.Admit(t.Context(), 1) != nil)
				}
				require.LessOrEqual(t, h.read, c.readMax)
			})
		})
	}
}

func TestSmallHolderThatIsConsumedKeepsTakingWork(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newHolder(&fakeStore{usage: client.Usage{Used: quota * 91 / 100, Quota: quota}})
		for range 100 {
			require.NoError(t, h.Admit(t.Context(), quota/1000))
		}
	})
}

func TestHolderThatWasEmptiedTakesWorkAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newHolder(new(fakeStore)).hold(10_000, 100)
		h.store.usage = client.Usage{Used: quota * 91 / 100, Quota: quota}
		require.ErrorIs(t, h.Admit(t.Context(), 1), client.ErrNoSpace)
		h.kvs = nil
		<-time.After(maxAge)
		require.NoError(t, h.Admit(t.Context(), 1))
	})
}

// slowHolder returns a holder within its allowance, in a store beyond the common limit. Its measurement has six pages.
func slowHolder(perPage time.Duration) *fakeHolder {
	h := newHolder(new(fakeStore)).hold(2000, 10)
	h.store.usage = client.Usage{Used: quota * 90 / 100, Quota: quota}
	h.all.page = func(ctx context.Context, from, end string, keys int) (*client.GetResult, error) {
		if !backoff.Sleep(ctx, perPage) {
			return nil, ctx.Err()
		}
		return h.page(ctx, from, end, keys)
	}
	return h
}

func TestDeadlineOfAMeasurementIsForEachPage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		require.NoError(t, slowHolder(holdingTimeout/2).Admit(t.Context(), 1))
		require.ErrorIs(t, slowHolder(holdingTimeout*2).Admit(t.Context(), 1), client.ErrNoSpace)
	})
}

func TestNextCallContinuesAMeasurement(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := slowHolder(400 * time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()
		_ = h.Admit(ctx, 1)
		require.NoError(t, h.Admit(t.Context(), 1))
		require.Equal(t, 6, h.requests)
	})
}

func TestOldUnfinishedMeasurementIsNotContinued(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := slowHolder(400 * time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()
		_ = h.Admit(ctx, 1)
		<-time.After(holdingTimeout)
		h.requests = 0
		require.NoError(t, h.Admit(t.Context(), 1))
		require.Equal(t, 6, h.requests)
	})
}

func TestMeasurementDoesNotBlockOtherHolders(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const perPage = 500 * time.Millisecond
		slow := slowHolder(perPage)
		other := newHolder(slow.store)
		other.Guard.store = slow.Guard.store
		other.all.name = "other"
		done := make(chan error, 1)
		go func() { done <- slow.Admit(t.Context(), 1) }()
		<-time.After(perPage / 2)
		began := time.Now()
		err := other.Admit(t.Context(), 1)
		took := time.Since(began)
		require.NoError(t, <-done)
		require.NoError(t, err)
		require.Less(t, took, 3*perPage)
	})
}

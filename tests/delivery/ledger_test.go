//go:build integration

package delivery

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

const effectPrefix = "effects/"

// item is the value of a job or message.
type item struct {
	N   int    // counts from 1, in the order of sending
	Key string // the job's group or the message's key, if it has one
}

// effectKey is the key that the item's transaction writes. Its version is the number of commits.
func (it item) effectKey() string { return fmt.Sprint(effectPrefix, it.N) }

// hasTx reports whether the item's handler uses a transaction.
func (it item) hasTx() bool { return it.N%7 != 3 }

// isBad reports whether handlers discard the item until they are repaired.
func (it item) isBad() bool { return it.N%23 == 5 }

// ledger records what happens to the items, and checks invariants 1 to 4.
type ledger struct {
	t *testing.T

	mu        sync.Mutex // protects the fields below
	sent      int
	expected  map[int]item // acknowledged and not canceled
	succeeded map[int]bool
	running   map[*handling]bool
}

// handling is one call of a handler.
type handling struct {
	ctx  context.Context
	item item
}

func newLedger(t *testing.T) *ledger {
	return &ledger{t: t, expected: make(map[int]item), succeeded: make(map[int]bool), running: make(map[*handling]bool)}
}

// next returns a new item.
func (l *ledger) next(key string) item {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sent++
	return item{N: l.sent, Key: key}
}

func (l *ledger) acknowledge(it item) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expected[it.N] = it
}

// cancel allows that the item is never handled.
func (l *ledger) cancel(it item) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.expected, it.N)
}

// expects reports whether the item was acknowledged, and no call has tried to cancel it.
func (l *ledger) expects(it item) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, ok := l.expected[it.N]
	return ok
}

func (l *ledger) succeed(it item) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.succeeded[it.N] = true
}

// begin records the call of a handler until end is called.
func (l *ledger) begin(ctx context.Context, it item) (end func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for other := range l.running {
		if it.Key != "" && other.item.Key == it.Key && other.ctx.Err() == nil && ctx.Err() == nil {
			l.t.Errorf("exclusion: item %d of key %s starts while item %d is running", it.N, it.Key, other.item.N)
		}
	}
	call := &handling{ctx: ctx, item: it}
	l.running[call] = true
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.running, call)
	}
}

// check compares the stored effects with the acknowledged items.
func (l *ledger) check(c *client.Client) {
	stored, err := c.Get(l.t.Context(), effectPrefix, client.Prefix())
	require.NoError(l.t, err)
	effects := make(map[string]client.KV)
	var repeated []string
	for _, kv := range stored.KVs {
		effects[kv.Key] = kv
		if kv.Version != 1 {
			repeated = append(repeated, kv.Key)
		}
	}
	assert.Empty(l.t, repeated, "exactly once: these keys were committed more than once")
	l.mu.Lock()
	defer l.mu.Unlock()
	assert.Greater(l.t, len(l.expected), l.sent/4, "too few items were acknowledged for the run to show anything")
	previous := make(map[string]item) // by key
	for _, n := range slices.Sorted(maps.Keys(l.expected)) {
		it := l.expected[n]
		effect, committed := effects[it.effectKey()]
		switch {
		case !l.succeeded[n]:
			l.t.Errorf("no loss: no handler has succeeded with item %d", n)
		case it.hasTx() && !committed:
			l.t.Errorf("no loss: the transaction of item %d has not committed", n)
		case committed && it.Key != "" && !it.isBad():
			if before, ok := previous[it.Key]; ok && effects[before.effectKey()].CreateRevision > effect.CreateRevision {
				l.t.Errorf("order: item %d of key %s has committed before item %d", n, it.Key, before.N)
			}
			previous[it.Key] = it
		}
	}
}

package scheduler

import (
	"slices"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file has the jobs whose unique keys last until their start (invariant 13). Such a key is called a start key.
//
// The claim frees the key, so that a worker which adopts the claim need not. The job is therefore claimed only when it
// can start at once, and its claim reserves a slot and a start of the rates. If it is given back all the same, the write
// that parks it restores the key.

func hasStartKey(it *schema.Item) bool { return it.AtStart && it.Unique != "" }

// holdsStartKey reports whether a waiter has a start key, is going to run, and has never started. A crash counts as a start.
func (s *Shard) holdsStartKey(w *waiter) bool {
	if !hasStartKey(w.Item) || w.Crashes > 0 || w.Expired(s.env.clock.now) {
		return false
	}
	if p := s.backlog.parked[w.Key]; p != nil && (p.entry.Started || p.entry.Failures > 0) {
		return false
	}
	return s.env.memory.Retries(ItemID{Key: w.Key, Create: w.Create}) == nil
}

// reservesStart reports whether a slot and a start of the rates are kept for the claim.
func (c *claim) reservesStart() bool { return c.owesKey && c.running == 0 && !c.parking() }

// restoreKey adds the write that gives a parked job its key back, if that is needed. It reports false if t already
// writes the key for another job, since a transaction cannot write a key twice.
func (c *claim) restoreKey(t *schema.Txn) (ok bool) {
	if !c.owesKey {
		return true
	}
	restore := schema.RestoreUnique(c.known())
	if writesKey(t, restore.Key) {
		return false
	}
	t.Then = append(t.Then, restore)
	return true
}

func writesKey(t *schema.Txn, key string) bool {
	return slices.ContainsFunc(t.Then, func(op schema.Op) bool { return op.Key == key || op.Txn != nil && writesKey(op.Txn, key) })
}

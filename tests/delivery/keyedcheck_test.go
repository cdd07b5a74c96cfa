//go:build integration

package delivery

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// signalTime is well beyond the lease of a fence or a cancel signal.
const signalTime = time.Minute

// commit is the transaction of a keyed job.
type commit struct {
	version
	revision client.Revision
}

// keyCheck checks invariants 18 to 21 for one key.
type keyCheck struct {
	t   *testing.T
	key uniqueKey
	*keyHistory
	commits []commit
}

// checkKeyed compares the ledger with the store, when the backlog is empty.
func checkKeyed(r *run, l *keyedLedger) {
	commits := readCommits(r)
	checkKeyedCleanup(r)
	l.mu.Lock()
	defer l.mu.Unlock()
	var hasWinner, hasRemoved, hasInterrupted bool
	for _, key := range slices.Sorted(maps.Keys(l.keys)) {
		k := keyCheck{t: r.t, key: key, keyHistory: l.keys[key], commits: commits[key]}
		for _, c := range k.changes {
			k.checkChange(c)
		}
		if winners := k.winners(); len(winners) > 0 {
			hasWinner = true
			k.checkLastCommit(winners)
		}
		hasRemoved = hasRemoved || slices.ContainsFunc(k.changes, func(c *change) bool { return c.removed })
		hasInterrupted = hasInterrupted || slices.ContainsFunc(k.attempts, func(a *attempt) bool { return a.interrupted })
	}
	if !r.fillsQuota { // or else nearly all calls may have been refused
		assert.True(r.t, hasWinner, "no key has ended with a replace")
		assert.True(r.t, hasRemoved, "no job was removed")
		assert.True(r.t, hasInterrupted, "no handler's context has ended with ErrCancelled")
	}
}

// readCommits returns the commits of each key from first to last, and checks invariant 2.
func readCommits(r *run) map[uniqueKey][]commit {
	res, err := r.admin.Get(r.t.Context(), effectPrefix, client.Prefix())
	require.NoError(r.t, err)
	slices.SortFunc(res.KVs, func(a, b client.KV) int { return int(a.ModRevision - b.ModRevision) })
	commits := make(map[uniqueKey][]commit)
	for _, kv := range res.KVs {
		c := commit{revision: kv.ModRevision}
		_, err := fmt.Sscanf(kv.Key, effectFormat, &c.Key, &c.Change, &c.Tick)
		require.NoError(r.t, err)
		assert.EqualValues(r.t, 1, kv.Version, "exactly once: the commits of %+v", c.version)
		commits[c.Key] = append(commits[c.Key], c)
	}
	return commits
}

// checkKeyedCleanup checks invariant 22.
func checkKeyedCleanup(r *run) {
	bubble.Sleep(signalTime)
	for _, kind := range []struct{ name, prefix string }{
		{"unique keys", "u/"}, {"fences", "p/unique/"}, {"cancel signals", "m/x/"}, {"dead letters", "x/"},
	} {
		left, err := r.admin.Get(r.t.Context(), queuePrefix+kind.prefix, client.Prefix())
		require.NoError(r.t, err)
		assert.Empty(r.t, left.KVs, "cleanup: %s are left", kind.name)
	}
}

// winners returns the replaces that may be the key's last change. It returns none if that may be a removal, or if no
// change is certain to have happened.
func (k keyCheck) winners() []*change {
	last := slices.DeleteFunc(slices.Clone(k.changes), func(c *change) bool {
		return c.isRefused() || len(k.superseding(c)) > 0
	})
	mayBeRemoved := slices.ContainsFunc(last, func(c *change) bool { return c.isRemoval })
	if mayBeRemoved || !slices.ContainsFunc(last, (*change).isAcknowledged) {
		return nil
	}
	return last
}

// superseding returns the changes that supersede c.
func (k keyCheck) superseding(c *change) []*change {
	return slices.DeleteFunc(slices.Clone(k.changes), func(later *change) bool { return !later.supersedes(c) })
}

// checkLastCommit checks invariant 18.
func (k keyCheck) checkLastCommit(winners []*change) {
	if len(k.commits) == 0 {
		k.t.Errorf("last wins: no job of key %v has committed", k.key)
		return
	}
	last := k.commits[len(k.commits)-1]
	won := slices.ContainsFunc(winners, func(c *change) bool { return c.n == last.Change })
	assert.True(k.t, won && last.isLastTick(), "last wins: the last commit is that of %+v", last.version)
}

// checkChange checks the commits and the attempts of the jobs that come from c.
func (k keyCheck) checkChange(c *change) {
	attempts := slices.DeleteFunc(slices.Clone(k.attempts), func(a *attempt) bool { return a.Change != c.n })
	if c.isRefused() && len(attempts) > 0 {
		k.t.Errorf("final: %+v has started although its call returned: %v", attempts[0].version, c.err)
	}
	if k.key.kind() == debounced { // a later change does not end a job that was claimed
		return
	}
	for _, later := range k.superseding(c) {
		for _, done := range k.commits {
			if done.Change == c.n && done.revision > later.seen {
				k.t.Errorf("final: %+v of %v has committed at revision %d, after %v", done.version, c, done.revision, later)
			}
		}
		for _, a := range attempts {
			k.checkGroupOrder(a, later)
			k.checkStartAfterRemoval(a, c, later)
		}
	}
}

// checkGroupOrder checks the order of invariant 21 for an attempt whose job a later change has superseded.
func (k keyCheck) checkGroupOrder(a *attempt, later *change) {
	for _, newer := range k.attempts {
		if newer.Change == later.n && newer.began.Before(a.began) && a.Key.isGrouped() {
			k.t.Errorf("groups: %+v has started after %+v", a.version, newer.version)
		}
	}
}

// checkStartAfterRemoval checks invariant 20 for an attempt whose job comes from c, which a later change has superseded.
func (k keyCheck) checkStartAfterRemoval(a *attempt, c, later *change) {
	if !later.isRemoval || !later.returned.Before(a.began) {
		return
	}
	mayBeReplaced := slices.ContainsFunc(k.changes, func(other *change) bool {
		mayBeBetween := !c.supersedes(other) && !later.precedes(other)
		return other != c && !other.isRemoval && !other.isRefused() && mayBeBetween
	})
	if !mayBeReplaced && !later.journals.mayClaim(a.id) {
		k.t.Errorf("starts: %+v has started %v after its removal, without an earlier claim", a.version, a.began.Sub(later.returned))
	}
}

//go:build integration

package careless

import (
	"context"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// falseGuard is a condition of the handler's own that never holds.
var falseGuard = client.Exists("missing")

// guardedEffect is effect in a transaction that requires a guard.
func guardedEffect(guard ...client.Compare) func(*client.Tx) error {
	return func(tx *client.Tx) error {
		tx.Require(errCareless, guard...)
		return effect(tx)
	}
}

func ignoresItsGuard(r *rig) {
	want := outcome{calls: 1}
	if r.way.traits&wraps == 0 { // a job ends only with its commit
		want = outcome{calls: 2, commits: 1}
	}
	r.expect(want, ignoresFirstCommit(guardedEffect(falseGuard.In(r.driver.client))))
}

func returnsItsGuard(r *rig) {
	r.expect(outcome{calls: maxAttempts, dead: 1}, func(ctx context.Context, d *delivery, _ int) error {
		return d.commit(ctx, guardedEffect(falseGuard))
	})
}

func callsDoneAfterItsGuard(r *rig) {
	r.expect(outcome{calls: 1}, func(ctx context.Context, d *delivery, _ int) error {
		assert.ErrorIs(r, d.commit(ctx, guardedEffect(falseGuard)), errCareless)
		d.done()
		return nil
	})
}

func ignoresItsGuardUnderALock(r *rig) {
	held, err := lock.New(r.driver.client, "hold").Acquire(r.Context())
	require.NoError(r, err)
	r.expect(outcome{calls: 1}, ignoresFirstCommit(guardedEffect(held.Guard(), falseGuard)))
	require.NoError(r, held.Release(r.Context()))
}

// ignoresALostHold also has a guard of its own that fails first.
func ignoresALostHold(lost func(*rig) client.Compare) func(*rig) {
	return func(r *rig) {
		fenced := guardedEffect(lost(r))
		r.expect(outcome{calls: 2, commits: 1}, ignoresFirstCommit(func(tx *client.Tx) error {
			tx.Require(errCareless, falseGuard)
			return fenced(tx)
		}))
	}
}

func lostLock(r *rig) client.Compare {
	held, err := lock.New(r.driver.client, "hold").Acquire(r.Context())
	require.NoError(r, err)
	require.NoError(r, held.Release(r.Context()))
	return held.Guard()
}

func lostWriteLock(r *rig) client.Compare {
	held, err := lock.NewRW(r.driver.client, "hold").Lock(r.Context())
	require.NoError(r, err)
	require.NoError(r, held.Release(r.Context()))
	return held.Guard()
}

func lostLeadership(r *rig) client.Compare {
	leader, err := election.New[string](r.driver.client, "hold").Campaign(r.Context(), "a")
	require.NoError(r, err)
	require.NoError(r, leader.Resign(r.Context()))
	return leader.Guard()
}

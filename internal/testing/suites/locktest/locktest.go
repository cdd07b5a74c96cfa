// Package locktest holds what package lock promises on top of any server that
// speaks the etcd v3 API. It is test support: the tests of Latchkey's server run
// it against their members, and the interop tests against etcd.
//
// Like package lock, it is part of the core. See [Core and extras].
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
package locktest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// caseTimeout bounds one case, so that what would wait for ever fails.
var caseTimeout = testrun.Size(2*time.Minute, 2*time.Minute, 3*time.Hour)

// Run runs all cases against the cluster at endpoints. Each case uses keys of
// its own, named after it, and leaves other keys alone; history is compacted on
// the way.
//
// With only, it runs the cases of these names and no others.
func Run(t *testing.T, endpoints []string, only ...string) {
	suite.Run(t, endpoints, only...)
}

// harness adds this suite's helpers to the environment of a case.
type harness struct{ *conformance.Env }

func (h *harness) acquire(l *lock.Lock) *lock.Held {
	h.T.Helper()
	held, err := l.Acquire(h.Ctx)
	require.NoError(h.T, err)
	require.True(h.T, held.Valid())
	return held
}

func (h *harness) release(held *lock.Held) {
	h.T.Helper()
	require.NoError(h.T, held.Release(h.Ctx))
}

// start calls Acquire on a new goroutine.
func (h *harness) start(ctx context.Context, l *lock.Lock) *conformance.Task[*lock.Held] {
	return conformance.Start(h.Env, func() (*lock.Held, error) { return l.Acquire(ctx) })
}

func lostReason(t *testing.T, err error) error {
	t.Helper()
	require.ErrorIs(t, err, lock.ErrLost)
	var lost *lock.LostError
	require.ErrorAs(t, err, &lost)
	return lost.Reason
}

// got returns v, or fails the case if err is not nil.
func got[T any](h *harness, v T, err error) T {
	h.T.Helper()
	require.NoError(h.T, err)
	return v
}

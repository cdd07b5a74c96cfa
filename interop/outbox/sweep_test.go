package outbox_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

var errLost = status.Error(codes.Unavailable, "the connection was lost")

// sweep freezes a relay at each step of emptying a table, and calls fault. The fault returns the values that it has
// added, and leaves a relay running.
func sweep(t *testing.T, fault func(r *rig, open opener, relay frozenRelay) (added []string)) {
	test := func(r *rig, open opener) {
		emptied := false
		for n := int64(1); !emptied; n++ {
			emptied = true // ends the loop if -run excludes the subtest
			passed := r.run(fmt.Sprint("step", n), func(r *rig) {
				b := open(r)
				want := r.commit(b, numbered("first", testrun.Size(3, manyRows, manyRows))...)
				// These rows commit after the first round, so the relay also replaces a receipt.
				second := r.begin(b, "second 1", "second 2")
				want = append(want, "second 1", "second 2")
				commitSecond := sync.OnceFunc(func() { assert.NoError(r, second.Commit()) })
				var steps atomic.Int64
				relay := r.freeze(open, func(s step) bool {
					if afterCommit(s) {
						commitSecond()
					}
					return steps.Add(1) == n
				})
				commitSecond()
				emptied = len(r.waiting()) == 0

				want = append(want, fault(r, open, relay)...)
				// Once this row is gone, the running relay has finished any outdated round.
				want = append(want, r.commit(b, "last")...)
				r.awaitWaiting(0)
				r.requireStored(b, want...)
			})
			require.True(r, passed)
		}
	}
	if testrun.AtLeast(testrun.Integration) {
		onEachDestination(t, test)
		return
	}
	onEachDatabase(t, func(r *rig) { test(r, func(r *rig) box { return r.queue("mail") }) })
}

func TestARelayIsCanceledAtEachStep(t *testing.T) {
	sweep(t, func(r *rig, open opener, relay frozenRelay) []string {
		relay.cancel()
		r.start(open(r).Run)
		return nil
	})
}

// Guarantee of recipes/outbox: Relayed once.
func TestARelayResumesAtEachStepAfterAnotherHasFinished(t *testing.T) {
	sweep(t, func(r *rig, open opener, relay frozenRelay) []string {
		b := open(r)
		added := r.commit(b, "meanwhile")
		r.drain(b)
		relay.resume <- nil
		return added
	})
}

func TestARelayResumesAtEachStepAfterAnotherHasCrashed(t *testing.T) {
	sweep(t, func(r *rig, open opener, relay frozenRelay) []string {
		added := r.commit(open(r), "meanwhile")
		r.freeze(open, afterCommit).cancel()
		relay.resume <- nil
		return added
	})
}

// Guarantee of recipes/outbox: Relayed once.
func TestEachRequestAndResponseIsLost(t *testing.T) {
	sweep(t, func(_ *rig, _ opener, relay frozenRelay) []string {
		relay.resume <- errLost
		return nil
	})
}

func TestTheResponseToEveryCommitIsLost(t *testing.T) {
	onEachDestination(t, func(r *rig, open opener) {
		b := open(r)
		want := r.commit(b, numbered("row", manyRows)...)
		var lost atomic.Int64
		r.drain(r.probed(open, func(_ context.Context, s step) error {
			if !afterCommit(s) {
				return nil
			}
			lost.Add(1)
			return errLost
		}))
		require.Positive(r, lost.Load())
		r.requireStored(b, want...)
	})
}

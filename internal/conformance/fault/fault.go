// Package fault repeats a scenario with a fault at its first request, then at its second,
// and so on, until a round ends before it reaches the fault. It is separate from package
// conformance because it needs clienttest, which imports conformance.
package fault

import (
	"context"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client/clienttest"
	"github.com/latchkey-go/latchkey/internal/conformance"
)

// LoseEach loses the response to the k-th request on w, for each k, and then the k-th
// request itself. The scenario must send at least minRequests requests.
func LoseEach(e *conformance.Env, minRequests int, scenario func(w *clienttest.Wire, k int)) {
	e.T.Helper()
	for _, fate := range []clienttest.Fate{clienttest.AnswerDropped, clienttest.RequestLost} {
		for k := 1; ; k++ {
			w := wireWith(k, func() clienttest.Fate { return fate })
			scenario(w, k)
			if isLast(e, w, k, minRequests) {
				break
			}
		}
	}
}

// CancelEach cancels ctx when the k-th request on w is about to be sent, for each k. The
// scenario returns the error of the call that it made with ctx, which must be
// context.Canceled or nil, and nil in the last round. It must send at least minRequests requests.
func CancelEach(e *conformance.Env, minRequests int, scenario func(ctx context.Context, w *clienttest.Wire, k int) error) {
	e.T.Helper()
	for k := 1; ; k++ {
		ctx, cancel := context.WithCancel(e.Ctx)
		w := wireWith(k, func() clienttest.Fate { cancel(); return clienttest.Arrives })
		err := scenario(ctx, w, k)
		cancel()
		if isLast(e, w, k, minRequests) {
			require.NoError(e.T, err)
			return
		}
		if err != nil {
			require.ErrorIs(e.T, err, context.Canceled)
		}
	}
}

// wireWith returns a wire on which inject decides the fate of the k-th request.
func wireWith(k int, inject func() clienttest.Fate) *clienttest.Wire {
	var w clienttest.Wire
	w.Before(func(_ context.Context, c *clienttest.Call) clienttest.Fate {
		if c.N == k {
			return inject()
		}
		return clienttest.Arrives
	})
	return &w
}

// isLast reports whether round k ended before its fault.
func isLast(e *conformance.Env, w *clienttest.Wire, k, minRequests int) bool {
	e.T.Helper()
	if w.Calls() >= k {
		return false
	}
	e.T.Logf("%d requests", k-1)
	require.GreaterOrEqual(e.T, k-1, minRequests, "requests of the scenario")
	return true
}

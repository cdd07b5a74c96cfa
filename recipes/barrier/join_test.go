package barrier

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// Of the goroutines that ask for the last turn at the same moment, each that does not get it knows why it waits.
func TestEachJoinerWithoutATurnIsToldFull(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for range 5000 {
			sw := &sharedWatch{gate: &joinGate{watchCtx: t.Context(), turns: make(chan struct{}, 1)}}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			joiners := []*joiner{{watch: sw}, {watch: sw}, {watch: sw}}
			errs := make([]error, len(joiners))
			var wg sync.WaitGroup
			for i, j := range joiners {
				wg.Go(func() { errs[i] = j.awaitTurn(ctx) })
			}
			wg.Wait()
			cancel()
			for i, j := range joiners {
				require.Equal(t, errs[i] != nil, j.obstacle.Load() == &ErrFull)
			}
		}
	})
}

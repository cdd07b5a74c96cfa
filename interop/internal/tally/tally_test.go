package tally

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func TestResultHasQuantiles(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		jobs := New(200)
		for i := range 200 {
			jobs.Sent(i, time.Now().Add(time.Duration(i-199)*time.Second))
			jobs.Handled(i)
		}
		require.NoError(t, jobs.Wait(t.Context()))
		result, err := jobs.Result()
		require.NoError(t, err)
		require.Equal(t, Result{Last: time.Now(), P50: 100 * time.Second, P99: 198 * time.Second}, result)
	})
}

func TestARepeatDoesNotHideALoss(t *testing.T) {
	jobs := New(2)
	jobs.Sent(0, time.Now())
	jobs.Sent(1, time.Now())
	jobs.Handled(0)
	jobs.Handled(0)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorContains(t, jobs.Wait(ctx), "1 of 2 jobs not handled")

	jobs.Handled(1)
	jobs.Handled(2)
	_, err := jobs.Result()
	require.EqualError(t, err, "0 of 2 jobs not handled, 2 repeated or unknown")
}

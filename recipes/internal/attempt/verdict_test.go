package attempt

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

func TestJudge(t *testing.T) {
	errOwn := errors.New("own")
	policy := Policy{MaxAttempts: 2, Backoff: func(int) time.Duration { return time.Minute }}
	for name, c := range map[string]struct {
		result Result
		kind   Kind
		delay  time.Duration
	}{
		"nil":                       {Result{}, Done, 0},
		"error":                     {Result{Err: errOwn}, Failed, time.Minute},
		"last attempt":              {Result{Err: errOwn, Failures: 1}, Dead, 0},
		"nil after a refusal":       {Result{Refused: client.ErrTooLarge}, Failed, time.Minute},
		"the handler's own outage":  {Result{Err: client.ErrUnavailable}, Failed, time.Minute},
		"wrapped Discard":           {Result{Err: fmt.Errorf("wrapped: %w", Discard(errOwn)), Refused: client.ErrConflict}, Dead, 0},
		"Snooze forever":            {Result{Err: Snooze(math.MaxInt64), Failures: 1}, Snoozed, delayMax},
		"Retry with negative delay": {Result{Err: Retry(nil, math.MinInt64)}, Failed, 0},
	} {
		v := policy.Judge(c.result)
		require.Equal(t, c.kind, v.Kind, name)
		require.Equal(t, c.delay, v.Delay, name)
		require.Equal(t, c.kind == Done, v.Err == nil, name)
	}
	for _, r := range []Result{{Refused: client.ErrConflict}, {Refused: client.ErrUnavailable}, {Err: client.ErrNoSpace}, {Err: errOwn, Starved: true}} {
		r.Failures = 1
		first := policy.Judge(r)
		r.Repeats = 5
		require.Equal(t, Repeated, first.Kind, "%+v", r)
		require.Positive(t, first.Delay)
		require.Greater(t, policy.Judge(r).Delay, first.Delay)
	}
}

func TestRetriesWithoutALimitPause(t *testing.T) {
	errOwn := errors.New("own")
	overflows := func(n int) time.Duration { return min(time.Second<<n, time.Minute) }
	for name, c := range map[string]struct {
		policy Policy
		result Result
		delay  time.Duration
	}{
		"before the default limit": {Policy{}, Result{Err: errOwn, Failures: 18}, 0},
		"at the default limit":     {Policy{}, Result{Err: errOwn, Failures: 19}, 20 * time.Millisecond},
		"Retry, much later":        {Policy{}, Result{Err: Retry(errOwn, 0), Failures: 5000}, time.Second},
		"Snooze":                   {Policy{}, Result{Err: Snooze(0), Failures: 5000}, 0},
		"with a limit":             {Policy{MaxAttempts: 100}, Result{Err: errOwn, Failures: 50}, 0},
		"a doubling backoff":       {Policy{Backoff: overflows}, Result{Err: errOwn, Failures: 70}, time.Minute},
	} {
		require.Equal(t, c.delay, c.policy.Judge(c.result).Delay, name)
	}
}

func TestBackoffThatPanicsStillPauses(t *testing.T) {
	require.Positive(t, Policy{Backoff: func(failures int) time.Duration { return []time.Duration{0}[failures] }, Log: slog.New(slog.DiscardHandler)}.Delay(1))
}

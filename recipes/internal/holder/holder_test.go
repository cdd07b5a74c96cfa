package holder

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

var errOwn, errMoved, errLost = errors.New("own"), errors.New("moved"), errors.New("lost")

// validity is a claim that is never asked for a transaction.
type validity struct {
	Claim
	valid bool
}

func (v validity) Valid() bool { return v.valid }

func TestJudge(t *testing.T) {
	live := t.Context()
	moved, cancel := context.WithCancelCause(live)
	cancel(errMoved)
	for name, tc := range map[string]struct {
		ctx        context.Context
		valid      bool
		err        error
		want       Verdict
		noteworthy bool
	}{
		"nil":                      {live, true, nil, Done, false},
		"own error":                {live, true, errOwn, Failed, true},
		"another context's end":    {live, true, context.Canceled, Failed, true},
		"outage":                   {live, true, fmt.Errorf("save: %w", client.ErrUnavailable), Transient, true},
		"loss before the context":  {live, false, errLost, Interrupted, false},
		"error of an invalid hold": {live, false, errOwn, Interrupted, true},
		"context's error":          {moved, true, fmt.Errorf("work: %w", context.Canceled), Interrupted, false},
		"context's cause":          {moved, true, errors.Join(context.Canceled, errMoved), Interrupted, false},
		"canceled request":         {moved, true, &client.Error{Op: "put", Kind: context.Canceled, Uncertain: true}, Interrupted, false},
		"failed save":              {moved, true, errOwn, Interrupted, true},
		"failed save, joined":      {moved, true, errors.Join(context.Canceled, errOwn), Interrupted, true},
		"another hold's loss":      {moved, true, errLost, Interrupted, true},
	} {
		require.Equal(t, Result{tc.want, tc.err, tc.noteworthy}, Judge(tc.ctx, validity{valid: tc.valid}, errLost, tc.err), name)
	}
}

func TestPauseGrowsUntilACallLasts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log logtest.Recorder
		pace := Pace{Log: log.Logger(slog.LevelInfo)}
		after := func(v Verdict, lasted time.Duration) time.Duration {
			start := time.Now()
			pace.Wait(t.Context(), v, lasted)
			return time.Since(start)
		}
		require.LessOrEqual(t, after(Done, 0), pauses.Min)
		for range 20 {
			require.Positive(t, after(Done, 0))
		}
		require.Equal(t, 1, strings.Count(log.String(), "keeps returning at once"))
		require.GreaterOrEqual(t, after(Failed, quickCall), pauses.Max/2)
		require.Zero(t, after(Done, quickCall))
		require.InDelta(t, pauses.Min, after(Transient, time.Hour), float64(pauses.Min/2))
	})
}

// detached is how programs dropped a cancellation before context.WithoutCancel.
type detached struct{ context.Context }

func (detached) Done() <-chan struct{} { return nil }

func TestEndsWith(t *testing.T) {
	type key struct{}
	derive := func(ctx context.Context) context.Context {
		ctx, cancel := context.WithCancel(context.WithValue(ctx, key{}, 1))
		t.Cleanup(cancel)
		ctx, cancel = context.WithTimeout(ctx, time.Hour)
		t.Cleanup(cancel)
		return ctx
	}
	held := derive(t.Context())
	require.True(t, EndsWith(held, held))
	require.True(t, EndsWith(derive(held), held))
	require.True(t, EndsWith(struct{ context.Context }{derive(held)}, held))
	require.False(t, EndsWith(derive(t.Context()), held))
	require.False(t, EndsWith(context.WithoutCancel(held), held))
	require.False(t, EndsWith(derive(context.WithoutCancel(held)), held))
	require.False(t, EndsWith(derive(detached{held}), held))
}

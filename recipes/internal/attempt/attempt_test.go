package attempt

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
)

var errTimeout = errors.New("timed out")

// fixture is a pool with a handler that hangs until a value is sent on release.
type fixture struct {
	*Pool
	log      logtest.Recorder
	reported atomic.Int64 // abandoned activities that have not ended
	calls    atomic.Int64
	release  chan struct{}
}

func newFixture(t *testing.T, size int) *fixture {
	f := &fixture{release: make(chan struct{})}
	t.Cleanup(func() { close(f.release) })
	begin := func(ctx context.Context, a hooks.Activity) (context.Context, func(hooks.Result)) {
		require.Equal(t, hooks.Activity{Kind: hooks.Abandoned, Name: "mail"}, a)
		f.reported.Add(1)
		return ctx, func(hooks.Result) { f.reported.Add(-1) }
	}
	f.Pool = NewPool(Config{
		Size: size, ErrTimeout: errTimeout, Log: f.log.Logger(slog.LevelInfo),
		Hooks: hooks.Set{Begin: begin}, Activity: hooks.Activity{Name: "mail"},
	})
	return f
}

func (f *fixture) hang() Call {
	return Call{ID: "job-1", Timeout: time.Minute, Handler: func(context.Context) error {
		f.calls.Add(1)
		<-f.release
		return nil
	}}
}

func (f *fixture) releaseOne() {
	f.release <- struct{}{}
	synctest.Wait()
}

func TestAHungJobCostsOneSlotAndTwoCalls(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t, 2)
		slot := f.Acquire(t.Context())
		for range 5 {
			began := time.Now()
			err := slot.Call(t.Context(), f.hang())
			require.ErrorIs(t, err, ErrAbandoned)
			require.ErrorIs(t, err, errTimeout)
			require.LessOrEqual(t, time.Since(began), time.Minute+Grace)
		}
		require.EqualValues(t, 2, f.calls.Load())
		require.EqualValues(t, 2, f.reported.Load())
		require.Equal(t, 2, f.Abandoned())
		require.False(t, f.Exhausted())
		require.Contains(t, f.log.String(), "id=job-1")

		slot.Release()
		f.releaseOne()
		require.Equal(t, 1, f.Free(), "one call is still running")
		f.releaseOne()
		require.Equal(t, 2, f.Free())
		require.Zero(t, f.Abandoned())
		require.Zero(t, f.reported.Load())
	})
}

func TestAnAttemptStartsWhenAnEarlierCallReturns(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t, 1)
		slot := f.Acquire(t.Context())
		for range callsMax {
			require.ErrorIs(t, slot.Call(t.Context(), f.hang()), ErrAbandoned)
		}
		time.AfterFunc(time.Second, func() { f.release <- struct{}{} })
		var handlerCtx context.Context
		require.NoError(t, slot.Call(t.Context(), Call{Timeout: time.Minute, Handler: func(ctx context.Context) error {
			handlerCtx = ctx
			return nil
		}}))
		deadline, _ := handlerCtx.Deadline()
		require.Equal(t, time.Minute, time.Until(deadline), "the wait is no part of the timeout")
		require.NoError(t, handlerCtx.Err(), "the handler's transaction can still read")
		synctest.Wait()
		require.True(t, slot.Hung())
		require.True(t, f.Exhausted())
		require.Contains(t, f.log.String(), "occupy every slot")

		f.releaseOne()
		require.False(t, slot.Hung())
		require.False(t, f.Exhausted())
		require.Zero(t, f.Free(), "the slot was not released")
	})
}

func TestOutcomesOfACall(t *testing.T) {
	errOwn := errors.New("own")
	for name, c := range map[string]struct {
		timeout, takes time.Duration
		result         func() error
		want           []error
	}{
		"slow":                {0, time.Hour, func() error { return nil }, nil},
		"succeeds in grace":   {time.Minute, time.Minute + Grace/2, func() error { return nil }, nil},
		"fails in grace":      {time.Minute, time.Minute + Grace/2, func() error { return errOwn }, []error{errOwn, errTimeout}},
		"exits its goroutine": {0, 0, func() error { runtime.Goexit(); return nil }, []error{callback.ErrGoexit}},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				f := newFixture(t, 1)
				err := f.Acquire(t.Context()).Call(t.Context(), Call{Timeout: c.timeout, Handler: func(context.Context) error {
					time.Sleep(c.takes)
					return c.result()
				}})
				require.Equal(t, c.want == nil, err == nil, "%v", err)
				for _, want := range c.want {
					require.ErrorIs(t, err, want)
				}
				require.Zero(t, f.Abandoned())
			})
		})
	}
}

func TestAcquireEndsWithItsContext(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := newFixture(t, 1)
		time.AfterFunc(time.Hour, f.Acquire(t.Context()).Release)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.Nil(t, f.Acquire(ctx))
		require.NotNil(t, f.Acquire(t.Context()))
	})
}

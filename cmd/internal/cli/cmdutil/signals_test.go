package cmdutil

import (
	"context"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// recordedSignals returns Signals that record the signals that would kill the process.
func recordedSignals(t *testing.T) (ctx context.Context, s *Signals, kills *[]syscall.Signal) {
	s = newSignals(t.Context(), StopSignals())
	kills = new([]syscall.Signal)
	s.kill = func(number syscall.Signal) { *kills = append(*kills, number) }
	return s.Context(), s, kills
}

func TestStopSignalsWithinASecondCountOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, s, kills := recordedSignals(t)
		s.dispatch(syscall.SIGTERM)
		time.Sleep(999 * time.Millisecond)
		s.dispatch(syscall.SIGTERM)
		s.dispatch(syscall.SIGHUP)
		require.Equal(t, Interrupted{syscall.SIGTERM}, context.Cause(ctx))
		require.Empty(t, *kills)
		time.Sleep(time.Millisecond)
		s.dispatch(syscall.SIGTERM)
		require.Equal(t, []syscall.Signal{syscall.SIGTERM}, *kills)
	})
}

func TestTakenSignalsStopAndKillNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, s, kills := recordedSignals(t)
		got := make(chan Received, SignalBuffer)
		releaseHangup := s.Take(got, syscall.SIGHUP)
		releaseStops := s.TakeLaterStops(got)
		s.dispatch(syscall.SIGHUP)
		require.NoError(t, ctx.Err())
		releaseHangup()
		s.dispatch(syscall.SIGHUP)
		s.dispatch(syscall.SIGHUP)
		s.dispatch(syscall.SIGINT)
		time.Sleep(time.Second)
		s.dispatch(syscall.SIGINT)
		s.dispatch(syscall.SIGTERM)
		releaseStops()
		close(got)
		var all []Received
		for r := range got {
			all = append(all, r)
		}
		require.Equal(t, []Received{{syscall.SIGHUP, false}, {syscall.SIGINT, false}, {syscall.SIGINT, true}, {syscall.SIGTERM, false}}, all)
		require.Equal(t, Interrupted{syscall.SIGHUP}, context.Cause(ctx))
		require.Empty(t, *kills)
	})
}

func TestStoppingWaitsForItsSignal(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, s, _ := recordedSignals(t)
		time.AfterFunc(900*time.Millisecond, func() { s.dispatch(syscall.SIGTERM) })
		require.False(t, s.Stopping(syscall.SIGKILL))
		require.NoError(t, ctx.Err(), "it has waited for a signal that stops nothing")
		require.True(t, s.Stopping(syscall.SIGTERM))
		require.Error(t, ctx.Err())
		require.False(t, s.Stopping(syscall.SIGINT))
	})
}

func TestTakenStopSignalCountsOnceUnlessItIsAReload(t *testing.T) {
	for number, want := range map[syscall.Signal]int{syscall.SIGQUIT: 2, syscall.SIGHUP: 3} {
		bubble.Test(t, func(t *testing.T) {
			ctx, s, _ := recordedSignals(t)
			got := make(chan Received, SignalBuffer)
			defer s.Take(got, number)()
			s.dispatch(number)
			s.dispatch(number)
			time.Sleep(time.Second)
			s.dispatch(number)
			require.Len(t, got, want, number)
			require.NoError(t, ctx.Err())
		})
	}
}

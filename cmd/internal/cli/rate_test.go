package cli

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/recipes/rate"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// rateWait runs rate wait for the key "acme" of the limiter "crm", checks its result, and returns how many seconds it took.
func (s *shell) rateWait(flags string, wantCode int, wantErr string) float64 {
	s.t.Helper()
	began := time.Now()
	code, out, errOut := s.run("", strings.Fields("rate wait crm acme "+flags)...)
	assert.Equal(s.t, wantCode, code, "%s: %s", flags, errOut)
	assert.Regexp(s.t, wantErr, errOut, flags)
	if wantCode == cmdutil.ExitOK {
		assert.Equal(s.t, "OK\n", out, flags)
	} else {
		assert.Empty(s.t, out, flags)
	}
	return time.Since(began).Seconds()
}

func TestRateWaitKeepsItsRate(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		for text, seconds := range map[string]float64{
			"10": 0.1, "0.5": 2, "010": 0.1, "4/s": 0.25, "100/m": 0.6, "1200/h": 3, "8640/d": 10, "3/1m30s": 30, " 100 / m\r": 0.6,
		} {
			began := time.Now()
			for range 3 {
				sh.must("", "rate", "wait", "crm", text, "--rate", text)
			}
			require.InDelta(t, 2*seconds, time.Since(began).Seconds(), 0.05, text)
		}
	})
}

func TestRateWaitSharesTheLimitWithPrograms(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		cluster := servertest.One(t)
		sh := &shell{t, cluster.Endpoints()[0]}
		limiter := rate.New(cluster.Client(), "crm/eu", rate.Every(time.Hour), 5)
		for key, printed := range map[string]string{"acme": `"acme"`, "": `""`, "a//b c": `"a//b c"`, "\xff": `{"base64":"/w=="}`} {
			args := []string{"rate", "wait", "crm/eu", key, "--rate=1/h", "--burst=5", "--permits=2", "--try", "-wjson"}
			require.JSONEq(t, `{"name":"crm/eu","key":`+printed+`,"permits":2}`, sh.must("", args...))
			require.ErrorIs(t, limiter.AllowN(t.Context(), key, 4), rate.ErrLimited)
			require.NoError(t, limiter.AllowN(t.Context(), key, 2))
			require.Contains(t, sh.fails(cmdutil.ExitNotAcquired, args...), "rate limit reached")
			require.NoError(t, limiter.Allow(t.Context(), key), "the refused command has taken nothing")
		}
	})
}

func TestConcurrentRateWaitsAreSpacedOut(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		began := time.Now()
		var waits sync.WaitGroup
		for range 10 {
			waits.Go(func() { sh.rateWait("--rate=1 --burst=3", 0, noOutput) })
		}
		waits.Wait()
		require.InDelta(t, 7, time.Since(began).Seconds(), 0.5)
	})
}

func TestExpiredRateWaitTakesNothing(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.rateWait("--rate=1/m", 0, noOutput)
		for _, flag := range []string{"--try", "--wait=0", "--wait=-1s", "--wait=1us"} {
			require.Less(t, sh.rateWait("--rate=1/m "+flag, 124, "rate limit reached.*retry after"), 0.1)
		}
		const expired = "^latchkey: the wait timed out after 59s: .*rate limit reached.*\n$"
		require.InDelta(t, 59, sh.rateWait("--rate=1/m --wait=59s", 124, expired), 0.1)
		require.InDelta(t, 1, sh.rateWait("--rate=1/m --wait=2s", 0, noOutput), 0.5)
	})
}

// Each run is a new client, so a script that polls must not leave a lease each time.
func TestRefusedRateWaitLeavesNoLease(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.rateWait("--rate=1/d", 0, noOutput)
		before := sh.must("", "lease", "list")
		sh.rateWait("--rate=1/d --try", 124, "rate limit reached")
		require.Equal(t, before, sh.must("", "lease", "list"))
	})
}

func TestRateWaitOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		cluster := servertest.One(t)
		sh := &shell{t, cluster.Endpoints()[0]}
		sh.rateWait("--rate=6/m", 0, noOutput)
		var waits sync.WaitGroup
		waits.Go(func() { sh.rateWait("--rate=6/m", 0, "cannot take permits") })
		waits.Go(func() { sh.rateWait("--rate=6/m --wait=1h", 0, "cannot take permits") })
		waits.Go(func() {
			assert.Less(t, sh.rateWait("--rate=6/m --wait=20s", 124, "timed out.*is a member running"), 30.0)
		})
		bubble.Sleep(time.Second)
		cluster.Kill(0)
		bubble.Sleep(time.Minute)
		cluster.Restart(0)
		waits.Wait()
	})
}

func TestRateWaitSaysThatItWaitsForSpace(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.must("", "quota", "set", "rate/", "1")
		sh.rateWait("--rate=1 --try", 1, "quota set")
		sh.rateWait("--rate=1 --wait=20s", 124, "(?s)cannot take permits.*timed out after 20s.*quota set")
		var waits sync.WaitGroup
		waits.Go(func() { assert.GreaterOrEqual(t, sh.rateWait("--rate=1", 0, "cannot take permits"), 20.0) })
		bubble.Sleep(20 * time.Second)
		sh.must("", "quota", "remove", "rate/")
		waits.Wait()
	})
}

func TestDeniedRateWaitIsNoTimeout(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		for _, line := range []string{"user add root:r", "role add root", "user grant-role root root", "user add ann:p", "auth enable"} {
			sh.must("", strings.Fields(line)...)
		}
		for _, flag := range []string{"", "--try", "--wait=1m"} {
			require.Less(t, sh.rateWait("--rate=1 --user=ann:p "+flag, 1, "permission denied"), 1.0)
		}
	})
}

func TestSignalEndsTheWaitForPermits(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.rateWait("--rate=1/m", 0, noOutput)
		for _, flag := range []string{"", "--wait=1h"} {
			ctx, interrupt := context.WithCancelCause(t.Context())
			time.AfterFunc(10*time.Second, func() { interrupt(cmdutil.Interrupted{Signal: syscall.SIGTERM}) })
			var out strings.Builder
			require.Equal(t, 143, run(ctx, sh.app(nil, &out, &out), strings.Fields("rate wait crm acme --rate=1/m "+flag)))
			require.Empty(t, out.String())
		}
		require.InDelta(t, 40, sh.rateWait("--rate=1/m", 0, noOutput), 0.5)
	})
}

func TestRateWaitAcceptsExtremeRates(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		for _, flags := range []string{"--rate=1e-300", "--rate=1e300", "--rate=1/365d --burst=2000000000"} {
			sh.rateWait(flags+" --try", 0, noOutput)
			sh.must("", "del", "rate/", "--prefix")
		}
	})
}

func TestRateWaitRefusesBadInputBeforeConnecting(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := &shell{t, memnet.Addr(t)} // nothing listens there
		for flags, want := range map[string]string{
			"":                         "--rate is required",
			"--rate=":                  "--rate is required",
			"--rate=1 more":            "takes NAME and KEY, not 3 arguments",
			"--rate=1 --burst=0":       "--burst 0: at least 1",
			"--rate=1 --permits=0":     "--permits 0: at least 1",
			"--rate=1 --permits=-1":    "--permits -1 is negative",
			"--rate=1 --permits=2":     "--permits 2 is more than --burst 1",
			"--rate=1 --try --wait=1s": "--try and --wait contradict",
		} {
			sh.rateWait(flags, 2, want)
		}
		for text := range strings.FieldsSeq("0 -1 NaN Inf ten 1,5 10s 0/m 1/ /m 1/0s 1/60 -1/-1s 1/M 1/month 1/m/s 1e308/1ns") {
			sh.rateWait("--rate="+text, 2, fmt.Sprintf("--rate %q: must be a positive number", text))
		}
	})
}

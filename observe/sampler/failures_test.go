package sampler

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/clientutil/lastfailure"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
)

// lead runs a leader whose term ends at once.
func (r *rig) lead(name string, result func() error) error {
	return election.New[int](r.client, name).Run(r.ctx, 0, func(context.Context, *election.Leadership[int]) error { return result() })
}

func TestLeaderThatFailsBetweenTwoScansIsReported(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		for range 10 {
			require.ErrorIs(t, r.lead("fails", func() error { return errDown }), errDown)
		}
		leases, err := r.client.Leases(r.ctx)
		require.NoError(t, err)
		require.Len(t, leases, 2, "that of the session, and one for all failures")
		require.Panics(t, func() { _ = r.lead("panics", func() error { panic(errDown) }) })
		require.NoError(t, r.lead("stops", func() error { return election.ErrStop }))
		r.member.Elapse(time.Second)
		require.Equal(t, []string{"election fails lost", "election panics lost"}, r.vacancies())

		successor := r.elect("fails", 0)
		r.member.Elapse(time.Second)
		require.Equal(t, []string{"election panics lost"}, r.vacancies())
		require.NoError(t, successor.client.Close())
		r.member.Elapse(10 * time.Minute)
		require.Equal(t, []string{"election panics lost"}, r.vacancies(), "a shutdown does not bring a failure back")
		stored, err := r.client.Get(r.ctx, "panics"+layout.LastFailureSuffix)
		require.NoError(t, err)
		require.Empty(t, stored.KVs)
	})
}

func TestCrashLoopIsReportedAlthoughEachScanSeesAnInstance(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.register("has a healthy one")
		for round := range 12 {
			s, err := r.client.NewSession(r.ctx)
			require.NoError(t, err)
			r.register("crashes", discovery.WithSession(s))
			r.register("has a healthy one", discovery.WithSession(s))
			fails, deploys := r.register("fails"), r.register("deploys")
			r.member.Elapse(11 * time.Second)
			if found := r.vacancies(); round < 5 {
				require.Empty(t, found)
			} else if round > 8 {
				require.Equal(t, []string{"service crashes loops", "service fails loops"}, found)
			}
			require.NoError(t, r.client.Revoke(r.ctx, s.ID()))
			require.NoError(t, deploys.Close(r.ctx))
			require.NoError(t, fails.Close(r.ctx))
			lastfailure.Record(r.ctx, r.client, lastfailure.Service, "fails", errDown)
		}
		r.register("crashes")
		r.register("fails")
		r.member.Elapse(loopWindow)
		require.Empty(t, r.vacancies())
	})
}

func TestSuccessorBetweenTwoScansEndsTheReport(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		fail := func(name string) { require.ErrorIs(t, r.lead(name, func() error { return errDown }), errDown) }
		finish := func(name string) { require.NoError(t, r.lead(name, func() error { return election.ErrStop })) }
		r.member.Elapse(time.Second)
		fail("at once")
		finish("at once")
		fail("later")
		fail("fails again")
		r.member.Elapse(6 * time.Minute)
		require.Equal(t, []string{"election fails again lost", "election later lost"}, r.vacancies())

		finish("later")
		finish("fails again")
		fail("fails again")
		r.member.Elapse(2 * time.Minute)
		require.Equal(t, []string{"election fails again lost"}, r.vacancies())
	})
}

func TestShortTermOfAWaitingCandidateEndsTheReport(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		waiting, stop := context.WithCancel(r.ctx)
		defer stop()
		require.ErrorIs(t, r.lead("job", func() error {
			r.runFor(waiting, r.member.Client(), "job")
			r.member.Elapse(time.Second)
			return errDown
		}), errDown)
		stop()
		r.member.Elapse(2 * time.Minute)
		require.Empty(t, r.vacancies())
	})
}

func TestSuccessorEndsTheReportOfACompactedFailure(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		finish := func(name string) { require.NoError(t, r.lead(name, func() error { return election.ErrStop })) }
		r.member.Elapse(time.Second)
		require.ErrorIs(t, r.lead("job", func() error { return errDown }), errDown)
		finish("other")
		require.NoError(t, r.client.Compact(r.ctx, r.client.Seen()))
		r.member.Elapse(2 * time.Minute)
		require.Equal(t, []string{"election job lost"}, r.vacancies())
		r.member.Elapse(time.Second)
		finish("job")
		r.member.Elapse(time.Second)
		require.Empty(t, r.vacancies())
	})
}

// An alert fires only if its condition holds without a break.
func TestSlowCrashLoopIsReportedWithoutABreak(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for _, period := range []time.Duration{35 * time.Second, 45 * time.Second, time.Minute} {
			var f failures
			start := time.Now()
			for elapsed := time.Duration(0); elapsed < 10*period; elapsed += time.Second {
				now := start.Add(elapsed)
				if elapsed%period == 0 {
					f.add(failure{seen: now})
				}
				f.expire(now)
				require.Equal(t, elapsed >= 2*period, f.looping(nil), "every %v, after %v", period, elapsed)
			}
			f.expire(f.last.seen.Add(loopWindow))
			require.False(t, f.looping(nil))
		}
	})
}

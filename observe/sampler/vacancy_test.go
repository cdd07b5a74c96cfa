package sampler

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

var errDown = errors.New("database is down")

// vacancies returns each as "kind name unhealthy", "kind name loops" or "kind name lost".
func (r *rig) vacancies() (out []string) {
	r.sampler.Refresh()
	names, err := r.sampler.Names(r.ctx)
	require.NoError(r.t, err)
	for _, v := range names.Vacancies {
		if v.Looping {
			out = append(out, fmt.Sprint(v.Kind, " ", v.Name, " loops"))
			continue
		}
		if !v.Lost.IsZero() {
			out = append(out, fmt.Sprint(v.Kind, " ", v.Name, " lost"))
			continue
		}
		assert.Contains(r.t, v.Error, errDown.Error())
		out = append(out, fmt.Sprint(v.Kind, " ", v.Name, " ", v.Unhealthy))
	}
	return out
}

// campaign runs a candidate with a session of its own until ctx ends.
func (r *rig) campaign(ctx context.Context, name string, check handler) {
	s, err := r.client.NewSession(ctx)
	require.NoError(r.t, err)
	e := election.New[int](r.client, name, election.WithSession(s), election.WithHealth(check, 5*time.Second))
	r.tasks.Go(func() {
		_ = e.Run(ctx, 0, func(ctx context.Context, _ *election.Leadership[int]) error { <-ctx.Done(); return nil }) // ctx's error
	})
}

func (r *rig) register(service string, opts ...discovery.RegisterOption) *discovery.Registration[int] {
	registration, err := discovery.Register(r.ctx, r.client, discovery.Instance[int]{Service: service, Addr: "a:80"}, opts...)
	require.NoError(r.t, err)
	return registration
}

func TestFailingHealthChecksLeaveAVacancyAndAShutdownDoesNot(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.cured.Store(true)
		check := r.returns(errDown)
		health := discovery.WithHealth(discovery.Health{Check: check})
		early, stop := context.WithCancel(r.ctx)
		defer stop()
		r.campaign(r.ctx, "all", check)
		r.campaign(r.ctx, "all", check)
		r.campaign(r.ctx, "some", check)
		r.campaign(r.ctx, "some", succeed)
		r.campaign(early, "stops", check)
		r.register("svc/all", health)
		r.register("svc/all", health)
		r.register("svc/some", health)
		r.register("svc/some")
		stops := r.register("svc/stops", health)
		r.member.Elapse(time.Minute)
		require.Empty(t, r.vacancies())

		r.cured.Store(false)
		r.tasks.Go(func() {
			_, err := discovery.Register(early, r.client, discovery.Instance[int]{Service: "svc/starts", Addr: "a:80"}, health)
			assert.ErrorIs(t, err, errDown)
		})
		r.member.Elapse(90 * time.Second)
		require.Equal(t, []string{"election all 2", "election stops 1", "service svc/all 2", "service svc/starts 1", "service svc/stops 1"}, r.vacancies())
		services, err := discovery.Services(r.ctx, r.client, "")
		require.NoError(t, err)
		require.Equal(t, []string{"svc/some"}, services, "a marker is no instance")

		stop()
		require.NoError(t, stops.Close(r.ctx))
		r.member.Elapse(time.Second)
		require.Equal(t, []string{"election all 2", "service svc/all 2"}, r.vacancies())

		r.cured.Store(true)
		r.member.Elapse(20 * time.Second)
		require.Empty(t, r.vacancies())
		keys, err := r.client.Get(r.ctx, "", client.Prefix())
		require.NoError(t, err)
		for _, kv := range keys.KVs {
			assert.NotContains(t, kv.Key, ".unhealthy/")
		}
	})
}

func TestClosingTheClientLeavesNoVacancy(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		c := r.member.Client()
		own, err := c.NewSession(r.ctx)
		require.NoError(t, err)
		for service, opts := range map[string][]discovery.RegisterOption{
			"default session": nil,
			"own session":     {discovery.WithSession(own)},
			"checked":         {discovery.WithHealth(discovery.Health{Check: succeed})},
		} {
			_, err := discovery.Register(r.ctx, c, discovery.Instance[int]{Service: service, Addr: "a:80"}, opts...)
			require.NoError(t, err)
		}
		r.member.Elapse(time.Second)
		require.Empty(t, r.vacancies())
		require.NoError(t, c.Close())
		r.member.Elapse(time.Second)
		require.Empty(t, r.vacancies())
	})
}

func TestMissedCrons(t *testing.T) {
	now := time.Date(2026, 3, 3, 12, 0, 0, 0, time.UTC)
	entry := func(name, schedule string, since, last time.Duration) queue.CronEntry {
		return queue.CronEntry{Name: name, Schedule: schedule, Since: now.Add(-since), Last: now.Add(-last)}
	}
	const year = 365 * 24 * time.Hour
	want := []MissedCron{
		{"missed", now.Add(-5 * time.Minute)}, {"never fired", now.Add(-time.Hour)},
		{"refused and missed", now.Add(-12 * time.Hour)}, {"unknown zone", time.Time{}},
	}
	require.Equal(t, want, inUTC(missedCrons([]queue.CronEntry{
		entry("on time", "@every 1m", year, 0),
		entry("in a deploy", "@every 1m", year, 5*time.Minute),
		entry("missed", "@every 1m", year, 6*time.Minute),
		{Name: "never fired", Schedule: "@every 1h", Since: now.Add(-90 * time.Minute)},
		entry("rare", "@every 24h", year, 12*time.Hour),
		entry("new schedule", "@every 1m", time.Minute, time.Hour),
		entry("removed", "@every 1m", year, 25*time.Hour),
		entry("no stored schedule", "", year, time.Hour),
		entry("refused and on time", "0 0 1-7 * */7", year, 12*time.Hour),
		entry("refused and missed", "0 0 1-7 * */7", year, 36*time.Hour),
		entry("unknown zone", "TZ=Nowhere/Else @daily", year, time.Hour),
	}, now)))
}

func inUTC(missed []MissedCron) []MissedCron {
	for i := range missed {
		missed[i].Tick = missed[i].Tick.UTC()
	}
	return missed
}

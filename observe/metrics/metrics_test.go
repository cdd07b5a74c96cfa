package metrics

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/rate"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// scrape returns values, and the counts of histograms, by "metric label label" with the
// labels that are not empty in the order of their names.
func scrape(t *testing.T, c *Collector) map[string]int {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(c)
	families, err := registry.Gather()
	require.NoError(t, err)
	values := make(map[string]int)
	for _, family := range families {
		for _, m := range family.GetMetric() {
			series := strings.TrimPrefix(family.GetName(), prefix)
			for _, label := range m.GetLabel() {
				series = strings.TrimSpace(series + " " + label.GetValue())
			}
			values[series] = int(m.GetGauge().GetValue()+m.GetCounter().GetValue()) + int(m.GetHistogram().GetSampleCount())
		}
	}
	return values
}

// connect returns a client with the hooks of c, and a function that waits until c has
// seen the end of n more activities of a kind.
func connect(t *testing.T, c *Collector) (*client.Client, func(kind hooks.Kind, n int)) {
	ended := map[hooks.Kind]chan struct{}{hooks.Hold: make(chan struct{}, 1000), hooks.Process: make(chan struct{}, 1000)}
	signal := hooks.Set{Begin: func(ctx context.Context, a hooks.Activity) (context.Context, func(hooks.Result)) {
		if ended[a.Kind] == nil {
			return ctx, nil
		}
		return ctx, func(hooks.Result) { ended[a.Kind] <- struct{}{} }
	}}
	cl, err := client.New(client.Config{Endpoints: servertest.One(t).Endpoints(), Dialer: memnet.Dial, Hooks: hooks.Join(signal, c.Hooks())})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, cl.Close()) })
	return cl, func(kind hooks.Kind, n int) {
		for range n {
			<-ended[kind]
		}
	}
}

func TestLocksAndLeadership(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, m := t.Context(), New(Config{})
		c, await := connect(t, m)
		for i := range 3 {
			require.NoError(t, lock.New(c, fmt.Sprint("user/", i)).Do(ctx, func(context.Context, *lock.Held) error { return nil }))
		}
		await(hooks.Hold, 3)
		held, err := lock.New(c, "user/3").Acquire(ctx)
		require.NoError(t, err)
		leader, err := election.New[string](c, "scheduler").Campaign(ctx, "me")
		require.NoError(t, err)
		values := scrape(t, m)
		require.Subset(t, values, map[string]int{
			"wait_seconds ok lock": 4, "waiting lock": 0, "hold_seconds lock": 3, "held lock": 1, "losses_total deleted lock": 0,
			"held scheduler election": 1,
		})
		require.NotContains(t, fmt.Sprint(values), "user/")

		_, err = c.Delete(ctx, held.Key())
		require.NoError(t, errors.Join(err, leader.Resign(ctx)))
		await(hooks.Hold, 2)
		require.Subset(t, scrape(t, m), map[string]int{
			"held lock": 0, "losses_total deleted lock": 1, "held scheduler election": 0, "losses_total deleted scheduler election": 0,
		})
	})
}

func TestJobCountsEqualStats(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const jobs, failing = 200, 20
		ctx, m := t.Context(), New(Config{})
		c, await := connect(t, m)
		q, err := queue.Open[int](ctx, c, "mail", queue.WithMaxAttempts(2), queue.WithBackoff(func(int) time.Duration { return 0 }))
		require.NoError(t, err)
		working, stop := context.WithCancel(ctx)
		defer stop()
		var wg sync.WaitGroup
		wg.Go(func() {
			assert.NoError(t, q.Run(working, func(_ context.Context, j *queue.Job[int]) error {
				if j.Value < failing {
					return errors.New("bad job")
				}
				return nil
			}))
		})
		p, err := q.Producer()
		require.NoError(t, err)
		for i := range jobs {
			_, err := p.Send(ctx, i)
			require.NoError(t, err)
		}
		require.NoError(t, p.Close(ctx))
		await(hooks.Process, jobs+failing)
		stop()
		wg.Wait()
		stats, err := q.Stats(ctx)
		require.NoError(t, err)
		require.EqualValues(t, failing, stats.Dead)
		require.Subset(t, scrape(t, m), map[string]int{
			"sent_total mail ok queue": jobs, "send_seconds mail queue": jobs, "delay_seconds mail queue": jobs,
			"processed_total mail ok queue": jobs - failing, "processed_total mail retry queue": failing,
			"processed_total mail dead queue": failing, "process_seconds mail queue": jobs + failing, "processing mail queue": 0,
		})
	})
}

func TestReplacedJobsAreNoDrops(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, m := t.Context(), New(Config{})
		c, _ := connect(t, m)
		q, err := queue.Open[int](ctx, c, "mail")
		require.NoError(t, err)
		require.Equal(t, map[string]int{"replaced_total mail queue": 0}, scrapeOnly(t, m, "replaced_total"))
		for i := range 3 {
			_, err := q.Enqueue(ctx, i, queue.Unique("key"), queue.Replace())
			require.NoError(t, err)
		}
		require.Subset(t, scrape(t, m), map[string]int{"replaced_total mail queue": 2, "sent_total mail ok queue": 3})
		require.Empty(t, scrapeOnly(t, m, "dropped_total"))
	})
}

func TestRatesAreCountedByNameAndNeverByKey(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, m := t.Context(), New(Config{})
		c, _ := connect(t, m)
		crm := rate.New(c, "crm", rate.Every(time.Minute), 1)
		require.NoError(t, crm.Allow(ctx, "tenant"))
		require.Equal(t, map[string]int{"wait_seconds crm ok rate": 1, "wait_seconds crm busy rate": 0}, scrapeOnly(t, m, "wait_seconds"))

		require.ErrorIs(t, crm.Allow(ctx, "tenant"), rate.ErrLimited)
		require.NoError(t, crm.Wait(ctx, "tenant"))
		values := scrape(t, m)
		require.NotContains(t, fmt.Sprint(values), "tenant")
		maps.DeleteFunc(values, func(_ string, value int) bool { return value == 0 })
		require.Equal(t, map[string]int{"wait_seconds crm ok rate": 2, "wait_seconds crm busy rate": 1}, values)
	})
}

func TestAbandonedHandlersAndDrops(t *testing.T) {
	m := New(Config{})
	set := hooks.Join(hooks.Set{}, m.Hooks())
	_, end := set.Start(t.Context(), hooks.Activity{Kind: hooks.Abandoned, Recipe: hooks.Queue, Name: "mail"})
	set.Report(hooks.Drop{Recipe: hooks.Topic, Name: "orders", Group: "shipping", Reason: hooks.Trimmed, Count: 7})
	require.Subset(t, scrape(t, m), map[string]int{"abandoned_handlers mail queue": 1, "dropped_total shipping orders trimmed topic": 7})
	end(hooks.Result{Outcome: hooks.OK})
	require.Subset(t, scrape(t, m), map[string]int{"abandoned_handlers mail queue": 0})
}

func TestSessions(t *testing.T) {
	m := New(Config{})
	require.Equal(t, map[string]int{"sessions": 0, "suspect_sessions": 0}, scrape(t, m))
	_, endSession := m.Hooks().Start(t.Context(), hooks.Activity{Kind: hooks.Hold, Recipe: hooks.Session})
	_, endSuspect := m.Hooks().Start(t.Context(), hooks.Activity{Kind: hooks.Suspect, Recipe: hooks.Session})
	require.Subset(t, scrape(t, m), map[string]int{"sessions": 1, "suspect_sessions": 1})
	endSuspect(hooks.Result{Outcome: hooks.SessionExpired})
	endSession(hooks.Result{Outcome: hooks.SessionExpired})
	require.Subset(t, scrape(t, m), map[string]int{"sessions": 0, "suspect_sessions": 0, "losses_total session_expired session": 1})
}

func TestNamesAreBounded(t *testing.T) {
	m := New(Config{MaxNames: 2, Name: func(_ hooks.Recipe, name string) string { return name }})
	for _, name := range []string{"a", "b\xff", "c", "a", "d"} {
		m.Hooks().Start(t.Context(), hooks.Activity{Kind: hooks.Wait, Recipe: hooks.Lock, Name: name})
	}
	values := scrape(t, m)
	maps.DeleteFunc(values, func(series string, _ int) bool { return !strings.HasPrefix(series, "waiting") })
	require.Equal(t, map[string]int{"waiting a lock": 2, "waiting b? lock": 1, "waiting (other) lock": 2}, values)
}

// Each outcome that the manual lists has a series before it first happens.
func TestCountersStartAtZero(t *testing.T) {
	manual, err := os.ReadFile("../../docs/observability.md")
	require.NoError(t, err)
	m := New(Config{})
	for _, kind := range []hooks.Kind{hooks.Send, hooks.Process} {
		m.Hooks().Start(t.Context(), hooks.Activity{Kind: kind, Recipe: hooks.Queue, Name: "mail"})
	}
	want := map[string]int{
		"dropped_total mail expired queue": 0, "dropped_total mail dead_trimmed queue": 0, "abandoned_handlers mail queue": 0,
		"retried_errors_total unavailable mail queue": 0,
	}
	for activity, counter := range map[string]string{"send": "sent_total", "process": "processed_total"} {
		rows := regexp.MustCompile(`(?m)^\| `+activity+` \|[^|]*\|(.*)`).FindAllStringSubmatch(string(manual), -1)
		require.NotEmpty(t, rows)
		for _, row := range rows {
			for _, outcome := range regexp.MustCompile("`([a-z_]+)`").FindAllStringSubmatch(row[1], -1) {
				want[counter+" mail "+outcome[1]+" queue"] = 0
			}
		}
	}
	require.Subset(t, scrape(t, m), want)
}

func TestCountersExistBeforeTheFirstJobOrMessage(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := New(Config{})
		c, _ := fixture.Start(t).ClientWith(client.Config{Hooks: hooks.Join(hooks.Set{}, m.Hooks(), hooks.Set{Expect: func(hooks.Activity) {}})})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		q, queueErr := queue.Open[int](ctx, c, "jobs")
		topic, topicErr := pubsub.Open[int](ctx, c, "events", pubsub.Unlimited())
		require.NoError(t, errors.Join(queueErr, topicErr))
		var wg sync.WaitGroup
		wg.Go(func() { _ = q.Run(ctx, func(context.Context, *queue.Job[int]) error { return nil }) })
		wg.Go(func() { _ = topic.Group("g").Run(ctx, func(context.Context, *pubsub.Msg[int]) error { return nil }) })
		wg.Wait()
		require.Subset(t, scrape(t, m), map[string]int{
			"processed_total jobs dead queue": 0, "processed_total g events retry topic": 0,
			"sent_total jobs no_space queue": 0, "sent_total events no_space topic": 0,
		})
	})
}

func TestRulesDashboardAndManualNameExistingMetrics(t *testing.T) {
	name := regexp.MustCompile(prefix + `[a-z_]+`)
	descs := make(chan *prometheus.Desc, 100)
	New(Config{}).Describe(descs)
	close(descs)
	var known []string
	for d := range descs {
		known = append(known, name.FindString(d.String()))
	}
	histogramPart := regexp.MustCompile(`_(bucket|sum|count)$`)
	names := func(file string) (found []string) {
		text, err := os.ReadFile("../../" + file)
		require.NoError(t, err)
		for _, n := range name.FindAllString(string(text), -1) {
			found = append(found, histogramPart.ReplaceAllString(n, ""))
		}
		require.NotEmpty(t, found, file)
		return found
	}
	require.Subset(t, names("docs/observability.md"), known)
	for _, file := range []string{"docs/observability.md", "deploy/prometheus/clients.yaml", "deploy/grafana/clients.json"} {
		require.Subset(t, known, names(file), file)
	}
}

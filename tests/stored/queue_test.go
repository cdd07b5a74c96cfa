package stored_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/combined"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// call is what a handler was given. Attempt counts from 1, and includes the crashes.
type call struct {
	Value            string
	Attempt, Crashes int
	LastError        string
}

func firstCalls(values ...string) (calls []call) {
	for _, v := range values {
		calls = append(calls, call{Value: v, Attempt: 1})
	}
	return calls
}

func openQueue[T any](t *testing.T, m *member, name string) *queue.Queue[T] {
	q, err := queue.Open[T](t.Context(), m.client, name, queue.MustExist())
	require.NoError(t, err)
	return q
}

// runJobs runs one job at a time for d. It returns the calls, and the jobs by value.
func runJobs(t *testing.T, q *queue.Queue[string], d time.Duration) (calls []call, jobs map[string]startedJob) {
	jobs = make(map[string]startedJob)
	err := q.Run(within(t, d), func(_ context.Context, j *queue.Job[string]) error {
		calls = append(calls, call{j.Value, j.Attempt, j.Crashes, j.LastError})
		jobs[j.Value] = startedJob{j.RawJob, time.Now()}
		return nil
	}, queue.WithConcurrency(1))
	require.NoError(t, err)
	return calls, jobs
}

type startedJob struct {
	*queue.RawJob
	at time.Time
}

// requireJobs runs the queue for d, and requires these calls and that no job is left.
func requireJobs(t *testing.T, q *queue.Queue[string], d time.Duration, want ...call) {
	t.Helper()
	calls, _ := runJobs(t, q, d)
	require.Equal(t, want, calls)
	stats, err := q.Stats(t.Context())
	require.NoError(t, err)
	require.Zero(t, stats.Ready+stats.Delayed+stats.Running, "%+v", stats)
}

func finishMail(t *testing.T, m *member) {
	ctx, q := within(t, time.Hour), openQueue[string](t, m, "mail")
	result, err := q.Wait(ctx, note[queue.ID](t, m, "finished"))
	require.NoError(t, err)
	require.JSONEq(t, `"sent"`, string(result.Value))
	_, err = q.Enqueue(ctx, "again", queue.Unique("until done"))
	var duplicate *queue.DuplicateError
	require.ErrorAs(t, err, &duplicate)
	require.Equal(t, []queue.ID{note[queue.ID](t, m, "unique")}, duplicate.Jobs)
	_, err = q.Enqueue(ctx, "group 5", queue.Group("g"))
	require.NoError(t, err)

	calls, jobs := runJobs(t, q, 70*time.Second)
	group := firstCalls("group 2", "group 3", "group 4", "group 5")
	failed := call{Value: "failed", Attempt: 2, LastError: "mailbox busy"}
	require.ElementsMatch(t, slices.Concat(group, firstCalls("urgent", "unique", "windowed", "delayed"), []call{failed}), calls)
	require.Equal(t, group, slices.DeleteFunc(calls, func(c call) bool { return !strings.HasPrefix(c.Value, "group") }))
	require.Equal(t, 1, jobs["urgent"].Priority)
	require.Equal(t, map[string]string{"to": "ann"}, jobs["urgent"].Header)
	due := note[time.Time](t, m, "due")
	require.WithinRange(t, jobs["delayed"].at, due, due.Add(time.Second))
	require.GreaterOrEqual(t, jobs["failed"].at.Sub(jobs["failed"].Enqueued), 2*time.Minute)

	_, err = q.Enqueue(ctx, "again", queue.Unique("for an hour", queue.Window(time.Hour)))
	require.ErrorIs(t, err, queue.ErrDuplicate)
	_, err = q.Enqueue(ctx, "again", queue.Unique("until done"))
	require.NoError(t, err)
	requireJobs(t, q, time.Second, firstCalls("again")...)

	letters := take(t, 2, q.Dead().Newest(ctx, ""))
	require.Len(t, letters, 1)
	require.Equal(t, note[queue.ID](t, m, "dead"), letters[0].ID)
	require.Equal(t, "no such address", letters[0].LastError)
	redriven, err := q.Dead().Redrive(ctx, letters[0].ID)
	require.NoError(t, err)
	require.Equal(t, 1, redriven)
	requireJobs(t, q, time.Second, call{Value: "dead", Attempt: 1, LastError: "no such address"})
}

// Two workers have died with the job. The second had adopted the journal of the first.
func finishCrashedJobs(t *testing.T, m *member) {
	behind := call{Value: "behind", Attempt: 1}
	if m.version == "0.1.0" { // its journal has claims for the group's later jobs too
		behind = call{Value: "behind", Attempt: 2, Crashes: 1}
	}
	requireJobs(t, openQueue[string](t, m, "crashing"), 30*time.Second, call{Value: "running", Attempt: 3, Crashes: 2}, behind)
}

func finishPackedJobs(t *testing.T, m *member) {
	requireJobs(t, openQueue[string](t, m, "unclaimed"), time.Second, firstCalls("b1", "b2", "b3")...)

	// The worker has taken a4 out of the chunk, because a3 was slow.
	last := call{Value: "a4", Attempt: 1}
	if m.version == "0.1.0" { // it leaves chunks whole
		last = call{Value: "a4", Attempt: 2, Crashes: 1}
	}
	calls, _ := runJobs(t, openQueue[string](t, m, "packed"), 30*time.Second)
	require.ElementsMatch(t, []call{{Value: "a3", Attempt: 2, Crashes: 1}, last}, calls)
	require.Empty(t, m.keys(t, "q/packed/i/"))
}

func resumeQueue(t *testing.T, m *member) {
	q := openQueue[string](t, m, "paused")
	calls, _ := runJobs(t, q, time.Second)
	require.Empty(t, calls)
	require.NoError(t, q.Resume(t.Context()))
	requireJobs(t, q, time.Second, firstCalls("waiting")...)
}

func finishReplacedJob(t *testing.T, m *member) {
	requireJobs(t, openQueue[string](t, m, "reminders"), time.Second, firstCalls("replacement")...)
}

func finishTenants(t *testing.T, m *member) {
	q := openQueue[string](t, m, "exports")
	tenants, err := q.Tenants(t.Context())
	require.NoError(t, err)
	require.Len(t, tenants, 2)
	require.Equal(t, queue.TenantLimits{Running: 2}, tenants[0].Limits)
	require.Equal(t, queue.TenantLimits{PerSecond: 5, Burst: 3}, tenants[1].Limits)

	calls, jobs := runJobs(t, q, 2*time.Minute)
	require.Equal(t, firstCalls("ready", "delayed"), calls)
	require.Equal(t, "ann", jobs["delayed"].Tenant)
	require.NoError(t, q.ResumeTenant(t.Context(), "bob"))
	requireJobs(t, q, time.Second, firstCalls("paused")...)
}

func settleCombined(t *testing.T, m *member) {
	q := openQueue[string](t, m, "signups")
	id, _, err := fixture.RetryCombined(t.Context(), q, combined.Job{Request: combined.Request{Caller: "web", Number: 1}}, "again")
	require.NoError(t, err)
	require.Equal(t, note[queue.ID](t, m, "combined"), id)
	_, err = fixture.EnqueueCombined(t.Context(), q, combined.Request{Caller: "web", Number: 2}, "late")
	require.ErrorIs(t, err, combined.ErrOutOfTurn)
	requireJobs(t, q, time.Second, firstCalls("combined", "alone")...)
}

func continueCron(t *testing.T, m *member) {
	const period = 3 * time.Second
	q, last := openQueue[time.Time](t, m, "reports"), note[time.Time](t, m, "tick")
	entries, err := q.CronEntries(t.Context())
	require.NoError(t, err)
	require.Len(t, entries, 1)
	require.Equal(t, "often", entries[0].Name)
	require.Equal(t, last, entries[0].Last.UTC())

	missed := time.Now().UTC().Truncate(period)
	next := missed.Add(period)
	running := within(t, time.Until(next)+period+time.Second)
	err = q.Cron(running, queue.Cron[time.Time]{Name: "often", Schedule: "@every 3s", Job: time.Time.UTC})
	require.NoError(t, err)
	var ticks []time.Time
	err = q.Run(within(t, time.Second), func(_ context.Context, j *queue.Job[time.Time]) error {
		ticks = append(ticks, j.Value)
		return nil
	}, queue.WithConcurrency(1))
	require.NoError(t, err)
	require.ElementsMatch(t, []time.Time{last, missed, next, next.Add(period)}, ticks)
}

// followUp is what a batch's follow-up was given.
type followUp struct {
	Handler, ID, Data string
	Succeeded, Failed int
}

func runFollowUps(t *testing.T, set *batch.Set[string]) (ran []followUp) {
	var mu sync.Mutex
	record := func(handler string) queue.Handler[batch.Ended[string]] {
		return func(_ context.Context, j *queue.Job[batch.Ended[string]]) error {
			mu.Lock()
			defer mu.Unlock()
			ran = append(ran, followUp{handler, j.Value.ID, j.Value.Data, j.Value.Succeeded, j.Value.Failed})
			return nil
		}
	}
	err := set.Run(within(t, 20*time.Second), batch.FollowUp[string]{OnSuccess: record("success"), OnFailure: record("failure")})
	require.NoError(t, err)
	return ran
}

func finishBatches(t *testing.T, m *member) {
	set, err := batch.Open[string](t.Context(), m.client, "imports")
	require.NoError(t, err)
	failures := take(t, 2, set.Failures(t.Context(), "failed"))
	require.Len(t, failures, 1)
	require.Equal(t, []string{"rows", "bad", "bad row"}, []string{failures[0].Queue, failures[0].Key, failures[0].Error})
	require.Equal(t, []followUp{{"failure", "failed", "data of failed", 1, 1}}, runFollowUps(t, set))

	requireJobs(t, openQueue[string](t, m, "rows"), time.Second, firstCalls("r2", "r3")...)
	require.Equal(t, []followUp{{"success", "open", "data of open", 3, 0}}, runFollowUps(t, set))
}

func retryBatch(t *testing.T, m *member) {
	set, err := batch.Open[string](t.Context(), m.client, "exports", batch.AllowRetry())
	require.NoError(t, err)
	require.Equal(t, []followUp{{"failure", "retryable", "data of retryable", 1, 1}}, runFollowUps(t, set))
	redriven, err := set.Retry(within(t, time.Minute), "retryable")
	require.NoError(t, err)
	require.Equal(t, 1, redriven)
	requireJobs(t, openQueue[string](t, m, "pages"), time.Second, call{Value: "bad", Attempt: 1, LastError: "bad row"})
	require.Equal(t, []followUp{{"success", "retryable", "data of retryable", 2, 0}}, runFollowUps(t, set))
}

package queuetest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// cron runs entries until the case ends. A job's value is the name of its entry.
func (h *harness) cron(q *queue.Queue[string], entries ...queue.Cron[string]) {
	for i, e := range entries {
		entries[i].Job = func(time.Time) string { return e.Name }
	}
	ctx, stop := context.WithCancel(h.Ctx)
	ended := make(chan error, 1)
	go func() { ended <- q.Cron(ctx, entries...) }()
	h.T.Cleanup(func() {
		stop()
		require.NoError(h.T, <-ended)
	})
}

// lastTick returns the write with which another process records a tick.
func lastTick(name string, tick time.Time) client.Op {
	return client.OpPut("q/jobs/k/"+name, fmt.Appendf(nil, "%016x", tick.UnixMilli()))
}

// ticked waits until an entry has recorded n more ticks.
func (h *harness) ticked(name string, n int) {
	for _, err := range h.Client.Watch(h.Ctx, "q/jobs/k/"+name) {
		require.NoError(h.T, err)
		if n--; n == 0 {
			return
		}
	}
}

// jobsOf returns the jobs that an entry has in the queue.
func (h *harness) jobsOf(q *queue.Queue[string], name string) (jobs []queue.Info) {
	for in, err := range q.Items(h.Ctx, queue.Filter{}) {
		require.NoError(h.T, err)
		if in.Header["cron"] == name {
			jobs = append(jobs, in)
		}
	}
	return jobs
}

// A tick in the future keeps others from firing only while the process that wrote it fires on.
func testCronWrongClock(t *testing.T, h *harness) {
	q := h.open()
	hold, err := h.Client.Grant(h.Ctx, time.Hour)
	require.NoError(t, err)
	future := time.Now().AddDate(10, 0, 0)
	_, err = h.Client.Txn().Then(
		lastTick("gone", future), lastTick("alive", future), client.OpPut("q/jobs/p/cron/alive", nil, client.WithLease(hold.ID)),
	).Commit(h.Ctx)
	require.NoError(t, err)
	h.cron(q, queue.Cron[string]{Name: "alive", Schedule: "@every 1s"}, queue.Cron[string]{Name: "gone", Schedule: "@every 1s"})
	h.ticked("gone", 2)
	require.Empty(t, h.jobsOf(q, "alive"))
	require.Zero(t, h.jobsOf(q, "gone")[0].Due, "no job depends on the clock of the host that fired it")
	require.NoError(t, h.Client.Revoke(h.Ctx, hold.ID))
	h.whenever(func() bool { return len(h.jobsOf(q, "alive")) > 0 })
}

func testCronCatchUp(t *testing.T, h *harness) {
	q := h.open()
	// Its last tick was six hours ago, its next is far off.
	missed := time.Now().UTC().Add(-6 * time.Hour).Truncate(time.Minute)
	daily := fmt.Sprintf("%d %d * * *", missed.Minute(), missed.Hour())
	week := missed.AddDate(0, 0, -7)
	_, err := h.Client.Txn().Then(lastTick("default", week), lastTick("short", week), lastTick("long", week), lastTick("fired", missed)).Commit(h.Ctx)
	require.NoError(t, err)
	h.cron(q,
		queue.Cron[string]{Name: "default", Schedule: daily},
		queue.Cron[string]{Name: "short", Schedule: daily, CatchUp: time.Hour},
		queue.Cron[string]{Name: "long", Schedule: daily, CatchUp: 100 * time.Hour},
		queue.Cron[string]{Name: "fired", Schedule: daily, CatchUp: 100 * time.Hour},
		queue.Cron[string]{Name: "new", Schedule: daily, CatchUp: 100 * time.Hour},
		queue.Cron[string]{Name: "clock", Schedule: "@every 1s"},
	)
	h.whenever(func() bool { return len(h.jobsOf(q, "clock")) > 0 })
	for _, name := range []string{"short", "fired", "new"} {
		require.Empty(t, h.jobsOf(q, name), name)
	}
	for _, name := range []string{"default", "long"} {
		jobs := h.jobsOf(q, name)
		require.Len(t, jobs, 1, name)
		require.Equal(t, missed.Format(time.RFC3339), jobs[0].Header["tick"])
	}
}

func testCronSkip(t *testing.T, h *harness) {
	q := h.open()
	h.cron(q, queue.Cron[string]{Name: "slow", Schedule: "@every 1s", SkipIfUnfinished: true})
	h.ticked("slow", 3)
	require.Len(t, h.jobsOf(q, "slow"), 1)
	y := newTally(2)
	h.work(q, 1, func(_ context.Context, j *queue.Job[string]) error { y.add(j.Header["tick"]); return nil })
	ticks := y.wait(h)
	require.Less(t, ticks[0], ticks[1])
}

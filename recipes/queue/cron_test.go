package queue_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

func (p *process) cron(entries ...queue.Cron[string]) (stop func()) {
	return p.rig.background(func(ctx context.Context) error { return p.Cron(ctx, entries...) })
}

func everyTenSeconds() queue.Cron[string] {
	return queue.Cron[string]{Name: "report", Schedule: "@every 10s", Job: func(time.Time) string { return "x" }}
}

func TestCronLogsATickThatARestartHasMissed(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		runAndStop := func(catchUp time.Duration) {
			entry := everyTenSeconds()
			entry.CatchUp = catchUp
			stop := p.cron(entry)
			r.Elapse(2 * time.Second)
			stop()
			r.Elapse(10 * time.Second)
		}
		runAndStop(0)
		runAndStop(time.Minute)
		require.NotContains(t, r.logged(), "level=WARN")
		runAndStop(0)
		require.Contains(t, r.logged(), "cron entry has missed a tick")
		require.Equal(t, 1, p.stats().Ready)
	})
}

// The process that stops may have been about to fire the tick.
func TestCronFiresATickThatFallsIntoAHandover(t *testing.T) {
	for _, late := range []time.Duration{time.Millisecond, time.Second} {
		withRig(t, func(t *testing.T, r *rig) {
			p := r.open(queue.WithShards(1))
			stop := p.cron(everyTenSeconds())
			r.Elapse(time.Second)
			stop()
			entries, err := p.CronEntries(t.Context())
			require.NoError(t, err)
			r.Elapse(time.Until(entries[0].Due()) + late)
			p.cron(everyTenSeconds())
			p.cron(everyTenSeconds())
			r.Elapse(time.Second)
			require.Equal(t, 1, p.stats().Ready)
			require.NotContains(t, r.logged(), "level=WARN")
		})
	}
}

func TestCronLogsSkippedTicksAfterAnHour(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		entry := everyTenSeconds()
		entry.SkipIfUnfinished = true
		p := r.open(queue.WithShards(1))
		stop := p.cron(entry)
		r.Elapse(21 * time.Second)
		stop()
		require.NotContains(t, r.logged(), "level=WARN")

		lastTick := time.Now().Add(-time.Hour + 15*time.Second)
		_, err := p.client.Put(t.Context(), "q/q/k/report", fmt.Appendf(nil, "%016x", lastTick.UnixMilli()))
		require.NoError(t, err)
		entry.CatchUp = time.Minute
		p.cron(entry)
		r.Elapse(10 * time.Second)
		require.NotContains(t, r.logged(), "level=WARN")
		r.Elapse(10 * time.Second)
		require.Regexp(t, `cron entry has skipped a tick.* entry=report .*job=\w`, r.logged())
	})
}

func TestCronLogsEntriesWithOneName(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		p.cron(everyTenSeconds(), everyTenSeconds())
		r.Elapse(11 * time.Second)
		require.Equal(t, 1, p.stats().Ready)
		require.Contains(t, r.logged(), "cron entries have the same name")
	})
}

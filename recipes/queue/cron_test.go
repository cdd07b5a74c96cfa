package queue_test

import (
	"context"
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

func TestCronLogsASkippedTick(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		entry := everyTenSeconds()
		entry.SkipIfUnfinished = true
		r.open(queue.WithShards(1)).cron(entry)
		r.Elapse(11 * time.Second)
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

package queue_test

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func (p *process) cron(entries ...queue.Cron[string]) (stop func()) {
	return p.rig.background(func(ctx context.Context) error { return p.Cron(ctx, entries...) })
}

func everyTenSeconds() queue.Cron[string] {
	return queue.Cron[string]{Name: "report", Schedule: "@every 10s", Job: func(time.Time) string { return "x" }}
}

// storeCron writes an entry as a process leaves it that has last fired at the given time.
func (p *process) storeCron(name, schedule string, last time.Time) {
	tick := fmt.Appendf(nil, "%016x", last.UnixMilli())
	for range 2 { // the first version is when the entry was started
		_, err := p.client.Txn().Then(
			client.OpPut("q/q/k/"+name, tick), client.OpPut("q/q/p/schedule/"+name, fmt.Appendf(nil, "%s id\n%s", tick, schedule)),
		).Commit(p.rig.t.Context())
		require.NoError(p.rig.t, err)
	}
}

// ticks returns the ticks of the jobs in the queue.
func (p *process) ticks() (ticks []string) {
	for in, err := range p.Items(p.rig.t.Context(), queue.Filter{}) {
		require.NoError(p.rig.t, err)
		ticks = append(ticks, in.Header["tick"])
	}
	return ticks
}

// Guarantee of recipes/queue: Cron.
// Guarantee of docs/guarantees.md: Cron.
func TestCronFiresTheLatestMissedTick(t *testing.T) {
	const newYear, berlin = "2000-01-01T00:00:00Z", "CRON_TZ=Europe/Berlin 30 2 28 3 *"
	for name, c := range map[string]struct {
		stored, schedule string
		catchUp          time.Duration
		tick, warning    string
	}{
		"no limit":          {stored: "@daily", schedule: "@daily", tick: newYear},
		"forever":           {stored: "@daily", schedule: "@daily", catchUp: math.MaxInt64, tick: newYear},
		"within the limit":  {stored: "@daily", schedule: "@daily", catchUp: time.Minute, tick: newYear},
		"over the limit":    {stored: "@daily", schedule: "@daily", catchUp: time.Second, warning: "older than CatchUp"},
		"every second":      {stored: "@every 1s", schedule: "@every 1s", tick: "2000-01-01T00:00:30Z"},
		"clocks go forward": {stored: berlin, schedule: berlin, tick: "1999-03-28T01:00:00Z"},
		"rewritten":         {stored: "0 0 */2 * MON", schedule: "0 0 1-31/2 * MON", tick: newYear},
		"changed":           {stored: "0 0 * * MON", schedule: "0 0 1-31 * MON", warning: "former schedule"},
		"new":               {schedule: "@daily"},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(1))
				if c.stored != "" {
					p.storeCron("report", c.stored, time.Now().AddDate(-20, 0, 0))
				}
				r.Elapse(time.Until(time.Now().Truncate(time.Minute).Add(30 * time.Second)))
				entry := everyTenSeconds()
				entry.Schedule = c.schedule
				entry.CatchUp = c.catchUp
				for range 2 { // a restart repeats nothing
					stopFirst, stopSecond := p.cron(entry), p.cron(entry)
					r.Elapse(400 * time.Millisecond)
					stopFirst()
					stopSecond()
				}
				require.Equal(t, c.tick, strings.Join(p.ticks(), " "))
				require.Equal(t, c.warning != "", strings.Contains(r.logged(), "level=WARN"), r.logged())
				require.Contains(t, r.logged(), c.warning)
				entries, err := p.CronEntries(t.Context())
				require.NoError(t, err)
				require.Equal(t, c.schedule, entries[0].Schedule)
			})
		})
	}
}

func TestCatchUpLimitsATickThatAnOutageDelays(t *testing.T) {
	for catchUp, jobs := range map[time.Duration]int{0: 1, time.Minute: 1, 5 * time.Second: 0} {
		withRig(t, func(t *testing.T, r *rig) {
			p := r.open(queue.WithShards(1))
			p.cron(queue.Cron[string]{Name: "report", Schedule: "* * * * *", CatchUp: catchUp, Job: time.Time.String})
			r.Elapse(55 * time.Second)
			p.cut(20 * time.Second)
			r.Elapse(50 * time.Second)
			require.Len(t, p.ticks(), jobs, catchUp)
			r.Elapse(20 * time.Second)
			require.Len(t, p.ticks(), jobs+1, catchUp)
		})
	}
}

func TestStoredEntryWithARefusedScheduleIsListed(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p, last := r.open(), time.Date(1999, 12, 1, 0, 0, 0, 0, time.UTC)
		p.storeCron("ambiguous", "0 0 1-7 * */7", last)
		p.storeCron("unknown zone", "TZ=Nowhere/Else @daily", last)
		p.storeCron("valid", "@daily", last)
		entries, err := p.CronEntries(t.Context())
		require.NoError(t, err)
		require.Len(t, entries, 3)
		require.ErrorContains(t, entries[0].Err(), "ambiguous")
		require.Equal(t, last.AddDate(0, 0, 1), entries[0].Due())
		require.ErrorContains(t, entries[1].Err(), "Nowhere/Else")
		require.Zero(t, entries[1].Due())
		require.NoError(t, entries[2].Err())

		err = p.Cron(t.Context(), queue.Cron[string]{Name: "ambiguous", Schedule: entries[0].Schedule, Job: time.Time.String})
		require.ErrorContains(t, err, "is ambiguous")
		require.Regexp(t, "ends Cron.*is ambiguous", r.logged())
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

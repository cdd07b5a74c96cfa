package queue

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// CronEntry describes a cron entry that has been started.
type CronEntry struct {
	Name     string
	Schedule string    // empty if it was not recorded
	Since    time.Time // when it got that schedule, or was started
	Last     time.Time // tick; zero before the first
}

// Err returns why [ParseSchedule] refuses the entry's schedule in this process, or nil. The process that runs the entry may
// accept the schedule, if it has another release or knows other time zones.
func (e CronEntry) Err() error {
	if e.Schedule == "" {
		return nil
	}
	_, err := ParseSchedule(e.Schedule)
	return err
}

// Due returns the first tick that has not fired. If that is in the past, the entry has missed it. For a schedule whose days
// are ambiguous, it assumes those of robfig/cron, on which such an entry fires. It is zero if the schedule was not
// recorded, or cannot be read at all; [CronEntry.Err] then has the cause.
func (e CronEntry) Due() time.Time {
	schedule, _ := parseSchedule(e.Schedule)
	switch {
	case schedule == nil:
		return time.Time{}
	case e.Last.After(e.Since):
		return schedule.Next(e.Last)
	}
	return schedule.Next(e.Since)
}

// CronEntries returns every cron entry that has been started, sorted by name. It is a request.
func (q *core) CronEntries(ctx context.Context) (entries []CronEntry, _ error) {
	r, schedules := q.store.Snapshot(), make(map[string]CronEntry)
	for _, prefix := range []string{schema.CronScheduleKey(""), schema.CronKey("")} {
		for kv, err := range r.Values(ctx, store.Below(prefix)) {
			if err != nil {
				return nil, q.wrap("crons of", err)
			}
			name := schema.Record(kv.Key)
			e := schedules[name]
			e.Name = name
			if prefix != schema.CronKey("") {
				e.Since, _, e.Schedule = parseCronSchedule(kv.Value)
				schedules[e.Name] = e
				continue
			}
			if at := time.UnixMilli(schema.TickOf(kv.Value)); kv.Version > 1 {
				e.Last = at
			} else if e.Since.IsZero() { // it has no stored schedule
				e.Since = at
			}
			entries = append(entries, e)
		}
	}
	return entries, nil
}

// ForgetCron deletes the stored state of a cron entry that is no longer used. It is a request.
func (q *core) ForgetCron(ctx context.Context, name string) error {
	err := q.store.Write(ctx, client.OpDelete(schema.CronKey(name)), client.OpDelete(schema.CronHoldKey(name)), client.OpDelete(schema.CronScheduleKey(name)))
	return q.wrap("forget a cron entry of", err)
}

package worker

import (
	"encoding/json"
	"fmt"
	"os"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

const (
	// longAttempt is after how long an attempt's start time is stored, and the least time between such writes.
	longAttempt = 5 * time.Second
	// startsMax limits the start times of a member.
	startsMax = 1024
)

// record counts an attempt in the tally, and adds it to the job's history if it has failed. It keeps only what
// the store has room for.
func (j *job) record(began time.Time, took time.Duration, end *scheduler.End, err error) {
	m := j.member
	history := j.item.History
	if err == nil {
		m.conf.Store.Tally.Succeed(began.Add(took), time.UnixMilli(j.item.Enqueued))
	} else if outcome := j.outcome(end, err); outcome == hooks.Retry || outcome == hooks.Dead {
		m.conf.Store.Tally.Fail(began.Add(took), j.item.Job, end.Error)
		history = history.With(schema.Attempt{
			Started: began.UnixMilli(), Took: took.Milliseconds(), Worker: fmt.Sprintf("%s:%d", m.host, os.Getpid()), Error: end.Error,
		})
	}
	if end != nil && (end.Kind == scheduler.Retry || end.Kind == scheduler.Dead) {
		j.fitEnd(end, history)
	}
	if end != nil && end.Unstored || m.memory.lastRoom() != scheduler.RoomForAll {
		m.measureRoom()
	}
}

// repeat counts and reports a call or commit that is repeated without counting an attempt.
func (j *job) repeat(cause error) {
	j.item.Repeats++
	j.member.repeats.Report(j.item.Job, j.item.Repeats, cause)
	j.member.conf.Store.Tally.Fail(time.Now(), j.item.Job, cause.Error())
}

// reportStarts stores the start times of the long attempts if there is a new one. Those that have ended stay until the
// next write, because readers look only for running jobs. It is called on the loop.
func (m *member) reportStarts(now time.Time) {
	if now.Sub(m.startsWritten) < longAttempt {
		return
	}
	var long []*job
	starts, changed := make(map[string]int64), false
	for _, j := range m.jobs {
		if !j.began.IsZero() && now.Sub(j.began) >= longAttempt && len(long) < startsMax {
			long, starts[j.item.Job] = append(long, j), j.began.UnixMilli()
			changed, j.reported = changed || !j.reported, true
		}
	}
	if !changed {
		return
	}
	m.startsWritten = now
	value, _ := json.Marshal(starts) // cannot fail
	m.tasks.Go(func() {
		put := client.OpPut(schema.StartsKey(m.id), value, client.WithLease(m.session.ID()))
		if _, err := m.queue.Txn().If(client.Exists(schema.WorkerKey(m.id))).Then(put).Commit(m.ctx); err != nil {
			m.post(func() { long[0].reported = false }) // a later upkeep tries again
		}
	})
}

// reportDrainTimeout logs the jobs that a stop interrupts. They count no attempt, so nothing else shows a job that
// takes longer than the time between two deploys. It is called on the loop.
func (m *member) reportDrainTimeout() {
	if m.running > 0 && m.conf.DrainTimeout > 0 && m.jobsCtx.Err() == nil {
		m.conf.Store.Log.Warn("drain timeout has passed; interrupted jobs run again", "jobs", m.running, "timeout", m.conf.DrainTimeout)
	}
}

// reportUnfinished logs that a loop has long been asking for a job which it cannot get: it may have skipped deliveries
// without finishing them, and no timeout will free their slots. It is called on the loop.
func (m *member) reportUnfinished(now time.Time) {
	if m.wanted.Load() <= 0 || m.running < m.conf.Concurrency || m.conf.Timeout > 0 {
		return
	}
	for _, j := range m.jobs {
		if now.Sub(j.began) < attempt.StallAfter || j.item.Timeout > 0 {
			return
		}
	}
	m.conf.Store.Log.Warn("unfinished deliveries occupy every slot; call Ack or Finish on each, or set WithTimeout", "slots", m.running)
}

package worker

import (
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

const (
	// othersUnwrittenMax limits the bytes of records that the other workers are assumed to be writing.
	othersUnwrittenMax = 256 << 10
	// parkedShare is what an attempt counts, while room is short, for the key that its chunk may need.
	parkedShare = scheduler.KeyBytes / 4
	// urgentRetries is how many of a client's first retries without room get the higher limit. Otherwise a process that
	// ends after a few jobs would meet the same failing ones at each start.
	urgentRetries = 8
	// excusedTimeouts is the count of repeats up to which excuseTimeout applies.
	excusedTimeouts = 2
	// omittedError replaces a stored error when that of a later attempt has no room.
	omittedError = "see the worker's log"
)

// admit asks for room for a record of the job's failure, which counts as unwritten until the job is closed.
func (j *job) admit(r space.Record) error {
	m := j.member
	own := m.unwritten.Load()
	r.Unwritten = own + min(own*(j.workers-1), othersUnwrittenMax) // in an outage each worker has about as much
	if err := m.space.AdmitRecord(m.life.requests, r); err != nil {
		return err
	}
	j.recorded += r.Size
	m.unwritten.Add(r.Size)
	return nil
}

// releaseRecords stops counting the job's records as unwritten. It is called on the loop, while no attempt runs.
func (j *job) releaseRecords() {
	j.member.unwritten.Add(-j.recorded)
	j.recorded = 0
}

// admitLetter returns a verdict of Dead as it is if the dead letter has room, and otherwise as a failed attempt. A letter
// that only replaces the job's key always has room.
func (j *job) admitLetter(v attempt.Verdict, policy attempt.Policy) attempt.Verdict {
	letter := space.Record{Kind: space.Letter, Prefixes: []string{schema.DeadPrefix}}
	if v.Discarded {
		letter.Kind = space.Blocking
	}
	if j.packed {
		letter.Size += j.retryBytes
	}
	if j.item.Result > 0 {
		letter.Size += scheduler.KeyBytes + int64(min(len(v.Err.Error()), resultErrorMax))
	}
	if letter.Size == 0 {
		return v
	}
	if err := j.admit(letter); err != nil {
		attempt.ReportNoRoomForLetter(j.member.conf.Store.Subject(), err)
		return policy.Unburied(v, j.item.Failures)
	}
	return v
}

// fitEnd reduces what the end of a failed attempt stores to what has room. history is the job's, with that attempt.
func (j *job) fitEnd(end *scheduler.End, history schema.History) {
	details := space.Record{Kind: space.Detail, Size: int64(len(history) + len(end.StoredError()))}
	if end.Kind == scheduler.Dead {
		details.Kind = space.Letter
		details.Prefixes = []string{schema.DeadPrefix}
	}
	switch {
	case j.admit(details) == nil:
		j.item.History = history
	case j.item.LastError == "", j.item.LastError == end.Error, j.item.LastError == end.StoredError():
		end.Error = "" // keeps the stored one
	case end.Error != "":
		end.Error = omittedError
	}
	if end.Kind != scheduler.Retry || j.retryIsFree {
		return
	}
	if err := j.admitRetry(); err != nil {
		end.Unstored = true
		j.member.conf.Store.Subject().Blocked("no room to store retries; this process keeps their attempts and delays in memory", err, "error", err)
	}
}

// admitRetry asks for room for the job's retry.
func (j *job) admitRetry() error {
	retry := space.Record{Kind: space.Retry, Size: j.retryBytes, Rewritten: int64(len(j.item.Payload)), Prefixes: []string{schema.ItemPrefix}}
	if j.packed { // the key that it gets can become a dead letter without asking
		retry.Prefixes = append(retry.Prefixes, schema.DeadPrefix)
	}
	if j.item.Expires != 0 { // unstored, it would need a parked journal
		retry.Kind = space.Urgent
	}
	err := j.admit(retry)
	if err != nil && j.member.memory.refusals.Add(1) <= urgentRetries {
		return j.admit(space.Record{Kind: space.Urgent, Size: retry.Size, Rewritten: retry.Rewritten})
	}
	return err
}

// excuseTimeout counts a job's first unstored timeouts as repeats instead of attempts. This worker may be at fault, and
// the others cannot see which jobs it has tried, so they take longer to reach them.
func (j *job) excuseTimeout(end *scheduler.End) {
	if end.Unstored && j.workers > 1 && j.item.Repeats < excusedTimeouts {
		end.Free = true
		j.item.Repeats++
	}
}

// measureRoom finds out what the store has room for, for the scheduler. It is not called on the loop.
func (m *member) measureRoom() {
	room := scheduler.RoomForAll
	if err := m.space.AdmitRecord(m.life.requests, space.Record{Kind: space.Progress, Size: parkedShare, Prefixes: []string{schema.ClaimPrefix}}); err != nil {
		room = scheduler.NoRoom
		m.conf.Store.Subject().Blocked("no room to set aside jobs that fail; others may wait for them", err, "error", err)
	} else if m.space.AdmitRecord(m.life.requests, space.Record{Kind: space.Detail}) != nil {
		room = scheduler.RoomForProgress
	}
	m.memory.setRoom(room)
}

// followRoom measures again while room is short, also if no attempt ends. It is called on the loop.
func (m *member) followRoom() {
	if m.measuring || m.memory.lastRoom() == scheduler.RoomForAll {
		return
	}
	m.measuring = true
	m.life.tasks.Go(func() {
		m.measureRoom()
		m.mailbox.post(func() { m.measuring = false })
	})
}

package worker

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// spaceGuard is what spacePolicy and roomGauge need of a [space.Guard].
type spaceGuard interface {
	AdmitRecord(context.Context, space.Record) error
	HasQuota(ctx context.Context, size int) bool
}

// spacePolicyConfig is what spacePolicy needs.
type spacePolicyConfig struct {
	ctx     context.Context // of the member's requests
	guard   spaceGuard
	room    *roomGauge
	subject report.Subject
	// workers returns the number of the queue's workers. It is called on the loop.
	workers func() int
	// refusedRetries counts the retries without room, over all the client's workers of the queue.
	refusedRetries *atomic.Int64
}

// spacePolicy decides what a member leaves unstored when the store, or a prefix with a quota, is nearly full.
//
// Successes free space, so failures must not take the space that successes need. Whatever a failure adds to the store is
// called a record. spacePolicy gives each record a kind and a size, and package space admits or refuses the record by its
// table of limits. After a refusal:
//
//   - An error text, the history of attempts and the progress are left out.
//   - A result is stored without the copy of its job's page.
//   - A retry is kept only in the client's memory.
//   - A dead letter is not made, and the job is retried instead.
//
// Claims, completions and handlers' transactions cannot be left out. They use the store's reserve, and wait if the reserve
// is full too; see [completer.run] and [committer.send].
//
// The methods are called on the job's goroutine, unless their comments name the loop.
type spacePolicy struct {
	conf spacePolicyConfig

	// unwritten is the size of the records that were admitted but are not stored yet. The store's measured usage lacks
	// these bytes, so admit adds them.
	unwritten atomic.Int64
}

// jobSpace is what spacePolicy knows about a job.
type jobSpace struct {
	retryNeedsNoSpace bool  // a retry only rewrites a stored one, as in a group, and so is never refused
	retryBytes        int64 // by how much a retry grows the store, without its error and history
	workers           int64 // the number of the queue's workers when the job started
	unwritten         int64 // the job's part of spacePolicy.unwritten
}

// prepare copies what the job's goroutine will need from the scheduler. It is called on the loop.
func (p *spacePolicy) prepare(j *job) {
	j.space = jobSpace{
		retryNeedsNoSpace: j.claim.RetryIsFree(),
		retryBytes:        j.claim.RetryBytes(j.item),
		workers:           int64(p.conf.workers()),
	}
}

// fitEnd changes the end of a failed attempt so that the end stores only what has room. It is called after every attempt,
// with a nil end if nothing is to be stored. history is the job's history, including this attempt.
func (p *spacePolicy) fitEnd(j *job, end *scheduler.End, history schema.History) {
	switch {
	case end == nil:
	case end.Kind == scheduler.Dead:
		p.fitDetails(j, end, history)
	case end.Kind == scheduler.Retry:
		p.fitDetails(j, end, history)
		p.fitRetry(j, end)
	}
	if end != nil && end.Progress != nil && !p.progressHasRoom(len(end.Progress)+schema.JobOverhead) {
		end.Progress = nil
	}
	// Measure after a refusal, and then for as long as room is short, so that the scheduler notices freed space.
	retryRefused := end != nil && end.Unstored
	if retryRefused || p.conf.room.short() {
		p.conf.room.measure(p.conf.ctx)
	}
}

// progressHasRoom reports whether so many bytes of progress may be stored, and logs a refusal. Any goroutine but the loop
// may call it.
func (p *spacePolicy) progressHasRoom(bytes int) bool {
	err := p.conf.guard.AdmitRecord(p.conf.ctx, space.Record{Kind: space.Detail, Size: int64(bytes)})
	if errors.Is(err, client.ErrNoSpace) {
		p.conf.subject.Blocked("no room to store the progress of jobs", err, "error", err)
	}
	return err == nil
}

// omittedError is stored in place of an error that has no room.
const omittedError = "see the worker's log"

// fitDetails gives the job its new history, if the history and the attempt's error have room. Otherwise it leaves both out.
func (p *spacePolicy) fitDetails(j *job, end *scheduler.End, history schema.History) {
	details := space.Record{Kind: space.Detail, Size: int64(len(history) + len(end.StoredError()) + len(end.Summary))}
	if end.Kind == scheduler.Dead {
		details.Kind = space.Letter
		details.Prefixes = []string{schema.DeadPrefix}
	}
	err := p.admit(j, details)
	if err == nil {
		j.item.History = history
		return
	}
	end.Summary = ""
	// An empty end.Error leaves the previous attempt's error in the store. If this attempt's error differs, the previous
	// error would mislead, so a short placeholder replaces it.
	previous := j.item.LastError
	truncated := end.StoredError()
	sameError := previous == end.Error || previous == truncated
	if previous != "" && end.Error != "" && !sameError {
		end.Error = omittedError
	} else {
		end.Error = ""
	}
}

// fitRetry marks a retry as unstored if it has no room.
func (p *spacePolicy) fitRetry(j *job, end *scheduler.End) {
	if j.space.retryNeedsNoSpace {
		return
	}
	err := p.admitRetry(j)
	if err == nil {
		return
	}
	end.Unstored = true
	p.conf.subject.Blocked("no room to store retries; this process keeps their attempts and delays in memory", err, "error", err)
	if end.TimedOut > 0 {
		excuseTimeout(j, end)
	}
}

// excusedTimeouts limits excuseTimeout: the job must have had fewer repeats than this, of any cause.
const excusedTimeouts = 2

// excuseTimeout counts a timeout whose retry has no room as a repeat instead of a failure.
//
// The timeout may be this worker's fault. A stored retry would send the job to another worker, but the other workers cannot
// see an unstored retry. So the job could use up all its attempts here.
func excuseTimeout(j *job, end *scheduler.End) {
	if j.space.workers > 1 && j.item.Repeats < excusedTimeouts {
		end.NoFailure = true
		j.item.Repeats++
	}
}

// The first urgentRetries refused retries of a client in one queue are tried again with the higher limit of
// space.Urgent. Otherwise a process that exits after a few jobs would forget its retries, and meet the same failing
// jobs at each start.
const urgentRetries = 8

// admitRetry returns an error if the job's retry has no room.
func (p *spacePolicy) admitRetry(j *job) error {
	record := space.Record{
		Kind:      space.Retry,
		Size:      j.space.retryBytes,
		Rewritten: int64(len(j.item.Payload)),
		Prefixes:  []string{schema.ItemPrefix},
	}
	if j.packed {
		// The retry moves the job from its chunk to a key of its own. admitLetter lets such a key become a dead letter
		// without a check, so the dead letters count towards the retry's allowance.
		record.Prefixes = append(record.Prefixes, schema.DeadPrefix)
	}
	if j.item.Expires != 0 {
		// A refusal would save no space: another record would have to say that the job has started, and no longer expires.
		record.Kind = space.Urgent
	}
	err := p.admit(j, record)
	if err == nil {
		return nil
	}
	refusals := p.conf.refusedRetries.Add(1)
	if refusals > urgentRetries {
		return err
	}
	return p.admit(j, space.Record{Kind: space.Urgent, Size: record.Size, Rewritten: record.Rewritten})
}

// admitLetter logs and returns an error if the job's dead letter has no room.
func (p *spacePolicy) admitLetter(j *job, dead attempt.Verdict) error {
	letter := space.Record{Kind: space.Letter, Prefixes: []string{schema.DeadPrefix}}
	if dead.Discarded {
		letter.Kind = space.Blocking // the handler has asked not to get the job again
	}
	if j.packed {
		letter.Size += j.space.retryBytes // the job leaves its chunk and needs a key, as for a retry
	}
	if j.keepsResult() {
		letter.Size += scheduler.KeyBytes + int64(min(len(dead.Err.Error()), store.OutcomeErrorMax))
	}
	if letter.Size == 0 {
		return nil // the letter only replaces the job's key
	}
	err := p.admit(j, letter)
	if err != nil {
		attempt.ReportNoRoomForLetter(p.conf.subject, err)
	}
	return err
}

// othersUnwrittenMax limits the bytes of records that the other workers are assumed to be writing.
const othersUnwrittenMax = 256 << 10

// admit returns an error if a record has no room. An admitted record counts as unwritten until releaseRecords.
func (p *spacePolicy) admit(j *job, record space.Record) error {
	// When all jobs fail, as in the outage of a database, each other worker has about as much unwritten as this one.
	own := p.unwritten.Load()
	others := min(own*(j.space.workers-1), othersUnwrittenMax)
	record.Unwritten = own + others
	err := p.conf.guard.AdmitRecord(p.conf.ctx, record)
	if err != nil {
		return err
	}
	j.space.unwritten += record.Size
	p.unwritten.Add(record.Size)
	return nil
}

// releaseRecords stops counting the job's records as unwritten. It is called on the loop, while no attempt of the job runs.
func (p *spacePolicy) releaseRecords(j *job) {
	p.unwritten.Add(-j.space.unwritten)
	j.space.unwritten = 0
}

// resultNeedsTx reports whether a success must be stored by the handler's transaction, because the result is larger
// than the job and so grows a prefix with a quota. Such transactions may use only half of the reserve, which leaves the
// rest for claims and completions.
func (p *spacePolicy) resultNeedsTx(ctx context.Context, j *job, a *Attempt) bool {
	grows := j.keepsResult() && len(a.Result) > len(j.item.Payload)
	return grows && p.conf.guard.HasQuota(ctx, len(a.Result))
}

// admitCopy reports whether a job's result, of so many bytes, may include the copy of the job's page. Without room for
// details, it may if it is no larger than the job. Otherwise a backlog of small jobs would fill the store by succeeding.
func (p *spacePolicy) admitCopy(j *job, resultBytes int) bool {
	growth := resultBytes + schema.JobOverhead - j.item.Size()
	if growth <= 0 {
		return true
	}
	err := p.admit(j, space.Record{Kind: space.Detail, Size: int64(growth), Routine: true})
	if errors.Is(err, client.ErrNoSpace) {
		p.conf.subject.Blocked("no room to store the times and attempts of jobs with their results", err, "error", err)
	}
	return err == nil
}

// canStoreRetry estimates, without a request, whether a retry of the job has room. It is called on the loop.
func (p *spacePolicy) canStoreRetry(j *job) bool {
	return j.space.retryBytes == 0 || p.conf.room.last() != scheduler.NoRoom
}

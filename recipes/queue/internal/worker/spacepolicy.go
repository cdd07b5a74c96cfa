package worker

import (
	"context"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

const (
	// othersUnwrittenMax limits the bytes of records that the other workers are assumed to be writing.
	othersUnwrittenMax = 256 << 10
	// progressBytes is what an attempt is charged, while room is short, for the key that may have to record its chunk's
	// progress. Several attempts share that key.
	progressBytes = scheduler.KeyBytes / 4
	// urgentRetries is how many of a client's first retries without room get the higher limit of space.Urgent. Otherwise a
	// process that ends after a few jobs would meet the same failing jobs at each start.
	urgentRetries = 8
	// excusedTimeouts is the count of repeats up to which excuseTimeout applies.
	excusedTimeouts = 2
	// omittedError replaces a stored error when the error of a later attempt has no room.
	omittedError = "see the worker's log"
)

// spaceGuard is what spacePolicy needs of a [space.Guard].
type spaceGuard interface {
	AdmitRecord(context.Context, space.Record) error
	HasQuota(ctx context.Context, size int) bool
}

// spacePolicyConfig is what spacePolicy needs.
type spacePolicyConfig struct {
	ctx     context.Context // of the member's requests
	guard   spaceGuard
	memory  *memory // shared by the client's workers of the queue
	subject report.Subject
	// workers returns the number of the queue's workers. It is called on the loop.
	workers func() int
	// measuring runs the periodic measurement of the room.
	measuring *singleTask
}

// spacePolicy decides what a member leaves unstored when the store, or a prefix with a quota, is nearly full. Successes free
// space, so the records of failures must not take the space that successes need.
//
// spacePolicy chooses the kind of each record. The table in package space has the limit of each kind.
//
//	record                               kind                      without room
//	error and history of a retry         Detail                    left out
//	error and history of a dead letter   Letter                    left out
//	retry                                Retry, or Urgent          kept in the client's memory
//	dead letter that needs a new key     Letter, or Blocking       the job is retried instead
//	progress of a chunk                  Progress                  the scheduler keeps the claim
//
// A chunk is one key with several jobs, which are called packed. A packed job needs a new key when it fails.
//
// Claims, completions and handlers' transactions cannot be left out. They use the store's reserve, and wait if that is full too.
//
// The methods are called on the job's goroutine, unless their comments name the loop.
type spacePolicy struct {
	conf spacePolicyConfig

	// unwritten is the size of the records that were admitted but are not stored yet, so that no measurement includes them.
	unwritten atomic.Int64
}

// jobSpace is what spacePolicy knows about a job.
type jobSpace struct {
	retryNeedsNoSpace bool  // storing a retry takes no more space than giving the job back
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

// fitEnd reduces the end of an attempt to what has room. history is the job's history with that attempt. end is nil if the
// job has no end to store.
func (p *spacePolicy) fitEnd(j *job, end *scheduler.End, history schema.History) {
	switch {
	case end == nil:
	case end.Kind == scheduler.Dead:
		p.fitDetails(j, end, history)
	case end.Kind == scheduler.Retry:
		p.fitDetails(j, end, history)
		p.fitRetry(j, end)
	}
	// From the first refused retry until there is room again, the room is measured after every attempt.
	retryRefused := end != nil && end.Unstored
	if retryRefused || p.room() != scheduler.RoomForAll {
		p.measureRoom(p.conf.ctx)
	}
}

// fitDetails keeps the error and the history of a failed attempt if they have room.
func (p *spacePolicy) fitDetails(j *job, end *scheduler.End, history schema.History) {
	details := space.Record{Kind: space.Detail, Size: int64(len(history) + len(end.StoredError()))}
	if end.Kind == scheduler.Dead {
		details.Kind = space.Letter
		details.Prefixes = []string{schema.DeadPrefix}
	}
	err := p.admit(j, details)
	if err == nil {
		j.item.History = history
		return
	}
	// An end without an error keeps the job's stored error. That would mislead if this attempt has failed differently.
	stored := j.item.LastError
	storedIsOutdated := stored != "" && stored != end.Error && stored != end.StoredError()
	if storedIsOutdated && end.Error != "" {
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

// excuseTimeout keeps a job's first unstored timeouts from counting as failures. The cause may be in this worker. But the
// other workers cannot see unstored retries, so the job could use up its attempts here before one of them tries it.
func excuseTimeout(j *job, end *scheduler.End) {
	if j.space.workers > 1 && j.item.Repeats < excusedTimeouts {
		end.NoFailure = true
		j.item.Repeats++
	}
}

// admitRetry returns an error if the job's retry has no room.
func (p *spacePolicy) admitRetry(j *job) error {
	record := space.Record{
		Kind:      space.Retry,
		Size:      j.space.retryBytes,
		Rewritten: int64(len(j.item.Payload)),
		Prefixes:  []string{schema.ItemPrefix},
	}
	if j.packed {
		// The job's new key can later become a dead letter without another check, so the dead letters count too.
		record.Prefixes = append(record.Prefixes, schema.DeadPrefix)
	}
	if j.item.Expires != 0 {
		// A job with a TTL needs a record in any case, which says that the job has started and must no longer expire.
		record.Kind = space.Urgent
	}
	err := p.admit(j, record)
	if err == nil {
		return nil
	}
	refusals := p.conf.memory.refusals.Add(1)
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
		letter.Size += j.space.retryBytes // a new key, as for a retry
	}
	if j.keepsResult() {
		letter.Size += scheduler.KeyBytes + int64(min(len(dead.Err.Error()), resultErrorMax))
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

// canStoreRetry estimates, without a request, whether a retry of the job has room. It is called on the loop.
func (p *spacePolicy) canStoreRetry(j *job) bool {
	return j.space.retryBytes == 0 || p.room() != scheduler.NoRoom
}

package worker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
)

// The causes of the end of a handler's context. Package queue exports and documents them.
var (
	ErrClaimLost = attempt.NewLost("job claim is lost")
	ErrCancelled = errors.New("job was cancelled")
	ErrTimeout   = errors.New("job timed out")
)

// ErrReturned is the error of a handler that gives its job back. That is no failed attempt, unless it has timed out.
var ErrReturned = errors.New("job was returned to the queue")

// errExpired is the error in the result of an expired job.
var errExpired = errors.New("job did not start within its TTL")

// errHangsHere is why a worker gives a job back without a call.
var errHangsHere = errors.New("an earlier call hangs in this worker, so the job waits for another one")

// resultErrorMax limits the bytes of a dead job's error in its result.
const resultErrorMax = 4 << 10

// judge decides what an attempt's result means for the job.
func (j *job) judge(r attempt.Result) attempt.Verdict {
	conf := &j.member.conf
	r.Failures = j.item.Failures
	r.Repeats = j.item.Repeats
	policy := attempt.Policy{MaxAttempts: cmp.Or(j.item.Attempts, conf.MaxAttempts), Backoff: conf.Backoff}
	if j.interrupted(r.Err) {
		policy.MaxAttempts = 0
	}
	v := policy.Judge(r)
	if v.Kind == attempt.Dead {
		return j.admitLetter(v, policy)
	}
	return v
}

// interrupted reports whether an attempt has ended because the worker stops or has lost the claim. That is no failure.
func (j *job) interrupted(err error) bool {
	cause := context.Cause(j.ctx)
	return cause != nil && !errors.Is(cause, ErrCancelled) && !errors.Is(err, ErrTimeout)
}

// endAfter returns the job's end after a verdict.
func (j *job) endAfter(a *Attempt, v attempt.Verdict) scheduler.End {
	if v.Kind == attempt.Done {
		return scheduler.End{Kind: scheduler.Done, Result: j.encodeResult(a.Result, nil)}
	}
	returned, interrupted := errors.Is(v.Err, ErrReturned), j.interrupted(v.Err)
	if returned && !errors.Is(v.Err, ErrTimeout) {
		return scheduler.End{Kind: scheduler.Return}
	}
	// A delay that was asked for stays, unless the interruption is its reason.
	if interrupted && (!v.Requested || errors.Is(v.Err, j.ctx.Err()) || errors.Is(v.Err, context.Cause(j.ctx))) {
		return scheduler.End{Kind: scheduler.Return}
	}
	if v.Kind == attempt.Dead {
		var value json.RawMessage
		if !returned && !errors.Is(v.Err, attempt.ErrAbandoned) { // otherwise user code may still be setting it
			value = a.Result
		}
		return scheduler.End{Kind: scheduler.Dead, Error: v.Err.Error(), Result: j.encodeResult(value, v.Err)}
	}
	if v.Kind == attempt.Repeated {
		j.repeat(v.Err)
	}
	return scheduler.End{
		Kind: scheduler.Retry, Error: v.Err.Error(), At: time.Now().Add(v.Delay).UnixMilli(),
		Free: interrupted || v.Kind != attempt.Failed,
	}
}

// encodeResult returns the value of the job's result key, or nil if it has none. dead is the error of a dead letter,
// or errExpired: earlier releases take a result without Dead for a success. The format is that of queue.Result.
func (j *job) encodeResult(value json.RawMessage, dead error) []byte {
	if j.item.Result == 0 {
		return nil
	}
	result := struct {
		Value   json.RawMessage `json:"value,omitempty"`
		Dead    bool            `json:"dead,omitempty"`
		Error   string          `json:"error,omitempty"`
		Expired bool            `json:"expired,omitempty"`
		Ended   time.Time       `json:"ended"`
	}{Value: value, Ended: time.Now()}
	if dead != nil {
		text := dead.Error()
		result.Expired = j.expired
		result.Dead, result.Error = true, text[:min(len(text), resultErrorMax)]
	}
	b, _ := json.Marshal(result) // cannot fail: the value is valid JSON
	return b
}

// outcome classifies the end of an attempt for the hooks. end is nil if the attempt's transaction has ended the job.
func (j *job) outcome(end *scheduler.End, err error) hooks.Outcome {
	switch cause := context.Cause(j.ctx); {
	case end == nil && err == nil:
		return hooks.OK
	case end == nil, errors.Is(cause, ErrCancelled):
		return hooks.Canceled
	case errors.Is(cause, client.ErrClosed) && end.Kind == scheduler.Done:
		return hooks.OK
	case errors.Is(cause, client.ErrClosed):
		return hooks.Returned
	case errors.Is(cause, ErrClaimLost), attempt.IsLost(err, ErrClaimLost):
		return hooks.Lost
	case end.Kind == scheduler.Done:
		return hooks.OK
	case end.Kind == scheduler.Dead:
		return hooks.Dead
	case end.Kind == scheduler.Retry && !end.Free:
		return hooks.Retry
	}
	return hooks.Returned
}

package worker

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
)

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

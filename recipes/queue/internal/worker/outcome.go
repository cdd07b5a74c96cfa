package worker

import (
	"encoding/json"
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// outcomes makes what outlasts a job that has left the queue: its result, if its producer has asked for one, and its page,
// if the queue has a record. It has no state of its own.
type outcomes struct {
	keeper *keeper
	// admitCopy is [spacePolicy.admitCopy].
	admitCopy func(j *job, resultBytes int) bool
}

// success returns the end of a job whose attempt has succeeded. It is called on the job's goroutine.
func (o *outcomes) success(j *job, a *Attempt) scheduler.End {
	end := scheduler.End{Kind: scheduler.Done, Record: o.keeper.record(j, a)}
	if j.keepsResult() {
		end.Result = o.successResult(j, a)
	}
	return end
}

// successResult returns the value of the result key of a job that has succeeded. It has a copy of the job's page, without
// what can be large.
func (o *outcomes) successResult(j *job, a *Attempt) []byte {
	item := *j.item
	item.Payload = nil
	item.Header = nil
	page := o.keeper.describe(j, a)
	page.Item = &item
	page.Result = nil
	result := store.Outcome{Value: a.Result, Ended: time.Now(), Job: page.Encode()}
	if value := result.Encode(); o.admitCopy(j, len(value)) {
		return value
	}
	result.Job = nil
	return result.Encode()
}

// expiry returns the end of a job that did not start within its TTL. It is called on the loop.
func (o *outcomes) expiry(j *job) scheduler.End {
	record := o.keeper.recordUnrun(j.item, schema.Expired)
	return scheduler.End{Kind: scheduler.Expired, Result: j.failureResult(nil, errExpired), Record: record}
}

// cancellation returns the put that records a job which was canceled in its chunk, or nil. It is called on the loop.
func (o *outcomes) cancellation(claim scheduler.Job) *schema.Op {
	return o.keeper.recordUnrun(claim.Item(), schema.Canceled)
}

// keepsResult reports whether the job's producer has asked for a stored result. Item.Result is the result's TTL.
func (j *job) keepsResult() bool {
	return j.item.Result != 0
}

// failureResult returns the value of the result key of a job that is dead or has expired, or nil if the job keeps no result.
func (j *job) failureResult(value json.RawMessage, failure error) []byte {
	if !j.keepsResult() {
		return nil
	}
	result := store.Outcome{Value: value, Dead: true, Error: failure.Error(), Expired: j.expired, Ended: time.Now()}
	if j.expired && j.item.Tenant != "" { // no dead letter says whose job it was
		item := &schema.Item{Job: j.item.Job, Tenant: j.item.Tenant}
		result.Job = schema.Finished{Item: item, State: schema.Expired, Ended: result.Ended.UnixMilli()}.Encode()
	}
	return result.Encode()
}

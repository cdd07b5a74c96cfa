package worker

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// job is a claimed job from its start until its end is stored. Its goroutine makes the attempts.
type job struct {
	member *member
	claim  scheduler.Job // for the loop
	ctx    context.Context
	cancel context.CancelCauseFunc

	packed      bool
	retryIsFree bool  // see scheduler.Job.RetryIsFree
	retryBytes  int64 // see scheduler.Job.RetryBytes
	workers     int64 // see scheduler.Scheduler.Workers

	// The job's goroutine owns these.
	item     *schema.Item // its Failures, Repeats, LastError and History follow the attempts
	slot     *attempt.Slot
	failures int   // that countFailure could not pass to the scheduler
	txResent bool  // a request of a transaction has had no response
	recorded int64 // its part of member.unwritten; the loop owns it from finish on

	// The loop owns these.
	began    time.Time // of the last attempt
	reported bool      // the store has that time
	admitted bool      // the rates allow another call of the handler
	expired  bool
	last     *Attempt // set when the scheduler has the job's end
}

// awaitRates waits until the rates allow another call of the handler. It returns false if wanted, which is called on
// the loop, does so first.
func (j *job) awaitRates(wanted func() bool) (admitted bool) {
	requested := false
	j.member.mailbox.await(func() bool {
		if !wanted() {
			return true
		}
		if !requested {
			requested, j.admitted = true, false
			j.claim.RequestStart()
		}
		admitted = j.admitted
		return admitted
	})
	return admitted
}

// interrupted reports whether an attempt has ended because the worker stops or has lost the claim. That is no failure.
func (j *job) interrupted(err error) bool {
	cause := context.Cause(j.ctx)
	return cause != nil && !errors.Is(cause, ErrCancelled) && !errors.Is(err, ErrTimeout)
}

// resultErrorMax limits the bytes of a dead job's error in its result.
const resultErrorMax = 4 << 10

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

package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/internal/traceback"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// verdict is what becomes of a hold. A release gives work back without counting an attempt.
type verdict struct {
	event string // that of the hold's last line
	// Of a release: no caller has received the work.
	unsent bool
	// Of a failure:
	cause error
	dead  bool
	// Of a snooze, or of a failure in place of the backoff:
	delay *time.Duration
	// Of a job's completion:
	result json.RawMessage
	repeat []queue.EnqueueOption // how the next job differs from this one; nil if there is none
}

// checkFor returns an error unless the verdict suits the kind of hold.
func (v verdict) checkFor(h *hold) error {
	isParty := h.first.Arrival != nil
	switch {
	case (v.result != nil || v.repeat != nil) && h.job == nil:
		return errInvalid.errorf("only a job can have a result or be repeated")
	case v.repeat != nil && h.first.Batch != nil:
		return errInvalid.errorf("a follow-up cannot be repeated: its batch ends once")
	case v.event == eventSnoozed && h.first.item == nil:
		return errInvalid.errorf("only a job or message can be snoozed")
	case v.event == eventSealed && h.batch == nil:
		return errInvalid.errorf("only a batch can be sealed")
	case v.event == eventLeft && !isParty:
		return errInvalid.errorf("only a barrier's party can leave")
	case v.event == eventCompleted && h.batch != nil:
		return errInvalid.errorf("a batch is finished by seal, not by complete")
	case v.event == eventCompleted && isParty:
		return errInvalid.errorf("a barrier's party finishes by leave, not by complete")
	}
	return nil
}

// context limits the time for storing the verdict on a hold. A party that leaves waits for the others, without a limit. The
// verdict on a job or message outlasts the outages that its session outlasts, because the work would otherwise be repeated.
func (v verdict) context(h *hold) (context.Context, context.CancelFunc) {
	switch {
	case v.event == eventLeft:
		return context.WithCancel(context.Background())
	case h.first.item != nil:
		return context.WithTimeout(context.Background(), max(settleTimeout, h.session.TTL()))
	}
	return context.WithTimeout(context.Background(), settleTimeout)
}

// failure returns what a handler would return for the verdict of a failure.
func (v verdict) failure() error {
	switch {
	case v.dead:
		return queue.Discard(v.cause)
	case v.delay != nil:
		return queue.Retry(v.cause, *v.delay)
	}
	return v.cause
}

// verdicts has the reader of each route that ends a hold.
var verdicts = map[string]func(*request) (verdict, error){
	"complete": (*request).completion,
	"fail":     (*request).failure,
	"snooze":   (*request).snoozing,
	"release":  (*request).releasing,
	"seal":     (*request).sealing,
	"leave":    (*request).leaving,
}

func (a *Agent) complete(r *request) error { return a.finish(r, (*request).completion) }
func (a *Agent) fail(r *request) error     { return a.finish(r, (*request).failure) }
func (a *Agent) snooze(r *request) error   { return a.finish(r, (*request).snoozing) }
func (a *Agent) release(r *request) error  { return a.finish(r, (*request).releasing) }
func (a *Agent) seal(r *request) error     { return a.finish(r, (*request).sealing) }
func (a *Agent) leave(r *request) error    { return a.finish(r, (*request).leaving) }

func (*request) releasing() (verdict, error) { return verdict{event: eventReleased}, nil }
func (*request) sealing() (verdict, error)   { return verdict{event: eventSealed}, nil }
func (*request) leaving() (verdict, error)   { return verdict{event: eventLeft}, nil }

func (r *request) snoozing() (verdict, error) {
	return verdict{event: eventSnoozed, delay: new(r.duration("delay"))}, r.require("delay")
}

func (r *request) completion() (verdict, error) {
	v := verdict{event: eventCompleted}
	if r.query.Has("result") {
		result, err := decodeJSON(r.body)
		if err != nil {
			return v, fmt.Errorf("with result=body, %w", err)
		}
		v.result = result
	}
	due, err := r.due()
	if err != nil {
		return v, err
	}
	if due != nil {
		v.repeat = []queue.EnqueueOption{due}
	}
	if r.query.Has("key") {
		if due == nil {
			return v, errInvalid.errorf("parameter key names the next job, so it needs the parameter delay or at")
		}
		v.repeat = append(v.repeat, queue.Unique(r.query.Get("key")))
	}
	return v, nil
}

func (r *request) failure() (verdict, error) {
	v := verdict{event: eventFailed, cause: newFailure(r.body, r.traceback), dead: r.is("dead", "true")}
	if r.query.Has("delay") {
		v.delay = new(r.duration("delay"))
	}
	if v.dead && v.delay != nil {
		return v, errInvalid.errorf("parameters dead and delay cannot be combined: a dead letter is not retried")
	}
	return v, nil
}

// newFailure returns as much of a worker's error as is stored.
func newFailure(reason []byte, trace string) *traceback.Failure {
	message := strings.TrimSpace(strings.ToValidUTF8(string(reason), ""))
	whole := traceback.Failure{Message: cmp.Or(message, "the worker gave no reason"), Traceback: trace}
	kept := strings.ToValidUTF8(traceback.Cut(whole.Error(), traceback.FailureBytesMax), "")
	return new(traceback.ParseFailure(kept))
}

// finish passes a verdict to the request that has the receipt, and responds with the outcome (guarantee "Releases").
func (a *Agent) finish(r *request, read func(*request) (verdict, error)) error {
	v, err := read(r)
	if err != nil {
		return err
	}
	o, err := a.receipts.finish(r.Context(), r.name, v)
	switch {
	case err != nil:
		return err
	case o.event != v.event:
		return o.refusal()
	}
	return r.write(http.StatusNoContent, "", nil)
}

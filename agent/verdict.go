package agent

import (
	"cmp"
	"encoding/json"
	"net/http"
	"strings"

	"github.com/latchkey-go/latchkey/internal/charset"
	"github.com/latchkey-go/latchkey/internal/traceback"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// verdicts has the reader of each route that ends a hold.
var verdicts = map[string]func(*request) (verdict, error){
	"complete": (*request).completion,
	"fail":     (*request).failure,
	"release":  (*request).releasing,
}

func (a *Agent) complete(r *request) error { return a.finish(r, (*request).completion) }
func (a *Agent) fail(r *request) error     { return a.finish(r, (*request).failure) }
func (a *Agent) release(r *request) error  { return a.finish(r, (*request).releasing) }

func (*request) releasing() (verdict, error) { return verdict{event: eventReleased}, nil }

func (r *request) completion() (verdict, error) {
	v := verdict{event: eventCompleted}
	if r.query.Has("result") {
		result, err := charset.Decode(r.body)
		if err != nil || !json.Valid(result) {
			return v, errInvalid.errorf("with result=body, the body %.200q must be JSON in UTF-8", r.body)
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

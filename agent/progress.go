package agent

import (
	"encoding/json"
	"net/http"

	"github.com/latchkey-go/latchkey/internal/charset"
	"github.com/latchkey-go/latchkey/internal/jsondepth"
)

// progress sets the progress of a held job. It does not wait for the cluster: the job's worker stores the last value.
func (a *Agent) progress(r *request) error {
	value, err := decodeJSON(r.body)
	if err != nil {
		return err
	}
	held, err := a.receipts.findJob(r.name, "has progress")
	if err != nil {
		return err
	}
	if err := held.hold.job.SetProgress(value); err != nil {
		return err
	}
	return r.write(http.StatusNoContent, "", nil)
}

// decodeJSON returns a body that must be JSON. The recipe that stores it enforces the limits.
func decodeJSON(body []byte) (json.RawMessage, error) {
	value, err := charset.Decode(body)
	if err != nil || !json.Valid(value) {
		return nil, errInvalid.errorf("the body %.200q must be JSON in UTF-8, with at most %d levels of nesting", body, jsondepth.Max)
	}
	return value, nil
}

// setProgress is progress for a delivery of the stream. The order has no response, so a refusal is logged.
func (s *stream) setProgress(o *order) {
	s.mu.Lock()
	g := s.grants[o.N]
	s.mu.Unlock()
	if g == nil || g.hold.receipt.checkHeld() != nil {
		return
	}
	if err := setProgress(g.hold, o); err != nil {
		s.agent.logProblem("/v1/progress/"+g.name, err)
	}
}

func setProgress(h *hold, o *order) error {
	if o.invalid != nil {
		return o.invalid
	}
	if h.job == nil {
		return errInvalid.errorf("only a job has progress")
	}
	body, err := o.body()
	if err != nil {
		return err
	}
	value, err := decodeJSON(body)
	if err != nil {
		return err
	}
	return h.job.SetProgress(value)
}

// jobProgress is the response to last-progress.
type jobProgress struct {
	Progress json.RawMessage `json:"progress,omitempty"`
}

// lastProgress responds with the last progress of a held job, which may be that of an earlier attempt.
func (a *Agent) lastProgress(r *request) error {
	held, err := a.receipts.findJob(r.name, "has progress")
	if err != nil {
		return err
	}
	var last jobProgress
	if err := held.hold.job.Progress(r.Context(), &last.Progress); err != nil {
		return err
	}
	return r.write(http.StatusOK, "application/json", encode(last))
}

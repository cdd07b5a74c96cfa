package agent

import (
	"context"
	"encoding/json"
	"net/http"

	"github.com/latchkey-go/latchkey/internal/charset"
)

// progress sets the progress of a held job. It does not wait for the cluster: the job's worker stores the last value.
func (a *Agent) progress(r *request) error {
	value, err := charset.Decode(r.body)
	if err != nil || !json.Valid(value) {
		return errInvalid.errorf("the body %.200q must be JSON in UTF-8", r.body)
	}
	held, ended, err := a.receipts.find(r.name)
	switch {
	case err != nil:
		return err
	case held == nil:
		return ended.refusal()
	case held.job == nil:
		return errInvalid.errorf("receipt %q is not a job's; only a job has progress", r.name)
	case held.isDecided():
		return outcome{event: held.verdict.event}.refusal()
	case held.job.Context().Err() != nil:
		return outcome{eventLost, context.Cause(held.job.Context())}.refusal()
	}
	if err := held.job.SetProgress(json.RawMessage(value)); err != nil {
		return err
	}
	return r.write(http.StatusNoContent, "", nil)
}

package agent

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/latchkey-go/latchkey/recipes/batch"
)

// batchStatus is [batch.Status] in JSON.
type batchStatus struct {
	ID        string    `json:"id"`
	Pending   int       `json:"pending"`
	Succeeded int       `json:"succeeded"`
	Failed    int       `json:"failed"`
	Sealed    bool      `json:"sealed"`
	Canceled  bool      `json:"canceled"`
	Abandoned bool      `json:"abandoned"`
	Retryable bool      `json:"retryable"`
	Started   time.Time `json:"started"`
	Ended     time.Time `json:"ended,omitzero"`
	Error     string    `json:"error,omitempty"` // set if the batch has ended without success
}

func newBatchStatus(s batch.Status) *batchStatus {
	status := &batchStatus{
		ID: s.ID, Pending: s.Pending, Succeeded: s.Succeeded, Failed: s.Failed, Sealed: s.Sealed, Canceled: s.Canceled,
		Abandoned: s.Abandoned, Retryable: s.Retryable, Started: s.Started.UTC(), Ended: s.Ended.UTC(),
	}
	if err := s.Err(); err != nil && !s.Ended.IsZero() {
		status.Error = err.Error()
	}
	return status
}

// getBatch responds with the status of a batch, for whose end it first waits if the request says so.
func (a *Agent) getBatch(r *request) error {
	if err := r.require("id"); err != nil {
		return err
	}
	opening, cancel := context.WithTimeout(r.Context(), a.client.RequestTimeout())
	defer cancel()
	set, err := batch.OpenExisting(opening, a.client, r.name)
	if err != nil {
		return err
	}
	status, err := a.awaitBatch(r, set)
	if errors.Is(err, errWaited) {
		status, err = set.Status(r.Context(), r.query.Get("id"))
	}
	if err != nil {
		return err
	}
	return r.write(http.StatusOK, "application/json", encode(newBatchStatus(status)))
}

// awaitBatch returns the status of a batch once that has ended, or else errWaited after the request's wait.
func (a *Agent) awaitBatch(r *request, set *batchSet) (batch.Status, error) {
	if r.duration("wait") == 0 {
		return batch.Status{}, errWaited
	}
	ctx, cancel := a.waiting(r)
	defer cancel()
	status, err := set.Wait(ctx, r.query.Get("id"))
	if err != nil && !errors.Is(err, batch.ErrFailed) {
		return status, cause(ctx, err)
	}
	return status, nil
}

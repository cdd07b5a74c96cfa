package queue

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// Result is the outcome of a job that was enqueued with KeepResult.
type Result struct {
	// Value is the JSON of what the handler passed to SetResult, or nil.
	Value json.RawMessage `json:"value,omitempty"`
	Dead  bool            `json:"dead,omitempty"`
	Error string          `json:"error,omitempty"` // of a dead or expired job
	Ended time.Time       `json:"ended"`
	// Expired says that the job did not start within its [TTL].
	Expired bool `json:"expired,omitempty"`
}

// Wait waits for a job that was enqueued with KeepResult and returns its outcome, with [ErrDead] if it became a dead
// letter. It outlasts outages, and waits again for a job that was redriven. It is a wait.
//
// It returns [ErrNotFound] if the job was canceled or purged before it ended, was enqueued without KeepResult, or its
// result is no longer kept. For a job that its [TTL] has dropped it returns ErrNotFound too, with Result.Expired set.
func (q *core) Wait(ctx context.Context, id ID) (res Result, err error) {
	wait := q.store.Client.BeginWait(ctx)
	err = wait.End(retry.Loop(ctx, nil, func() (err error) {
		res, err = q.await(ctx, id)
		return err
	}))
	switch {
	case errors.Is(err, ErrNotFound):
		return Result{}, fmt.Errorf("wait for job %s: %w, and no result is kept; see KeepResult", id, err)
	case err != nil:
		return Result{}, fmt.Errorf("wait for job %s: %w", id, err)
	case res.Expired:
		res.Dead = false // it is stored as true, but there is no dead letter
		return res, fmt.Errorf("job %s: %w: %s", id, ErrNotFound, res.Error)
	case res.Dead:
		return res, fmt.Errorf("job %s: %w: %s", id, ErrDead, res.Error)
	}
	return res, nil
}

func (q *core) await(ctx context.Context, id ID) (Result, error) {
	for {
		// The result of a dead job may be from before a redrive.
		if res, err := q.result(ctx, id); err == nil && !res.Dead || err != nil && !errors.Is(err, ErrNotFound) {
			return res, err
		}
		job, err := q.admin.Get(ctx, string(id))
		if err != nil && !errors.Is(err, ErrNotFound) {
			return Result{}, err
		}
		if in := infoOf(job); err != nil || in.State == Dead {
			res, missing := q.result(ctx, id)
			if err == nil && errors.Is(missing, ErrNotFound) {
				return Result{Dead: true, Error: in.LastError, Ended: in.Died}, nil
			}
			return res, missing
		}
		if err := q.admin.AwaitMove(ctx, job); err != nil {
			return Result{}, err
		}
	}
}

// result reads what is kept of a job, or returns ErrNotFound.
func (q *core) result(ctx context.Context, id ID) (res Result, err error) {
	kv, err := q.store.Latest().Get(ctx, schema.ResultKey(string(id)))
	if err != nil {
		return res, err
	}
	if err := json.Unmarshal(kv.Value, &res); err != nil {
		return res, fmt.Errorf("decode result: %w", err)
	}
	return res, nil
}

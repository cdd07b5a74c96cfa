package admin

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// buriedMark begins the error of a dead letter that Bury has made.
const buriedMark = "buried by an operator"

// Bury makes a job a dead letter, in one transaction. The job leaves the queue as in Cancel, and the letter, the result and
// the unique key are written as by a worker.
func (a *Admin) Bury(ctx context.Context, id string) error {
	began := time.Now()
	err := a.change(ctx, id, func(ctx context.Context, q *store.Queue, j Job, journals client.Revision) error {
		switch {
		case j.State == Dead:
			return nil
		case j.Chunk > 0:
			return fmt.Errorf("%w: it is a chunk of %d jobs; name one of them", store.ErrOption, j.Chunk)
		case j.sharesClaim() && time.Since(began) < releaseWait:
			return client.ErrConflict // the chunk's other jobs may end or be given back soon
		}
		j.Job = id // a damaged item lacks it
		j.LastError = buriedError(j.LastError)
		err := a.bury(ctx, q, j, journals)
		if err == nil {
			a.reportBurial(ctx, j)
		}
		return err
	})
	if errors.Is(err, client.ErrNoSpace) {
		return fmt.Errorf("no room for the dead letter; free space, or cancel the job: %w", err)
	}
	return err
}

// sharesClaim reports whether a worker holds the job in a chunk of which other jobs have not ended either.
func (j Job) sharesClaim() bool {
	return j.chunk != nil && j.State == Running && j.chunk.Chunk-j.ended().Len() > 1
}

// buriedError returns the error of the dead letter. A job that was redriven still has that of its previous letter.
func buriedError(last string) string {
	switch {
	case last == "":
		return buriedMark
	case strings.HasPrefix(last, buriedMark):
		return last
	}
	return buriedMark + "; last error: " + last
}

// bury is one attempt of Bury. The error is client.ErrConflict if the job has moved or ended since it was read.
func (a *Admin) bury(ctx context.Context, q *store.Queue, j Job, journals client.Revision) error {
	round := 0
	return a.withCancelLease(ctx, func(lease client.LeaseID) error {
		burial, err := a.burialOps(ctx, j, round)
		round++
		if err != nil {
			return err
		}
		t := takeOut(j, journals, lease)
		t.Then = append(t.Then, burial...)
		return q.Try(ctx, t)
	})
}

// takeOut returns the transaction that removes a job in any state, and notifies its worker.
//
// Cancel asks a live worker to drop a job from its chunk, and repeats itself if the job has moved meanwhile. That is not
// atomic, so takeOut replaces a claimed chunk by its other jobs.
func takeOut(j Job, journals client.Revision, lease client.LeaseID) schema.Txn {
	switch {
	case j.chunk == nil:
		signal := cancelSignal(j.Job, lease)
		return schema.Txn{If: []schema.Compare{schema.CreateIs(j.Key, j.Create)}, Then: []schema.Op{schema.Delete(j.Key), signal}}
	case !j.isHeld():
		return leaveChunk([]Job{j}, journals)
	}
	t := splitChunk(j, lease)
	if j.chunk.Chunk-j.ended().Len() == 1 {
		// The end of a chunk's last job deletes the chunk, so a busy worker's journal need not be compared.
		t.If = []schema.Compare{schema.CreateIs(j.Key, j.Create)}
	}
	return t
}

// burialOps returns what a burial writes besides the job's removal. round counts the earlier tries that found no lease.
func (a *Admin) burialOps(ctx context.Context, j Job, round int) ([]schema.Op, error) {
	now := time.Now()
	ops := append(schema.Count(schema.MovedPrefix, 1), schema.PutLetter(j.Item, now.UnixMilli())...)
	if j.Unique != "" {
		ops = append(ops, schema.FreeUnique(j.Item))
	}
	if j.Result == 0 {
		return ops, nil
	}
	lease, err := a.store.Leases.ForRound(ctx, time.Duration(j.Result)*time.Second, round)
	if err != nil {
		return nil, err
	}
	outcome := store.Outcome{Dead: true, Error: j.LastError, Ended: now}
	return append(ops, schema.Op{Kind: schema.OpPut, Key: schema.ResultKey(j.Job), Value: outcome.Encode(), Lease: int64(lease)}), nil
}

// reportBurial reports a dead letter to the hooks, as a worker does for a job that it buries without an attempt.
func (a *Admin) reportBurial(ctx context.Context, j Job) {
	subject := a.store.Subject()
	if !report.On(subject.Client) {
		return
	}
	message := hooks.Message{ID: j.Job, Header: j.Header, Sent: time.UnixMilli(j.Enqueued), Attempt: j.Failures + j.Crashes + 1}
	activity := hooks.Activity{Kind: hooks.Process, Name: subject.Name, Messages: []hooks.Message{message}}
	_, span := subject.Recipe.Begin(ctx, subject.Client, activity)
	span.EndAs(hooks.Dead, errors.New(j.LastError))
}

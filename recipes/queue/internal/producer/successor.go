package producer

import (
	"context"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// NoteLeaving records that the commit of a new transaction deletes a job. Jobs that it stages in the same queue may have that
// job's room and unique key (invariant 8).
func NoteLeaving(tx *client.Tx, queue *store.Store, job *schema.Item) {
	s := stagedIn(tx, queue)
	s.leaving = job.Job
	if job.Unique != "" && !job.AtStart {
		s.ownKey = schema.UniqueKey(job.Unique)
	}
	s.vacancy = true
}

// StageEnd stages the operations that end the job of NoteLeaving. A transaction cannot write a key twice, so a unique key
// that a staged job takes is not deleted. That is decided at the commit, since BeforeCommit hooks may stage jobs.
//
// The operations are end.Then as it is when a request is built. refresh is called before each round of the commit but the
// first, and may change them; see [client.LateWrite].
func StageEnd(tx *client.Tx, queue *store.Store, end *schema.Txn, refresh func(round int) error) {
	s := stagedIn(tx, queue)
	taken := func(op schema.Op) bool { return s.holders[op.Key] != "" }
	tx.In(queue.Client).StageLate(len(end.Then), func(_ context.Context, round int) ([]client.Compare, []client.Op, error) {
		if round > 0 {
			if err := refresh(round); err != nil {
				return nil, nil, err
			}
		}
		return nil, store.Ops(slices.DeleteFunc(slices.Clone(end.Then), taken)), nil
	})
}

// frees reports whether the commit frees a stored unique key. One with a lease is a window, which outlives its job.
func (s *staged) frees(key client.KV) bool {
	return s.leaving != "" && string(key.Value) == s.leaving && key.Lease == 0
}

// wasReplaced reports whether the job that leaves was canceled, and another job has its unique key. Its successor is then
// no duplicate: the commit will be refused, and an error would count as a failure until the worker has seen the signal.
func (e *Enqueuer) wasReplaced(ctx context.Context, s *staged, key client.KV) bool {
	if key.Key == "" || key.Key != s.ownKey {
		return false
	}
	_, err := e.store.Latest().Get(ctx, schema.CancelKey(s.leaving))
	return err == nil
}

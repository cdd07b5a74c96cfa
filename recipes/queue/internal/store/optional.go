package store

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// doOrOmit is Do, and executes t again without its optional puts if the store refuses it.
func (q *Queue) doOrOmit(ctx context.Context, t schema.Txn) (*schema.Response, error) {
	res, refusal := q.Do(ctx, t)
	refused := errclass.IsRefusal(refusal) && !errors.Is(refusal, client.ErrUncertain)
	if !refused || !t.DropOptional() {
		return res, refusal
	}
	res, err := q.Do(ctx, t)
	if !errclass.IsRefusal(err) { // otherwise the optional puts were not the cause
		q.store.ReportOmitted(refusal)
	}
	return res, err
}

// WriteOrOmit is [Queue.Write] for operations with optional puts, which it leaves out if the store refuses them.
func (q *Queue) WriteOrOmit(ctx context.Context, ops []schema.Op) (*schema.Response, error) {
	res, err := q.doOrOmit(ctx, schema.Txn{If: []schema.Compare{schema.CreateIs(schema.ConfigKey, q.Created)}, Then: ops})
	if err == nil && !res.Succeeded {
		return nil, ErrNoQueue
	}
	return res, err
}

// ReportOmitted logs that a write was refused with err, and is made without its optional puts; see schema.Op.Optional.
func (s *Store) ReportOmitted(err error) {
	s.Subject().Warn("the store has refused a job's record or progress; continuing without it", err)
}

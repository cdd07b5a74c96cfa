package worker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/producer"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// Attempt is one attempt of a job, as its handler sees it. The zero value has no worker, and a transaction in memory.
type Attempt struct {
	// Item is the job. Its Failures and LastError may be read only in Config.NewHandler.
	Item *schema.Item
	// Number is the attempt's position among those that its worker has started.
	Number int64
	// Result is the JSON that the handler wants to be kept.
	Result json.RawMessage
	// Delivered is set by the handler of a pulling worker when the caller has the job. If the job ends without that, the
	// caller is still waiting, and another one is started.
	Delivered atomic.Bool

	worker  *Worker
	handler Handler
	packed  bool // the job shares its key
	began   time.Time
	ctx     context.Context // of the current call
	tx      *client.Tx
	lent    *client.Tx // tx, as the handler gets it

	leaseReplaced bool // a commit has not found a lease, and was repeated with another one for the result

	ended  chan struct{} // of a pulled job; see Wait
	err    error
	cancel func() // of its context, if that is still to be called
}

// Queue returns the name of the job's queue.
func (a *Attempt) Queue() string {
	if a.worker == nil {
		return ""
	}
	return a.worker.conf.Store.Name
}

// Tx returns the transaction that commits with the job's completion.
func (a *Attempt) Tx() *client.Tx {
	switch {
	case a.tx != nil:
		return a.lent
	case a.worker == nil:
		a.tx = client.NewMemoryTx()
	default:
		job := space.Job{Key: a.worker.conf.Store.Client.Prefix() + a.Item.Key, Size: a.Item.Size(), Packed: a.packed}
		a.tx = a.worker.conf.Client.Begin(space.Replacing(a.ctx, job))
		producer.Replace(a.tx, a.worker.conf.Store, a.Item.Job)
	}
	a.lent = a.tx.Lend()
	return a.lent
}

// resultBytes returns the size of the handler's result, if that is kept.
func (a *Attempt) resultBytes() int {
	if a.Item.Result == 0 {
		return 0
	}
	return len(a.Result)
}

// metConflict reports whether the error of a handler that has returned is a conflict of its transaction, found before
// the commit.
func (a *Attempt) metConflict(err error) bool {
	return errors.Is(err, client.ErrConflict) && a.tx != nil && errors.Is(a.tx.CheckReads(), client.ErrConflict)
}

// Wait waits until the end of a pulled job is stored. It returns why that has failed, or ctx's error.
func (a *Attempt) Wait(ctx context.Context) error {
	select {
	case <-a.ended:
		return a.err
	case <-ctx.Done():
	}
	if a.resolved() { // ctx may be the job's own
		return a.err
	}
	return fmt.Errorf("%w: %w", client.ErrUncertain, retry.Why(ctx))
}

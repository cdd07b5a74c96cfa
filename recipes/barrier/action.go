package barrier

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
)

// Action runs on one party of a cyclic barrier, after the last arrival and before any party continues. See
// [WithAction].
type Action func(ctx context.Context, t *Trip) error

// Trip is the generation that an action completes.
type Trip struct {
	Arrival
	store *store
	rev   client.Revision
}

// errReplaced is why the transaction of an action was refused.
var errReplaced = errors.New("another member has taken over the action")

// Guard returns a transaction condition that is true until this run of the action ends or is superseded. Use it on the
// barrier's cluster, in any namespace.
func (t *Trip) Guard() client.Compare {
	return client.ModRevision(t.store.keys.record).Equal(t.rev).In(t.store.client).AsHold()
}

// Txn starts a transaction that commits only while this is the current run of the action. Otherwise Commit returns
// [ErrLost].
func (t *Trip) Txn() *client.GuardedTxn {
	return t.store.client.Guarded(&LostError{Name: t.store.name, Reason: errReplaced}, t.Guard())
}

package rate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/leasepool"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

const (
	// turnTTL is for the lease pool, whose leases last a second longer.
	turnTTL = 2 * time.Second
	// turnRoundTrips is how many round trips pass at most from the grant of a turn's lease to the holder's swap.
	turnRoundTrips = 3
	// roundTripMax is the round trip from which a turn could expire before its use.
	roundTripMax = (turnTTL + time.Second) / turnRoundTrips
	// seniority is by how much a ticket must be older than the holder's to take the turn away, which wastes a round trip.
	seniority = 100 * time.Millisecond
)

// turn sends a client's swaps of one key. The client with the shortest round trip wins every race between swaps, so a client
// that keeps losing requests the turn: if its next swap is lost too, the same transaction stores its ticket in the turn key.
// The other clients wait while that key exists. One goroutine at a time uses a turn.
//
// Invariants:
//
//  1. A turn only adds conditions to swaps. So the bound holds if a turn expires, or if a client ignores turns.
//  2. A turn lasts for one swap, and its ticket ends with it. So a client that cannot win, because others ignore turns, does
//     not stop those that respect them.
//  3. A ticket can take the turn from a much younger one. So no number of clients can keep the turn from another.
type turn struct {
	client *client.Client
	key    string

	contention contention
	denied     bool   // the client's role covers the bucket's key alone
	ticket     ticket // zero until a swap is lost
	held       bool
	// cleanedUp lets Client.Close continue. It is set while the turn key may have the ticket.
	cleanedUp func()
}

// ticket is a client's place among those that have lost swaps.
type ticket struct {
	at int64  // of the record that the first lost swap has found, so that no client's own clock counts
	id uint32 // random
}

func newTicket(at int64) ticket { return ticket{at: at, id: rand.Uint32()} }

// value returns the value of the turn key. Values sort by the age of their tickets.
func (t ticket) value() []byte {
	return fmt.Appendf(nil, `%s0,"turn":"%019d-%08x"}`, layout.BucketStart, t.at, t.id)
}

// swapRequest is a compare-and-swap. If it fails, the first result is that of get.
type swapRequest struct {
	unchanged client.Compare
	put, get  client.Op
}

func newTurn(c *client.Client, bucketKey string) *turn {
	return &turn{client: c, key: bucketKey + layout.RateTurnSuffix}
}

// isBlank reports whether the client's next call needs nothing that earlier calls have found out.
func (t *turn) isBlank() bool {
	return !t.denied && t.contention.sinceWin == 0 && t.contention.series == series{}
}

// failed records a swap that was lost or blocked. at is the time of the record that the swap has found.
func (t *turn) failed(result swapResult, at int64) {
	if t.ticket == (ticket{}) {
		t.ticket = newTicket(at)
	}
	t.contention.failed(result, time.Now())
}

// won records a successful swap.
func (t *turn) won() {
	t.contention.sinceWin = 0
	t.end()
}

// expectLosses is for a client that has needed the turn to write a record with the time at. See [contention.expectLosses].
func (t *turn) expectLosses(at int64, refill time.Duration) {
	if t.contention.expectLosses(refill, time.Now()) {
		t.ticket = newTicket(at)
	}
}

// commit sends a swap. Unless the swap succeeds, the client may hold the turn afterwards, and must then swap again at once or
// call release.
func (t *turn) commit(ctx context.Context, s swapRequest, callers deadlines) (*client.TxnResult, error) {
	now := time.Now()
	if t.held {
		return t.use(ctx, s)
	}
	if t.denied || t.contention.mustOvertake(callers.urgent, now) {
		return t.ignore(ctx, s)
	}
	if !t.contention.wantsTurn(callers.longest, now) {
		return t.respect(ctx, s)
	}
	res, err := t.request(ctx, s)
	if errors.Is(err, client.ErrNoSpace) || errors.Is(err, client.ErrLeaseNotFound) || errors.Is(err, client.ErrPermissionDenied) {
		// The error may concern the turn key alone.
		t.end()
		return t.respect(ctx, s)
	}
	return res, err
}

// ignore swaps even if another client has the turn.
func (t *turn) ignore(ctx context.Context, s swapRequest) (*client.TxnResult, error) {
	return t.send(ctx, []client.Compare{s.unchanged}, []client.Op{s.put}, s.get)
}

// respect swaps unless another client has the turn.
func (t *turn) respect(ctx context.Context, s swapRequest) (*client.TxnResult, error) {
	res, err := t.send(ctx, []client.Compare{s.unchanged, client.Missing(t.key)}, []client.Op{s.put}, s.get)
	if errors.Is(err, client.ErrPermissionDenied) {
		res, err = t.ignore(ctx, s)
		t.denied = err == nil
	}
	return res, err
}

// request is respect, but a lost swap takes the turn if that is free or has a much younger ticket.
func (t *turn) request(ctx context.Context, s swapRequest) (*client.TxnResult, error) {
	lease, err := leasepool.New(t.client).Get(ctx, turnTTL)
	if err != nil {
		return nil, err
	}
	muchYounger := ticket{at: t.ticket.at + seniority.Microseconds()}
	taken := client.Value(t.key).Less(muchYounger.value())
	take := client.OpTxn([]client.Compare{taken}, nil, []client.Op{client.OpPut(t.key, t.ticket.value(), client.WithLease(lease))})
	t.cleanedUp = delayClose(t.client)
	res, err := t.send(ctx, []client.Compare{s.unchanged, client.Missing(t.key)}, []client.Op{s.put}, s.get, take, client.OpGet(t.key))
	if err != nil {
		return nil, err
	}
	t.held = bytes.Equal(holderAfter(res), t.ticket.value())
	if !t.held {
		t.notHeld()
	}
	return res, nil
}

// use swaps with the turn, and deletes the turn key even if the swap is lost.
func (t *turn) use(ctx context.Context, s swapRequest) (*client.TxnResult, error) {
	conditions := []client.Compare{s.unchanged, t.isOwn()}
	res, err := t.send(ctx, conditions, []client.Op{s.put, client.OpDelete(t.key)}, s.get, t.deleteOwn(), client.OpGet(t.key))
	if err != nil {
		return nil, err
	}
	t.notHeld()
	if holderAfter(res) == nil { // otherwise an older ticket has taken the turn away
		t.end()
	}
	return res, nil
}

// holderAfter returns the value of the turn key after a transaction of request or use, or nil.
func holderAfter(res *client.TxnResult) []byte {
	if res.Succeeded {
		return nil
	}
	found := res.Results[len(res.Results)-1].Get.KVs
	if len(found) == 0 {
		return nil
	}
	return found[0].Value
}

// end is for a client that needs no further swap for now. It gives up the ticket. If the turn key may have the ticket, end
// deletes that key in the background.
func (t *turn) end() {
	if t.cleanedUp != nil {
		commitInBackground(t.client, t.deleteOwn(), t.cleanedUp)
	}
	t.cleanedUp = nil
	t.held = false
	t.ticket = ticket{}
	t.contention.series = series{}
}

// release is end if the client may hold the turn. Otherwise the losses still count for the client's next call.
func (t *turn) release() {
	t.contention.interrupt()
	if t.cleanedUp != nil {
		t.end()
	}
}

// notHeld records that the turn key does not have the ticket.
func (t *turn) notHeld() {
	t.cleanedUp()
	t.cleanedUp = nil
	t.held = false
}

// delayClose makes Client.Close wait until done is called, so that a program that exits releases its turn. That ends after
// roundTripMax, because in an outage Close would wait in vain, and then warn of lost work.
func delayClose(c *client.Client) (done func()) {
	cleanedUp := sync.OnceFunc(c.Cleanup())
	limit := time.AfterFunc(roundTripMax, cleanedUp)
	return func() {
		limit.Stop()
		cleanedUp()
	}
}

func commitInBackground(c *client.Client, release client.Op, done func()) {
	err := c.Go(func(life context.Context) {
		defer done()
		ctx, cancel := context.WithTimeout(life, roundTripMax)
		defer cancel()
		_, _ = c.Txn().Then(release).Commit(ctx) // after an error, the turn key expires
	})
	if err != nil {
		done()
	}
}

func (t *turn) isOwn() client.Compare { return client.Value(t.key).Equal(t.ticket.value()) }

func (t *turn) deleteOwn() client.Op {
	return client.OpTxn([]client.Compare{t.isOwn()}, []client.Op{client.OpDelete(t.key)}, nil)
}

// send commits a transaction, and sends it again after a lost response.
func (t *turn) send(ctx context.Context, conditions []client.Compare, then []client.Op, otherwise ...client.Op) (*client.TxnResult, error) {
	var res *client.TxnResult
	err := retry.Do(ctx, func() (err error) {
		sent := time.Now()
		res, err = t.client.Txn().If(conditions...).Then(then...).Else(otherwise...).Commit(ctx)
		if err == nil {
			t.contention.roundTrip = time.Since(sent)
		}
		return err
	})
	return res, err
}

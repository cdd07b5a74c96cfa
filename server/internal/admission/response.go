package admission

import (
	"context"
	"errors"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// writeResponseBytes is the memory up to which the response to a write is granted even if it does not fit.
const writeResponseBytes = 128 << 10

// Read calls read in the caller's turn to build the response to a read of view. If that fails with state.ErrAllowance, Read
// waits for the memory of the whole response and calls it again. The call of ctx keeps the memory.
func (b *Budget) Read(ctx context.Context, view *state.View, request proto.Message, read func(state.Allowance) error) error {
	c := b.paying(ctx)
	r := c.reserve()
	defer c.finish(r)
	return r.build(c, func() error {
		turn, err := c.awaitTurn(request, false, func() *state.View { return view })
		defer turn.Release()
		if err != nil {
			return err
		}
		return read(r)
	})
}

// ReserveResponse waits for the memory of a response of a known size. The call of ctx keeps it.
func (b *Budget) ReserveResponse(ctx context.Context, bytes int64) error {
	c := b.paying(ctx)
	r := c.reserve()
	defer c.finish(r)
	return r.charge(c, bytes)
}

// reservation is the memory of a response that is being built, and its state.Allowance. It grows without waiting. When it
// cannot, it counts the rest of the response, and await then gets all at once: no response holds memory while it waits for
// more.
type reservation struct {
	account       *account
	kind          fairshare.Kind
	weight, limit int64

	mu      sync.Mutex // protects the fields below: the applier may charge a write whose caller has left
	used    int64      // what was charged, weighted
	held    fairshare.Hold
	state   state.Charged
	noRetry bool // the response cannot be built again, so its size is of no use
}

// reserve begins the reservation of the call's response.
func (c *call) reserve() *reservation {
	return c.current().reserve(c.kind, c.weight, c.held.Amount())
}

// reserve begins a reservation for a call that holds some memory already.
func (a *account) reserve(k fairshare.Kind, weight, held int64) *reservation {
	return &reservation{account: a, kind: k, weight: weight, limit: a.holdMax(k) - held, held: a.Hold(k)}
}

// Charge implements state.Allowance.
func (r *reservation) Charge(bytes int64) state.Charged {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.used += bytes * r.weight
	switch {
	case r.state != state.Granted, r.used <= max(r.held.Amount(), smallBytes): // the call is charged for a small one
	case r.noRetry && r.used <= writeResponseBytes:
		r.held.Resize(r.used)
	case !r.held.Grow(r.used - r.held.Amount()):
		r.state = state.Counting
	}
	if r.state == state.Counting && r.noRetry || r.used > r.limit {
		r.state = state.Refused
	}
	return r.state
}

// charged returns the memory that the response would take, as far as it was built.
func (r *reservation) charged() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.used
}

// close grants nothing more. It returns what was charged, and the memory.
func (r *reservation) close() (used int64, held fairshare.Hold) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.state = state.Refused
	return r.used, r.held.Split(r.held.Amount())
}

// await waits until the call has the memory for all that was charged, and lets the response be built from the start.
func (r *reservation) await(c *call) error {
	want, held := r.close()
	if want > r.limit {
		held.Release()
		tooLarge := status.Errorf(codes.ResourceExhausted, "latchkey: response larger than max %d bytes: %s", r.limit/r.weight, pagesAdvice)
		return r.account.Refuse(r.kind, want, tooLarge)
	}
	if want > smallBytes {
		// The request's memory is part of the whole. Of its copies, only the decoded one exists yet.
		request := c.held.Amount()
		resident := request - min(request, (requestWeight-1)*c.requestBytes)
		held.Absorb(&c.held)
		if err := c.acquire(&held, request+want, resident, errResponsesFull); err != nil {
			return err
		}
		c.held = held.Split(request)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.used = 0
	r.held = held
	r.state = state.Granted
	return nil
}

// build runs f, which charges r, again if the call has to wait for memory.
func (r *reservation) build(c *call, f func() error) error {
	err := f()
	for errors.Is(err, state.ErrAllowance) {
		err = r.await(c)
		if err == nil {
			err = f()
		}
	}
	return err
}

// charge is build for a response whose size is known.
func (r *reservation) charge(c *call, bytes int64) error {
	return r.build(c, func() error {
		if r.Charge(bytes) != state.Granted {
			return state.ErrAllowance
		}
		return nil
	})
}

// finish moves the memory to the call, which keeps it until the response is sent.
func (c *call) finish(r *reservation) {
	_, held := r.close()
	if c.detached {
		held.Release()
	}
	c.held.Absorb(&held)
}

package rpc

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-go/latchkey/server/internal/admit"
)

// renewalBytesMax is the memory up to which a request that renews leases needs no room: some hundred renewals.
const renewalBytesMax = StreamWindowBytes

// Body is the memory of one request of the JSON gateway, from when it is read until it is answered. One goroutine at a time
// uses it.
type Body struct {
	call   call
	cancel context.CancelCauseFunc // of its calls' context

	lasting, renews bool // see MakeLasting and MakeRenewing
}

type bodyKey struct{}

// NewBody returns an empty Body, which the user of token pays for, and the context for its calls. That ends with ctx, or
// with a refusal as its cause if the response is not read and its memory is needed.
func (b *Budget) NewBody(ctx context.Context, token string) (context.Context, *Body) {
	ctx, cancel := context.WithCancelCause(ctx)
	body := &Body{cancel: cancel}
	md := metadata.MD{}
	if token != "" {
		md.Set(rpctypes.TokenFieldNameGRPC, token)
	}
	body.call.begin(metadata.NewIncomingContext(ctx, md), b, jsonWeight)
	return context.WithValue(ctx, bodyKey{}, body), body
}

// admitFromBody charges a unary call of the gateway. Its Body has paid for the request already, and for its parts.
func (c *call) admitFromBody(encodedBytes int64) error {
	body, ok := c.Value(bodyKey{}).(*Body)
	if !ok {
		return c.admitRequest(encodedBytes, 0)
	}
	c.requestBytes = encodedBytes
	c.held.Absorb(&body.call.held)
	return nil
}

// Resize sets the memory that the request takes for its text and for its decoded parts, or returns the refusal.
func (b *Body) Resize(textBytes, parts int64) error {
	c, structs := &b.call, parts*MessageStructBytes
	a, cost := c.account.Load(), textBytes+structs
	if c.budget.opened.Load() != nil {
		var err error
		if a, err = c.accountFor(cost, structs); err != nil {
			return err
		}
	}
	if b.lasting && b.keep(a, cost) {
		return nil
	}
	held := a.Hold(admit.Calls)
	held.Absorb(&c.held)
	c.held = held
	// The part that was read is there once so far, and the client may fill a window.
	resident := min(cost, max(held.Amount()/requestWeight, StreamWindowBytes))
	return c.acquire(&c.held, a.clamp(admit.Calls, cost), resident, errCallsFull)
}

// keep charges the request as part of its stream, and reports whether there was room for that.
func (b *Body) keep(a *account, cost int64) bool {
	kept := a.Hold(admit.Streams)
	if b.renews && !a.guest && cost <= renewalBytesMax {
		kept.Resize(cost)
	} else if !kept.Grow(cost) {
		return false
	}
	b.call.held.Release()
	b.call.held = kept
	return true
}

// MakeLasting charges the request, and what is added to it, as part of the stream that it opens, or returns the refusal.
func (b *Body) MakeLasting() error {
	b.lasting = true
	return b.call.makeLasting()
}

// MakeRenewing says that the request renews leases, so that neither it nor its stream is refused to a user. It is called
// before Resize, and only for a few requests of a connection.
func (b *Body) MakeRenewing() {
	b.lasting = true
	b.renews = true
}

// abort ends the request of a stream that is not read. Any goroutine may call it, and again.
func (b *Body) abort(k admit.Kind, unwritten int64) {
	if b.call.Err() == nil {
		b.cancel(b.call.account.Load().Refuse(k, unwritten, errUnread))
	}
}

package admission

import (
	"context"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

// renewalBytesMax is the memory up to which a request that renews leases is never refused: some hundred renewals.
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

// BeginGatewayCall begins a unary call of the JSON gateway. The call takes over the memory of the Body of ctx, which has
// paid for the request already.
func (b *Budget) BeginGatewayCall(ctx context.Context, method string, requestBytes int64) (*Call, error) {
	c, err := b.beginCall(ctx, method, jsonWeight)
	if err != nil {
		return nil, err
	}
	if body, ok := ctx.Value(bodyKey{}).(*Body); ok {
		c.requestBytes = requestBytes
		c.held.Absorb(&body.call.held)
		return c, nil
	}
	if err := c.admitRequest(requestBytes, 0); err != nil {
		return nil, err
	}
	return c, nil
}

// ServeGatewayStream is [Budget.ServeStream] for a stream of the JSON gateway.
func (b *Budget) ServeGatewayStream(ss grpc.ServerStream, info *grpc.StreamServerInfo, handler func(grpc.ServerStream) error) error {
	return b.serveStream(ss, info, jsonWeight, handler)
}

// Resize sets the memory that the request takes for its text and for its decoded parts, or returns the refusal.
func (b *Body) Resize(textBytes, parts int64) error {
	c := &b.call
	a := c.account.Load()
	structs := parts * messageStructBytes
	cost := textBytes + structs
	if c.budget.member() != nil {
		var err error
		a, err = c.accountFor(cost, structs)
		if err != nil {
			return err
		}
	}
	if b.lasting && b.keep(a, cost) {
		return nil
	}
	held := a.Hold(fairshare.Calls)
	held.Absorb(&c.held)
	c.held = held
	// The part that was read is there once so far, and the client may fill a window.
	resident := min(cost, max(held.Amount()/requestWeight, StreamWindowBytes))
	return c.acquire(&c.held, a.clamp(fairshare.Calls, cost), resident, errCallsFull)
}

// keep charges the request as part of its stream, and reports whether it fits.
func (b *Body) keep(a *account, cost int64) bool {
	kept := a.Hold(fairshare.Streams)
	if b.renews && !a.anonymous && cost <= renewalBytesMax {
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
	return b.call.moveToStreams()
}

// MakeRenewing says that the request renews leases, so that neither it nor its stream is refused to a user. It is called
// before Resize, and only for a few requests of a connection.
func (b *Body) MakeRenewing() {
	b.lasting = true
	b.renews = true
}

// abort ends the request of a stream that is not read. Any goroutine may call it, and again.
func (b *Body) abort(k fairshare.Kind, unwritten int64) {
	if b.call.Err() == nil {
		b.cancel(b.call.account.Load().Refuse(k, unwritten, errUnread))
	}
}

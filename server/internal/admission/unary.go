package admission

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

// Call is a unary call, and the context for its handler. One goroutine at a time uses it. It ends with Respond or Release.
type Call struct{ call }

// BeginCall begins a call of the gRPC server, or returns the refusal of its connection.
func (b *Budget) BeginCall(ctx context.Context, method string) (*Call, error) {
	return b.beginCall(ctx, method, grpcWeight)
}

func (b *Budget) beginCall(ctx context.Context, method string, weight int64) (*Call, error) {
	c := new(Call)
	c.begin(ctx, b, weight)
	if err := c.chargeConnection(c.account.Load(), method); err != nil {
		return nil, err
	}
	return c, nil
}

// Subcall begins a call that the handler of ctx makes on its caller's behalf.
func (b *Budget) Subcall(ctx context.Context, requestBytes int64) *Call {
	c := &Call{call{Context: ctx, budget: b, requestBytes: requestBytes}}
	parent := callOf(ctx)
	if parent == nil {
		c.begin(ctx, b, grpcWeight)
		return c
	}
	a := parent.current()
	c.account.Store(a)
	c.held = a.Hold(fairshare.Calls)
	c.conn = parent.conn
	c.weight = parent.weight
	c.waitMax = streamWaitMax
	return c
}

// Receive waits for the memory of the request, and reads it into m with decode, which is gRPC's.
func (c *Call) Receive(m any, decode func(any) error) error { return c.receiveOne(m, &c.call, decode) }

// Release ends a call whose response does not go to gRPC.
func (c *Call) Release() { c.held.Release() }

// Respond returns what a unary handler returns to gRPC. The call's memory goes with the response.
func (c *Call) Respond(response any, err error) (any, error) {
	m, ok := response.(proto.Message)
	if !ok || err != nil {
		c.held.Release()
		return response, err
	}
	sendUncompressed(c.Context)
	size := proto.Size(m)
	c.held.Resize(callBytes + c.conn.extraBytes + c.weight*int64(size))
	cost := messageCost{held: c.held.Split(c.held.Amount()), response: true}
	c.out = outgoing{Message: m, size: size, receipt: c.conn.track(cost)}
	return &c.out, nil
}

package rpc

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/admit"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

const (
	// callBytes is what a call takes beside its request and response: a goroutine, and gRPC's stream.
	callBytes = 16 << 10
	// requestWeight is how many copies a request has at once: decoded, as a command, in an entry, and for the WAL or a peer.
	requestWeight = 4
	// nameRepeats is how often the transaction of a lock or an election has its name.
	nameRepeats = 4
	// A response takes this many times its size until it is sent: it is built, encoded and copied.
	grpcWeight = 2
	jsonWeight = 5
	// guestRequestBytes limits the memory of one request without a login.
	guestRequestBytes = 1 << 20
	// structBytesMin is the least limit on a request's structs. A transaction of the default size stays below it unless its
	// operations are nearly empty.
	structBytesMin = 32 << 20
)

// call is one call as the Budget sees it, and its context. One goroutine at a time uses its holds.
type call struct {
	context.Context
	budget  *Budget
	link    *link
	account atomic.Pointer[account] // a guest's is replaced once its login is known
	who     auth.Identity           // the zero value unless the guard may rely on it
	weight  int64                   // of its responses
	kind    admit.Kind              // of memory that they take
	// patience, unless zero, limits each of its waits for the pool.
	patience time.Duration
	// detached says that no response takes over the hold, because an interceptor has hidden the call from its handler.
	detached bool

	room         admit.Hold // for a request that is being received
	held         admit.Hold // for its request and its response
	unfinished   bool       // it counts in link.receiving
	requestBytes int64
	in           incoming
	out          outgoing
}

type callKey struct{}

// Value implements context.Context.
func (c *call) Value(key any) any {
	switch key.(type) {
	case callKey:
		return c
	case callerKey:
		if c.who.User != "" {
			return c.who
		}
	}
	return c.Context.Value(key)
}

// callOf returns the call of a handler's context; nil if an extension's interceptor has replaced the context.
func callOf(ctx context.Context) *call {
	c, _ := ctx.Value(callKey{}).(*call)
	return c
}

// begin sets up c, which holds nothing yet.
func (c *call) begin(ctx context.Context, b *Budget, weight int64) *call {
	c.Context, c.budget, c.link, c.weight = ctx, b, b.linkOf(ctx), weight
	a, who := b.accountOf(c.link, c.identify)
	if !b.cfg.Intercepted {
		c.who = who
	}
	c.account.Store(a)
	c.held = a.Hold(admit.Calls)
	return c
}

func (c *call) identify(g *Guard, a *state.Auth) (auth.Identity, error) {
	return g.identifyMetadata(c.Context, a)
}

// subcall returns a call that the handler of ctx makes on its caller's behalf. The handler releases its hold.
func (b *Budget) subcall(ctx context.Context) *call {
	parent := callOf(ctx)
	if parent == nil {
		return new(call).begin(ctx, b, grpcWeight)
	}
	a := parent.current()
	c := &call{Context: ctx, budget: b, link: parent.link, weight: parent.weight, patience: streamPatience, held: a.Hold(admit.Calls)}
	c.account.Store(a)
	return c
}

// paying returns the call that pays for what the handler of ctx does.
func (b *Budget) paying(ctx context.Context) *call {
	if c := callOf(ctx); c != nil {
		return c
	}
	c := b.subcall(ctx)
	c.detached = true
	return c
}

// current returns the caller's account. A guest is identified again: this member may have learnt of its login meanwhile.
func (c *call) current() *account {
	a := c.account.Load()
	if a.guest {
		if now, _ := c.budget.accountOf(c.link, c.identify); !now.guest {
			c.account.Store(now)
			_ = c.claimSlot(now) // the call is admitted already
			return now
		}
	}
	return a
}

// receiveOne receives the only request of a call into m with recv. Until the request is complete its size is unknown, so
// the call takes room for the largest.
func (c *call) receiveOne(m any, by admitter, recv func(any) error) error {
	a, l := c.account.Load(), c.link
	e := c.budget.entrance(l, a)
	if err := e.enter(c); err != nil {
		return err
	}
	defer e.leave()
	c.room = a.Hold(admit.Calls)
	if err := c.acquire(&c.room, int64(c.budget.cfg.MessageBytes), l.unreadCallBytes(), errCallsFull); err != nil {
		return err
	}
	l.lastReceiver.Store(a)
	l.receiving.Add(1)
	c.unfinished = true
	err := c.receive(m, by, recv)
	c.finishReceiving()
	c.room.Release()
	return err
}

// finishReceiving notes that the client has sent all of the request of receiveOne, or never will. It may be called again.
func (c *call) finishReceiving() {
	if c.unfinished {
		c.unfinished = false
		c.link.receiving.Add(-1)
		c.link.received.Add(1)
	}
}

// noteArrival notes that a message is complete. A compressed one took fewer bytes of the connection, so it does not count.
func (c *call) noteArrival(encodedBytes int64) {
	c.finishReceiving()
	s, ok := grpc.ServerTransportStreamFromContext(c.Context).(interface{ RecvCompress() string })
	if ok && (s.RecvCompress() == "" || s.RecvCompress() == encoding.Identity) {
		c.link.decoded.Add(encodedBytes)
	}
}

// receive receives a message into m with recv, if by lets it be decoded.
func (c *call) receive(m any, by admitter, recv func(any) error) error {
	message, ok := m.(proto.Message)
	if !ok {
		return recv(m)
	}
	c.in = incoming{Message: message, admit: by}
	err := recv(&c.in)
	c.in.Message = nil
	if err != nil {
		return err
	}
	return c.in.err
}

// admitRequest implements admitter for a unary call.
func (c *call) admitRequest(encodedBytes, structBytes int64) (err error) {
	c.noteArrival(encodedBytes)
	cost := callBytes + c.link.extraBytes + requestWeight*encodedBytes + structBytes
	if _, named := c.in.Message.(interface{ GetName() []byte }); named {
		cost += nameRepeats * requestWeight * encodedBytes
	}
	a, err := c.accountFor(cost, structBytes)
	if err != nil {
		return err
	}
	c.requestBytes = encodedBytes
	c.held, err = c.payRequest(a, cost, encodedBytes, errCallsFull)
	return err
}

// payRequest exchanges the room that a request was received in, if any, for its cost.
func (c *call) payRequest(a *account, cost, encodedBytes int64, refusal error) (admit.Hold, error) {
	h := a.Hold(admit.Calls)
	h.Absorb(&c.room)
	resident := waitingCallBytes + c.link.extraBytes + 2*encodedBytes // as it was received, and in one piece
	err := c.acquire(&h, a.clamp(admit.Calls, cost), resident, refusal)
	return h, err
}

// accountFor returns the account that pays for a request, or why none ever will.
func (c *call) accountFor(cost, structBytes int64) (*account, error) {
	a := c.account.Load()
	if a.guest && cost > guestRequestBytes {
		r := c.budget.opened.Load()
		if !r.cfg.Member.Joined() {
			return nil, errNotJoined
		} else if err := r.cfg.Guard.backend.Confirm(c); err != nil {
			return nil, wireError(err)
		}
		if a = c.current(); a.guest {
			return nil, a.Refuse(admit.Calls, cost, loginError(c.identify(r.cfg.Guard, r.cfg.Guard.backend.Auth())))
		}
	}
	return a, c.budget.checkStructs(a, structBytes)
}

// checkStructs refuses a request that has too many parts for any state of the budget.
func (b *Budget) checkStructs(a *account, structBytes int64) error {
	if limit := max(b.cfg.Bytes/8, structBytesMin); structBytes > limit {
		return a.Refuse(admit.Calls, structBytes, status.Errorf(codes.InvalidArgument,
			"etcdserver: request is too large: its parts take %d bytes when decoded, and the limit is %d", structBytes, limit))
	}
	return nil
}

// respond returns what a unary handler returns to gRPC. The call's memory goes with the response.
func (c *call) respond(response any, err error) (any, error) {
	m, ok := response.(proto.Message)
	if !ok || err != nil {
		c.held.Release()
		return response, err
	}
	sendUncompressed(c.Context)
	size := proto.Size(m)
	c.held.Resize(callBytes + c.link.extraBytes + c.weight*int64(size))
	cost := messageCost{held: c.held.Split(c.held.Amount()), response: true}
	c.out = outgoing{Message: m, size: size, receipt: c.link.track(cost)}
	return &c.out, nil
}

// sendUncompressed keeps gRPC from compressing the responses to a compressed request. It would not tell when it has written
// them.
func sendUncompressed(ctx context.Context) {
	if s, ok := grpc.ServerTransportStreamFromContext(ctx).(interface{ SendCompress() string }); ok && s.SendCompress() == "" {
		return // naming no compressor would add a header to every response
	}
	_ = grpc.SetSendCompressor(ctx, encoding.Identity) // it fails for a call without a gRPC stream
}

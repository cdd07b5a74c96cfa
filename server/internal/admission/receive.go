package admission

import (
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

// receiveOne receives the only request of a call into m with recv. Until the request is complete its size is unknown, so
// the call takes memory for the largest.
func (c *call) receiveOne(m any, by admitter, recv func(any) error) error {
	a := c.account.Load()
	cc := c.conn
	queue := c.budget.queueOf(cc, a)
	if err := queue.enter(c); err != nil {
		return err
	}
	defer queue.leave()
	c.receiveBuffer = a.Hold(fairshare.Calls)
	if err := c.acquire(&c.receiveBuffer, int64(c.budget.cfg.MessageBytes), cc.unreadCallBytes(), errCallsFull); err != nil {
		return err
	}
	cc.lastReceiver.Store(a)
	cc.receiving.Add(1)
	c.unfinished = true
	err := c.receive(m, by, recv)
	c.finishReceiving()
	c.receiveBuffer.Release()
	return err
}

// finishReceiving notes that the client has sent all of the request of receiveOne, or never will. It may be called again.
func (c *call) finishReceiving() {
	if c.unfinished {
		c.unfinished = false
		c.conn.receiving.Add(-1)
		c.conn.received.Add(1)
	}
}

// noteArrival notes that a message is complete. A compressed one took fewer bytes of the connection, so it does not count.
func (c *call) noteArrival(encodedBytes int64) {
	c.finishReceiving()
	s, ok := grpc.ServerTransportStreamFromContext(c.Context).(compressorNames)
	if ok && (s.RecvCompress() == "" || s.RecvCompress() == encoding.Identity) {
		c.conn.decoded.Add(encodedBytes)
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
	c.held.Release() // gRPC decodes a surplus request too, before it fails the call
	_, named := c.in.Message.(interface{ GetName() []byte })
	cost := requestCost(encodedBytes, structBytes, named) + c.conn.extraBytes
	a, err := c.accountFor(cost, structBytes)
	if err != nil {
		return err
	}
	c.requestBytes = encodedBytes
	c.held, err = c.payRequest(a, cost, encodedBytes, errCallsFull)
	return err
}

// payRequest exchanges the buffer that a request was received in, if any, for its cost.
func (c *call) payRequest(a *account, cost, encodedBytes int64, refusal error) (fairshare.Hold, error) {
	h := a.Hold(fairshare.Calls)
	h.Absorb(&c.receiveBuffer)
	resident := waitingCallBytes + c.conn.extraBytes + 2*encodedBytes // as it was received, and in one piece
	err := c.acquire(&h, a.clamp(fairshare.Calls, cost), resident, refusal)
	return h, err
}

// accountFor returns the account that pays for a request, or why none ever will.
func (c *call) accountFor(cost, structBytes int64) (*account, error) {
	a := c.account.Load()
	if a.anonymous && cost > anonymousRequestBytes {
		m := c.budget.member()
		if err := m.CatchUp(c); err != nil { // the caller may have logged in through another member
			return nil, m.WireError(err)
		}
		a = c.current()
		if a.anonymous {
			return nil, a.Refuse(fairshare.Calls, cost, c.budget.loginError(c.Context, ""))
		}
	}
	return a, c.budget.checkStructs(a, structBytes)
}

// checkStructs refuses a request that has too many parts for any state of the budget.
func (b *Budget) checkStructs(a *account, structBytes int64) error {
	if limit := max(b.cfg.Bytes/8, structBytesMin); structBytes > limit {
		return a.Refuse(fairshare.Calls, structBytes, status.Errorf(codes.InvalidArgument,
			"etcdserver: request is too large: its parts take %d bytes when decoded, and the limit is %d", structBytes, limit))
	}
	return nil
}

package admission

import (
	"context"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/peer"

	"github.com/latchkey-go/latchkey/server/internal/listener"
)

// transport is a client's connection; package listener makes it the local address of a call's peer.
type transport interface {
	Context() context.Context // done when the connection is closed
	BytesSent() uint64
	BytesReceived() uint64
	Abort()
}

// clientConn is what a Budget knows of one connection.
type clientConn struct {
	transport  transport     // nil for calls within the process
	slot       listener.Slot // nil if no limit applies to the connection
	extraBytes int64         // what a stream takes on this connection beyond gRPC's own memory

	// A pipe's requests have tokens of their own. The pipe itself is paid for by the first user on its connection.
	firstUser     atomic.Pointer[account]
	anonymousPipe atomic.Pointer[Stream] // opened before that

	queues       sync.Map                // *account to *receiveQueue
	receiving    atomic.Int64            // requests that are being received
	lastReceiver atomic.Pointer[account] // of the newest of them
	received     atomic.Uint64           // requests so far
	decoded      atomic.Int64            // bytes of the messages so far
	waiting      atomic.Int64            // calls that wait for memory
	renewing     atomic.Int64            // open keep-alive streams

	mu     sync.Mutex // protects the fields below
	unsent *unsent    // the newest
	closed bool

	// Owned by the sweep.
	sendProgress    sendProgress
	receiveProgress receiveProgress
}

func newClientConn(t transport) *clientConn {
	cc := &clientConn{transport: t}
	if relayed, ok := t.(interface{ StreamBytes() int64 }); ok {
		cc.extraBytes = relayed.StreamBytes()
	}
	return cc
}

// connOf returns the connection of a call.
func (b *Budget) connOf(ctx context.Context) *clientConn {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return b.inProcess
	}
	t, ok := p.LocalAddr.(transport)
	if !ok {
		return b.inProcess
	}
	key := t.Context()
	if known, ok := b.conns.Load(key); ok {
		return known.(*clientConn)
	}
	cc := newClientConn(t)
	cc.slot = listener.SlotOf(ctx)
	known, loaded := b.conns.LoadOrStore(key, cc)
	if !loaded {
		context.AfterFunc(key, func() {
			b.conns.Delete(key)
			cc.close()
		})
	}
	return known.(*clientConn)
}

// sawUser notes that a user has made a call on the connection.
func (cc *clientConn) sawUser(a *account) {
	if cc.firstUser.Load() == nil && cc.firstUser.CompareAndSwap(nil, a) {
		s := cc.anonymousPipe.Swap(nil)
		if s != nil {
			s.moveTo(a)
		}
	}
}

// undecoded returns how many more bytes the connection has received than calls have decoded. Headers and canceled calls add
// to it, so only its changes mean something.
func (cc *clientConn) undecoded() int64 {
	if cc.transport == nil {
		return 0
	}
	return int64(cc.transport.BytesReceived()) - cc.decoded.Load()
}

// copies returns how many windows a client can fill for a call that is not read: gRPC's, and that of a relay.
func (cc *clientConn) copies() int64 {
	if cc.extraBytes > 0 {
		return 2
	}
	return 1
}

// unreadCallBytes returns the most that a call takes before its request is read.
func (cc *clientConn) unreadCallBytes() int64 {
	return waitingCallBytes + cc.extraBytes + cc.copies()*StreamWindowBytes
}

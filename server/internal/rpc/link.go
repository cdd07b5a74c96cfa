package rpc

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/server/internal/listener"
)

// connection is a client's connection; package listener makes it the local address of a call's peer.
type connection interface {
	Context() context.Context // done when the connection is closed
	BytesSent() uint64
	BytesReceived() uint64
	Abort()
}

// link is what a Budget knows of one connection.
type link struct {
	conn       connection    // nil for calls within the process
	slot       listener.Slot // nil if no limit applies to conn
	extraBytes int64         // what a stream takes on this connection beyond gRPC's own memory

	// A pipe's requests have tokens of their own. The pipe itself is paid for by the first user on its connection.
	firstUser atomic.Pointer[account]
	guestPipe atomic.Pointer[stream] // opened before that

	entrances    sync.Map                // *account to *entrance
	receiving    atomic.Int64            // requests that are being received
	lastReceiver atomic.Pointer[account] // of the newest of them
	received     atomic.Uint64           // requests so far
	decoded      atomic.Int64            // bytes of the messages so far
	parked       atomic.Int64            // calls that wait for memory
	renewing     atomic.Int64            // open keep-alive streams

	mu     sync.Mutex // protects the fields below
	unsent *unsent    // the newest
	closed bool

	progress progress // owned by the sweep
}

func newLink(conn connection) *link {
	l := &link{conn: conn}
	if relayed, ok := conn.(interface{ StreamBytes() int64 }); ok {
		l.extraBytes = relayed.StreamBytes()
	}
	return l
}

// sawUser notes that a user has made a call on the connection.
func (l *link) sawUser(a *account) {
	if l.firstUser.Load() == nil && l.firstUser.CompareAndSwap(nil, a) {
		if s := l.guestPipe.Swap(nil); s != nil {
			s.moveTo(a)
		}
	}
}

// undecoded returns how many more bytes the connection has received than calls have decoded. Headers and canceled calls add
// to it, so only its changes mean something.
func (l *link) undecoded() int64 {
	if l.conn == nil {
		return 0
	}
	return int64(l.conn.BytesReceived()) - l.decoded.Load()
}

// copies returns how many windows a client can fill for a call that is not read: gRPC's, and that of a relay.
func (l *link) copies() int64 {
	if l.extraBytes > 0 {
		return 2
	}
	return 1
}

// unreadCallBytes returns the most that a call takes before its request is read.
func (l *link) unreadCallBytes() int64 {
	return waitingCallBytes + l.extraBytes + l.copies()*StreamWindowBytes
}

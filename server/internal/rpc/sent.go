package rpc

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"
)

// A connection that takes less than unreadBytes in unreadTimeout while a response holds memory is closed.
const (
	unreadTimeout = 30 * time.Second
	unreadBytes   = 64 << 10
)

// releases are the functions that return a response's memory to the budget once it has been sent.
type releases struct {
	mu   sync.Mutex
	list []func()
}

type releasesKey struct{}

// whenSent returns a function that has its argument called when the response of the call that ctx belongs to has been
// written, or never will be. A call within the process is over when ctx is.
func whenSent(ctx context.Context) func(release func()) {
	return func(release func()) {
		if r, ok := ctx.Value(releasesKey{}).(*releases); ok {
			r.add(release)
		} else {
			context.AfterFunc(ctx, release)
		}
	}
}

func (r *releases) add(release func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.list = append(r.list, release)
}

// take empties r, and returns one idempotent function for all that it had; nil if there was none.
func (r *releases) take() func() {
	r.mu.Lock()
	defer r.mu.Unlock()
	list := r.list
	if r.list = nil; len(list) == 0 {
		return nil
	}
	return sync.OnceFunc(func() {
		for _, release := range list {
			release()
		}
	})
}

// connection is a client's connection; package listener makes it the local address of a call's peer.
type connection interface {
	Context() context.Context // done when the connection is closed
	BytesSent() uint64
	Abort()
}

// trackedMessage is an encoded message that tells when gRPC has written it.
type trackedMessage struct {
	bytes []byte
	sent  func()
}

// track encodes m so that release is called when gRPC no longer holds it. gRPC does not free the buffers of a connection
// that breaks, so the connection is watched too.
func track(ctx context.Context, m proto.Message, release func()) (*trackedMessage, error) {
	b, err := proto.Marshal(m)
	if err != nil {
		release()
		return nil, err
	}
	p, _ := peer.FromContext(ctx)
	conn, ok := p.LocalAddr.(connection)
	if !ok || mem.IsBelowBufferPoolingThreshold(cap(b)) {
		release()
		return &trackedMessage{bytes: b}, nil
	}
	unsent, cancel := context.WithCancel(conn.Context())
	context.AfterFunc(unsent, release)
	go abortIfUnread(unsent, conn)
	return &trackedMessage{bytes: b, sent: func() { release(); cancel() }}, nil
}

// abortIfUnread closes a connection that makes no progress, until ctx ends.
func abortIfUnread(ctx context.Context, conn connection) {
	ticker := time.NewTicker(unreadTimeout)
	defer ticker.Stop()
	for {
		before := conn.BytesSent()
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			if conn.BytesSent()-before < unreadBytes {
				conn.Abort()
			}
		}
	}
}

func (m *trackedMessage) encoded() mem.BufferSlice {
	if m.sent == nil {
		return mem.BufferSlice{mem.SliceBuffer(m.bytes)}
	}
	return mem.BufferSlice{mem.NewBuffer(&m.bytes, m)}
}

// Get and Put make the message the mem.BufferPool of its own buffer, which gRPC returns when it has written it.
func (m *trackedMessage) Get(length int) *[]byte { return new(make([]byte, length)) }
func (m *trackedMessage) Put(*[]byte)            { m.sent() }

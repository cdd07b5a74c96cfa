package front

import (
	"context"
	"time"

	"google.golang.org/grpc"
)

// unreadTimeout is how long a response that a Sender waits for may make no progress before its connection is closed.
const unreadTimeout = 30 * time.Second

// Sender tells when the response of a call no longer takes memory.
type Sender interface {
	// WhenSent is called at most once, before the call is answered. f runs when the response was handed to the socket or the
	// call is gone; it must not block.
	WhenSent(f func())
}

// SenderOf returns the Sender of the call that ctx belongs to. A call within the process is over when ctx is.
func SenderOf(ctx context.Context) Sender {
	switch h := grpc.ServerTransportStreamFromContext(ctx).(type) {
	case *callHeader:
		return (*streamCall)(h.st)
	case *localHeader:
		if h.piped != nil {
			return h.piped
		}
	}
	return localSender{ctx}
}

type localSender struct{ ctx context.Context }

func (s localSender) WhenSent(f func()) { context.AfterFunc(s.ctx, f) }

func (c *streamCall) WhenSent(f func()) {
	c.c.mu.Lock()
	defer c.c.mu.Unlock()
	(*stream)(c).whenSent(f)
}

// WhenSent leaves it to Reply, on the same goroutine.
func (pc *pipeCall) WhenSent(f func()) { pc.sent = f }

// unsent is who waits for what a stream has to send.
type unsent struct {
	waiting []func()
	timer   *time.Timer
}

// whenSent has f run when the stream ends, or a pipe has nothing left to send. mu is held.
func (st *stream) whenSent(f func()) {
	c := st.c
	if st.gone.Load() || st.out.finished || c.closed || st.pipe != nil && st.out.pending.len() == 0 {
		f()
		return
	}
	if st.unsent == nil {
		u, before := new(unsent), -1
		u.timer = time.AfterFunc(unreadTimeout, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			switch {
			case st.unsent != u:
			case st.out.pending.len() > 0 && c.unsent == before:
				c.abort()
			default:
				before = c.unsent
				u.timer.Reset(unreadTimeout)
			}
		})
		st.unsent = u
	}
	st.unsent.waiting = append(st.unsent.waiting, f)
}

// sent tells those who wait. mu is held.
func (st *stream) sent() {
	if u := st.unsent; u != nil {
		st.unsent = nil
		u.timer.Stop()
		for _, f := range u.waiting {
			f()
		}
	}
}

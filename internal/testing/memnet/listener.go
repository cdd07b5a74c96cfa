package memnet

import (
	"context"
	"net"
	"sync"
)

// listener completes a dial before Accept is called, as the kernel does.
type listener struct {
	addr *net.TCPAddr

	mu      sync.Mutex // protects the fields below
	changed sync.Cond
	backlog []net.Conn
	dials   int // numbers the clients' ports
	closed  bool
}

func newListener(addr *net.TCPAddr) *listener {
	l := &listener{addr: addr}
	l.changed.L = &l.mu
	return l
}

func (l *listener) Addr() net.Addr { return l.addr }

// DialVirtual is how a member that listens on l reaches itself and the other members.
func (*listener) DialVirtual(ctx context.Context, kind, addr string) (net.Conn, error) {
	return DialContext(ctx, kind, addr)
}

func (l *listener) connect() (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil, refused(l.addr)
	}
	l.dials++
	dialed, accepted := newConnPair(&net.TCPAddr{IP: l.addr.IP, Port: l.dials}, l.addr)
	l.backlog = append(l.backlog, accepted)
	l.changed.Broadcast()
	return dialed, nil
}

func (l *listener) Accept() (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.backlog) == 0 && !l.closed {
		l.changed.Wait()
	}
	if l.closed {
		return nil, net.ErrClosed
	}
	accepted := l.backlog[0]
	l.backlog = l.backlog[1:]
	return accepted, nil
}

func (l *listener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	for _, c := range l.backlog {
		_ = c.Close()
	}
	l.backlog = nil
	l.changed.Broadcast()
	return nil
}

func (l *listener) isClosed() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.closed
}

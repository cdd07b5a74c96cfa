// Package memnet connects servers and clients in memory while a test runs in virtual time.
//
// A goroutine that waits on a socket keeps the clock of its testing/synctest bubble from advancing. So an address that
// is made inside of bubble.Test is served in memory. Every other address is served by the kernel, and the same test
// code runs in virtual and in real time.
//
// An address in memory is a reserved loopback port. Certificates for 127.0.0.1 fit it, and a caller that dials it
// without this package is refused.
package memnet

import (
	"context"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/ports"
)

// network has the addresses in memory of all running tests.
var network = struct {
	sync.Mutex
	listeners map[string]*listener // the last listener of each address, or nil
}{listeners: make(map[string]*listener)}

// Addr returns an address that refuses connections until [ListenAt] is called with it. It is valid until the test ends.
func Addr(t testing.TB) string {
	t.Helper()
	addr := ports.Addr(t)
	if !bubble.Contains(t) {
		return addr
	}
	network.Lock()
	defer network.Unlock()
	network.listeners[addr] = nil
	t.Cleanup(func() {
		network.Lock()
		defer network.Unlock()
		delete(network.listeners, addr)
	})
	return addr
}

// Listen returns a listener on a new address. It is closed with the test.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := ListenAt(Addr(t))
	if err != nil {
		t.Fatalf("listen: %v", err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// ListenAt listens on an endpoint, which is host:port or a URL.
func ListenAt(endpoint string) (net.Listener, error) {
	kind, addr := split(endpoint)
	network.Lock()
	defer network.Unlock()
	last, inMemory := network.listeners[addr]
	if !inMemory {
		return net.Listen(kind, addr)
	}
	if last != nil && !last.isClosed() {
		return nil, &net.OpError{Op: "listen", Net: kind, Addr: last.addr, Err: syscall.EADDRINUSE}
	}
	l := newListener(tcpAddr(addr))
	network.listeners[addr] = l
	return l, nil
}

// Dial connects to an endpoint, which is host:port or a URL.
func Dial(ctx context.Context, endpoint string) (net.Conn, error) {
	kind, addr := split(endpoint)
	return DialContext(ctx, kind, addr)
}

// DialContext is [Dial] with the signature of [net.Dialer.DialContext].
func DialContext(ctx context.Context, kind, addr string) (net.Conn, error) {
	l, inMemory := lookUp(addr)
	if !inMemory {
		return new(net.Dialer).DialContext(ctx, kind, addr)
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if l == nil {
		return nil, refused(tcpAddr(addr))
	}
	return l.connect()
}

// DialerFor returns the client.Config.Dialer for endpoints. It is nil if none is in memory, so that the client's own
// dialer is tested.
func DialerFor(endpoints []string) func(context.Context, string) (net.Conn, error) {
	if slices.ContainsFunc(endpoints, Has) {
		return Dial
	}
	return nil
}

// Has reports whether an endpoint is in memory.
func Has(endpoint string) bool {
	_, addr := split(endpoint)
	_, inMemory := lookUp(addr)
	return inMemory
}

func lookUp(addr string) (l *listener, inMemory bool) {
	network.Lock()
	defer network.Unlock()
	l, inMemory = network.listeners[addr]
	return l, inMemory
}

func split(endpoint string) (kind, addr string) {
	u, err := url.Parse(endpoint)
	switch {
	case err != nil || !strings.Contains(endpoint, "://"):
		return "tcp", endpoint
	case u.Scheme == "unix":
		return "unix", u.Host + u.Path
	}
	return "tcp", u.Host
}

func tcpAddr(addr string) *net.TCPAddr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(addr))
}

func refused(addr net.Addr) error {
	return &net.OpError{Op: "dial", Net: "tcp", Addr: addr, Err: syscall.ECONNREFUSED}
}

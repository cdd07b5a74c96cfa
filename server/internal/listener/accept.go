package listener

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"
)

// Mode says whether a listener's connections use TLS.
type Mode int

// The modes of a listener.
const (
	Plain  Mode = iota // no TLS
	Secure             // TLS
	Both               // TLS if the client begins with a handshake
)

// handshakeRecord is the first byte of TLS.
const handshakeRecord = 22

// Listen returns l with the gate's limits, for a [Server], which does the TLS handshakes that mode asks for. If conf has
// GetConfigForClient, its results must have VerifyConnection, which open connections must keep passing.
func (g *Gate) Listen(l net.Listener, mode Mode, conf *tls.Config) net.Listener {
	return &gatedListener{Listener: l, gate: g, mode: mode, conf: conf}
}

type gatedListener struct {
	net.Listener
	gate *Gate
	mode Mode
	conf *tls.Config
}

// Accept returns a *gatedConn.
func (l *gatedListener) Accept() (net.Conn, error) {
	for {
		raw, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if taken := l.gate.admit(raw); taken != nil {
			return &gatedConn{conn: &conn{Conn: raw, closed: taken.release}, slot: taken, listener: l}, nil
		}
	}
}

// gatedConn is a connection that must not be used before complete has returned.
type gatedConn struct {
	*conn
	slot     *slot
	listener *gatedListener
}

// complete does the TLS handshake, if there is one. It returns nil, and closes the connection, if that fails or ctx ends
// first.
func (h *gatedConn) complete(ctx context.Context) net.Conn {
	if h.listener.mode == Plain {
		return h.conn
	}
	_ = h.SetDeadline(time.Now().Add(h.listener.gate.bounds.HandshakeTimeout)) // the handshake reports a broken connection
	defer context.AfterFunc(ctx, func() { _ = h.Close() })()
	h.listener.gate.begin(h.conn)
	c, err := h.secure(ctx)
	if err != nil {
		h.linger()
	}
	if h.listener.gate.finish(h.conn, err); err != nil {
		_ = h.Close()
		return nil
	}
	return c
}

func (h *gatedConn) secure(ctx context.Context) (net.Conn, error) {
	if h.listener.mode == Both {
		if first, err := h.peek(); err != nil {
			return nil, err
		} else if first != handshakeRecord {
			return h.conn, h.SetDeadline(time.Time{})
		}
	}
	t := tls.Server(h.conn, h.listener.conf)
	if err := t.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("handshake: %w", err)
	}
	h.reverifyLater(t)
	return t, h.SetDeadline(time.Time{})
}

// linger lets a client read why it is refused: closing a socket with unread data discards what was sent. It ends at the
// handshake's deadline, which has passed already after a timeout or an eviction.
func (h *gatedConn) linger() {
	if h.CloseWrite() == nil {
		_, _ = io.Copy(io.Discard, io.LimitReader(h.Conn, lingerBytes))
	}
}

// begin counts a handshake. If there are too many, it evicts the oldest.
func (g *Gate) begin(c *conn) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.handshakes) >= handshakesMax {
		_ = g.handshakes[0].SetDeadline(time.Unix(1, 0)) // its goroutine closes it
		g.report("aborted the oldest TLS handshake: too many are in progress", hostOf(g.handshakes[0]), handshakesMax)
		g.handshakes = g.handshakes[1:]
	}
	g.handshakes = append(g.handshakes, c)
}

// finish counts the end of a handshake, and logs a failure at most once per failureInterval.
func (g *Gate) finish(c *conn, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.handshakes = slices.DeleteFunc(g.handshakes, func(other *conn) bool { return other == c })
	if err == nil {
		return
	}
	g.stats.Failed++
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, context.Canceled): // a port probe, or shutdown
	case g.handshakeLog.Allow(time.Now(), failureInterval):
		g.log.Warn("a client's TLS handshake failed", "from", c.RemoteAddr().String(), "err", err)
	default:
		g.unreported++
	}
}

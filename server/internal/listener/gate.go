package listener

import (
	"cmp"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"
)

// Bounds are the limits of a Gate. Zero fields have the defaults.
type Bounds struct {
	Connections      int           // in all; DefaultConnections
	PerHost          int           // from one address that is not loopback; DefaultPerHost
	HandshakeTimeout time.Duration // for a TLS handshake; DefaultHandshakeTimeout
}

// Defaults of Bounds.
const (
	DefaultConnections      = 20_000
	DefaultPerHost          = 2_000
	DefaultHandshakeTimeout = 10 * time.Second
)

const (
	// handshakesMax limits the handshakes in progress. One more evicts the oldest: a real client needs milliseconds, so
	// stalled connections cannot lock it out.
	handshakesMax = 1024
	// lingerBytes limits what is read from a client that was refused.
	lingerBytes = 64 << 10
	// reportInterval is the least time between two log lines about refused connections.
	reportInterval = 10 * time.Second
	// failureInterval is the same for handshakes that failed.
	failureInterval = time.Second
)

// Stats counts since New.
type Stats struct {
	Connections int    // now
	Handshakes  int    // now
	Refused     uint64 // for Bounds.Connections
	RefusedHost uint64 // for Bounds.PerHost
	Failed      uint64 // handshakes that failed, were too slow, or were evicted
}

// Gate limits the connections of a member. All methods are safe for concurrent use.
type Gate struct {
	bounds Bounds
	log    *slog.Logger

	mu         sync.Mutex // protects the rest
	stats      Stats
	hosts      map[netip.Addr]int
	handshakes []*conn // in progress, oldest first
	reported   time.Time
	unreported uint64
	failed     time.Time // when a failed handshake was logged
}

// New makes a gate; a nil log discards.
func New(b Bounds, log *slog.Logger) *Gate {
	b.Connections = cmp.Or(b.Connections, DefaultConnections)
	b.PerHost = cmp.Or(b.PerHost, DefaultPerHost)
	b.HandshakeTimeout = cmp.Or(b.HandshakeTimeout, DefaultHandshakeTimeout)
	return &Gate{bounds: b, log: cmp.Or(log, slog.New(slog.DiscardHandler)), hosts: make(map[netip.Addr]int)}
}

// Stats returns the counters.
func (g *Gate) Stats() Stats {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.stats
	s.Handshakes = len(g.handshakes)
	return s
}

// admit counts a connection, or closes it.
func (g *Gate) admit(c net.Conn) *conn {
	host := hostOf(c)
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.stats.Connections >= g.bounds.Connections:
		g.stats.Refused++
		g.report("refused a client connection: too many are open", host, g.bounds.Connections)
	case host.IsValid() && g.hosts[host] >= g.bounds.PerHost:
		g.stats.RefusedHost++
		g.report("refused a client connection: too many are open from its host", host, g.bounds.PerHost)
	default:
		g.stats.Connections++
		if host.IsValid() {
			g.hosts[host]++
		}
		return &conn{Conn: c, closed: func() { g.release(host) }}
	}
	_ = c.Close()
	return nil
}

func (g *Gate) release(host netip.Addr) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.stats.Connections--
	if !host.IsValid() {
		return
	}
	if g.hosts[host]--; g.hosts[host] == 0 {
		delete(g.hosts, host)
	}
}

// report logs, but not for every connection of a flood. mu is held.
func (g *Gate) report(message string, host netip.Addr, limit int) {
	now := time.Now()
	if now.Sub(g.reported) < reportInterval {
		g.unreported++
		return
	}
	g.log.Warn(message, "host", host, "limit", limit, "suppressed", g.unreported)
	g.reported, g.unreported = now, 0
}

// hostOf is the address that connections are counted for; the zero one if they are not.
func hostOf(c net.Conn) netip.Addr {
	tcp, ok := c.RemoteAddr().(*net.TCPAddr)
	if !ok {
		return netip.Addr{}
	}
	a := tcp.AddrPort().Addr().Unmap().WithZone("")
	if a.IsLoopback() {
		return netip.Addr{}
	}
	return a
}

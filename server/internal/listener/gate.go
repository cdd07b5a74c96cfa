package listener

import (
	"cmp"
	"container/list"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

// Bounds are the limits of a Gate. Zero fields have the defaults.
type Bounds struct {
	Connections      int           // in all; DefaultConnections
	Origin           string        // what sets Connections, for the error of a refused client
	PerHost          int           // from one address that is not loopback; Connections is the only limit
	HandshakeTimeout time.Duration // for a TLS handshake, and for the first request if the slot is needed; DefaultHandshakeTimeout
	Overflow         int           // beyond the limits, while they wait to name their user; DefaultOverflow
	// HasUsers reports whether authentication is enabled. It must not block. Nil means never.
	HasUsers func() bool
}

// Defaults of Bounds.
const (
	DefaultConnections      = 20_000
	DefaultOverflow         = 1024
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
	unused     list.List // of *slot: those without a request so far, oldest first
	uncharged  list.List // of *slot: those within the limits that no user pays for, oldest first
	overflow   list.List // of *slot: those beyond the limits that may still name a user, oldest first
	reserved   list.List // of *slot: root's beyond the limits
	refusing   int       // slots with a refusal
	handshakes []*conn   // in progress, oldest first

	refusalLog   loglimit.Throttle
	handshakeLog loglimit.Throttle
	unreported   uint64 // lines that either throttle has suppressed since the last one of refusalLog
}

// New makes a gate; a nil log discards.
func New(b Bounds, log *slog.Logger) *Gate {
	b.Connections = cmp.Or(b.Connections, DefaultConnections)
	b.Overflow = cmp.Or(b.Overflow, DefaultOverflow)
	b.HandshakeTimeout = cmp.Or(b.HandshakeTimeout, DefaultHandshakeTimeout)
	return &Gate{bounds: b, log: cmp.Or(log, slog.New(slog.DiscardHandler)), hosts: make(map[netip.Addr]int)}
}

// Capacity returns Bounds.Connections.
func (g *Gate) Capacity() int { return g.bounds.Connections }

// Stats returns the counters.
func (g *Gate) Stats() Stats {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.stats
	s.Handshakes = len(g.handshakes)
	return s
}

// slot is a connection's place in a Gate. The zero value belongs to no gate.
type slot struct {
	gate *Gate
	conn net.Conn
	host netip.Addr
	// refusal names the limit that the connection is beyond. It is kept only to tell its client, until expiry closes it.
	refusal string
	settled atomic.Bool // see Slot

	// Protected by gate.mu.
	counted  bool           // it is within the limits
	charge   fairshare.Hold // in its user's account
	queue    *list.List     // gate.uncharged, gate.overflow, gate.reserved or nil
	queued   *list.Element  // in queue
	expiry   *time.Timer    // closes a connection that is refused or in the overflow
	accepted time.Time      // or moved to the overflow
	unused   *list.Element  // in gate.unused; nil after the first request
	reverify *time.Timer    // of the client's certificate; nil without one
	released bool
}

// admit gives c a slot. It returns nil, and closes c, if there is not even one in which to refuse it. It waits while the
// member and its overflow are both full, so further clients queue in the listener's backlog.
func (g *Gate) admit(c net.Conn) *slot {
	s := &slot{gate: g, conn: c, host: hostOf(c)}
	hasUsers := g.bounds.HasUsers != nil && g.bounds.HasUsers()
	g.mu.Lock()
	defer g.mu.Unlock()
	for {
		s.accepted = time.Now()
		hostFull := g.hostFull(s.host) && !g.evict(s.host)
		if !hostFull && (g.stats.Connections < g.bounds.Connections || g.evict(netip.Addr{})) {
			s.count()
			s.moveTo(&g.uncharged)
			s.unused = g.unused.PushBack(s)
			return s
		}
		if !hasUsers {
			return g.refuse(s)
		}
		wait := g.vacateOverflow()
		if wait == 0 {
			s.enterOverflow()
			return s
		}
		if hostFull { // other hosts must not wait for this one
			return g.refuse(s)
		}
		g.mu.Unlock()
		time.Sleep(wait)
		g.mu.Lock()
	}
}

// hostFull reports whether host is at Bounds.PerHost. mu is held.
func (g *Gate) hostFull(host netip.Addr) bool {
	return g.bounds.PerHost > 0 && g.hosts[host] >= g.bounds.PerHost
}

// limitText names the limit of host if that is reached, or else the member's. mu is held.
func (g *Gate) limitText(host netip.Addr) string {
	if g.hostFull(host) {
		return fmt.Sprintf("%s: the member accepts %d from %s (--max-connections-per-host)", tooMany, g.bounds.PerHost, host)
	}
	return fmt.Sprintf("%s: the member accepts %d (%s)", tooMany, g.bounds.Connections, g.bounds.Origin)
}

// noteRefusal counts and logs that a connection from host got no place within the limits. mu is held.
func (g *Gate) noteRefusal(host netip.Addr) {
	if g.hostFull(host) {
		g.stats.RefusedHost++
		g.report("refused a client connection: too many are open from its host", host, g.bounds.PerHost)
		return
	}
	g.stats.Refused++
	g.report("refused a client connection: too many are open", host, g.bounds.Connections)
}

// refuse is admit for a connection that will not be served, whoever its user is. mu is held.
func (g *Gate) refuse(s *slot) *slot {
	c := s.conn
	g.noteRefusal(s.host)
	s.refusal = g.limitText(s.host)
	if g.refusing >= refusingMax {
		_ = c.Close()
		return nil
	}
	g.refusing++
	s.expiry = time.AfterFunc(refusalTimeout, func() { _ = c.Close() }) // its reader then releases the slot
	return s
}

// evict closes the oldest connection that has sent no request within HandshakeTimeout, of host if that is valid. It
// reports whether there was one. mu is held.
func (g *Gate) evict(host netip.Addr) bool {
	for e := g.unused.Front(); e != nil; e = e.Next() {
		s, _ := e.Value.(*slot)
		if time.Since(s.accepted) < g.bounds.HandshakeTimeout {
			break
		}
		if !host.IsValid() || s.host == host {
			g.report("closed a client connection that has sent no request: another needs its slot", s.host, g.bounds.Connections)
			_ = s.conn.Close()
			s.releaseLocked()
			return true
		}
	}
	return false
}

// use records that the connection has sent a request, which protects it from eviction.
func (s *slot) use() {
	if s.gate == nil {
		return
	}
	s.gate.mu.Lock()
	defer s.gate.mu.Unlock()
	s.useLocked()
}

func (s *slot) useLocked() {
	if s.unused != nil {
		s.gate.unused.Remove(s.unused)
		s.unused = nil
	}
}

// release gives the slot back. Only the first call has an effect.
func (s *slot) release() {
	s.gate.mu.Lock()
	defer s.gate.mu.Unlock()
	s.releaseLocked()
}

func (s *slot) releaseLocked() {
	g := s.gate
	if s.released {
		return
	}
	s.released = true
	if s.reverify != nil {
		s.reverify.Stop()
	}
	if s.refusal != "" {
		s.expiry.Stop()
		g.refusing--
		return
	}
	s.moveTo(nil)
	s.charge.Release()
	if s.counted {
		s.uncount()
	}
}

// count gives the connection a place within the limits. gate.mu is held.
func (s *slot) count() {
	s.counted = true
	s.gate.stats.Connections++
	if s.host.IsValid() {
		s.gate.hosts[s.host]++
	}
}

// uncount undoes count. gate.mu is held.
func (s *slot) uncount() {
	g := s.gate
	s.useLocked()
	s.counted = false
	g.stats.Connections--
	if !s.host.IsValid() {
		return
	}
	g.hosts[s.host]--
	if g.hosts[s.host] == 0 {
		delete(g.hosts, s.host)
	}
}

// report logs, but not for every connection of a flood. mu is held.
func (g *Gate) report(message string, host netip.Addr, limit int) {
	if !g.refusalLog.Allow(time.Now(), reportInterval) {
		g.unreported++
		return
	}
	g.log.Warn(message, "host", host, "limit", limit, "suppressed", g.unreported)
	g.unreported = 0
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

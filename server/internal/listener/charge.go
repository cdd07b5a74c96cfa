package listener

import (
	"container/list"
	"context"
	"errors"
	"net/netip"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

const (
	// overflowGrace is the least time that a connection in the overflow has to name its user. The most is HandshakeTimeout.
	overflowGrace = time.Second
	// reservedMax is how many connections root can keep beyond the limits. Further ones are served in the overflow.
	reservedMax = 16
)

// Slot is a client's connection as its Gate counts it. It is safe for concurrent use.
type Slot interface {
	// Settled reports whether Charge has succeeded. It costs an atomic load.
	Settled() bool
	// Charge has a user pay for the connection until it is closed, unless it is settled. If there is no room, the error
	// names the limit, and the connection stays as it is for another attempt or another user. It never fails for root.
	Charge(user *fairshare.Account, root bool) error
}

// SlotOf returns the connection of a gRPC call or an HTTP request; nil if it has not passed a Gate.
func SlotOf(ctx context.Context) Slot {
	var s *slot
	if c, ok := ctx.Value(connKey{}).(httpConn); ok {
		s = c.slot
	} else if p, ok := peer.FromContext(ctx); ok {
		if c, ok := p.LocalAddr.(connAddr); ok {
			s = c.slot
		}
	}
	if s == nil || s.gate == nil {
		return nil
	}
	return s
}

// Settled implements Slot.
func (s *slot) Settled() bool { return s.settled.Load() }

// Charge implements Slot.
func (s *slot) Charge(user *fairshare.Account, root bool) error {
	g := s.gate
	g.mu.Lock()
	defer g.mu.Unlock()
	if s.Settled() {
		return nil
	}
	switch {
	case !s.released && s.takeShare(user):
	case !root:
		return s.limitError()
	case s.queue == &g.overflow && g.reserved.Len() < reservedMax:
		s.moveTo(&g.reserved)
	}
	s.settled.Store(true)
	return nil
}

// limitError names the limit at which takeShare has failed. gate.mu is held.
func (s *slot) limitError() error {
	if s.counted { // so it is within its host's limit
		return errors.New(s.gate.limitText(netip.Addr{}))
	}
	return errors.New(s.gate.limitText(s.host))
}

// takeShare charges the connection and gives it a place within the limits, or reports false. gate.mu is held.
func (s *slot) takeShare(user *fairshare.Account) bool {
	g := s.gate
	if !s.counted && g.hostFull(s.host) {
		return false
	}
	s.charge = user.Hold(fairshare.Connections)
	if !s.charge.Grow(1) {
		return false
	}
	s.moveTo(nil)
	if s.counted {
		return true
	}
	if g.stats.Connections >= g.bounds.Connections {
		oldest, _ := g.uncharged.Front().Value.(*slot) // invariant 1
		oldest.uncount()
		oldest.enterOverflow() // it may be about to log in
	}
	s.count()
	return true
}

// moveTo takes the slot out of its queue, and appends it to another unless that is nil. gate.mu is held.
func (s *slot) moveTo(queue *list.List) {
	if s.queue == &s.gate.overflow {
		s.expiry.Stop()
	}
	if s.queue != nil {
		s.queue.Remove(s.queued)
	}
	s.queue = queue
	if queue != nil {
		s.queued = queue.PushBack(s)
	}
}

// enterOverflow starts the time within which the connection must be charged. gate.mu is held.
func (s *slot) enterOverflow() {
	g := s.gate
	s.moveTo(&g.overflow)
	s.accepted = time.Now()
	s.expiry = time.AfterFunc(g.bounds.HandshakeTimeout, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if s.queue == &g.overflow {
			s.expire()
		}
	})
}

// expire closes a connection of the overflow. gate.mu is held.
func (s *slot) expire() {
	s.gate.noteRefusal(s.host)
	_ = s.conn.Close()
	s.releaseLocked()
}

// vacateOverflow makes room for one connection and returns 0, or else returns the time until it can. mu is held.
func (g *Gate) vacateOverflow() time.Duration {
	if g.overflow.Len() < g.bounds.Overflow {
		return 0
	}
	oldest, _ := g.overflow.Front().Value.(*slot)
	if left := overflowGrace - time.Since(oldest.accepted); left > 0 {
		return left
	}
	oldest.expire()
	return 0
}

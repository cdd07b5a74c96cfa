package sim

import "time"

// longStall stops writes for about the request timeout or longer, while heartbeats keep the leader in place. Requests thus
// time out, and are applied later in the same term.
func (s *sim) longStall() {
	leader := s.leader()
	if leader == nil || s.now < s.stalledUntil {
		return
	}
	s.counts.LongStalls++
	d := requestTimeout + min(s.around(requestTimeout/2), requestTimeout)
	s.stalledUntil = s.now + d + requestTimeout/2
	switch s.rng.IntN(4) {
	case 0:
		s.stallApplierOf(leader, d)
	case 1:
		s.stallApplierOf(s.pick(), d)
	case 2:
		s.net.bulkLostUntil = s.now + d
	default:
		for _, n := range s.current() {
			if n != leader {
				s.stallDiskOf(n, d)
			}
		}
	}
}

// stallDisk holds up a member's WAL writes, often for long enough that its watchdog acts.
func (s *sim) stallDisk() {
	n := s.leader()
	if n == nil || s.chance(0.3) {
		n = s.pick()
	}
	s.stallDiskOf(n, slowWrite/2+s.around(slowWrite))
}

func (s *sim) stallDiskOf(n *member, d time.Duration) {
	if n.up {
		s.counts.DiskStalls++
		n.closeFor(&n.diskStall, d)
	}
}

func (s *sim) stallApplierOf(n *member, d time.Duration) {
	if n.up {
		n.closeFor(&n.applyStall, d)
		n.slowApplies()
	}
}

// closeFor closes one of the member's gates for d.
func (n *member) closeFor(g *gate, d time.Duration) {
	g.closed = true
	n.s.afterOn(n, d, func() {
		if n.s.faulty { // otherwise heal has ended this stall, and a closed gate is a trial's
			n.open(g)
		}
	})
}

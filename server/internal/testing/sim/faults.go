package sim

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// startFaults makes each kind of fault happen at random times, as often as the options say.
func (s *sim) startFaults() {
	s.every(s.Partitions, s.partition)
	s.every(s.Crashes, func() { s.crash(s.pick(), s.Outage) })
	s.every(s.LeaderKills, func() { s.killLeader(50) })
	s.every(s.Pauses, s.pause)
	s.every(s.Stalls, s.stall)
	s.every(s.Isolations, s.isolate)
	s.every(s.Splits, s.split)
	s.every(s.Rivals, s.rivals)
	s.every(s.Corruption, s.corrupt)
	s.every(s.SlowDisks, s.slowDisk)
	s.every(s.DiskStalls, s.stallDisk)
	s.every(s.LongStalls, s.longStall)
	s.every(s.SyncFailures, func() { s.pick().failSync = true })
	s.every(s.Reconfigs, s.reconfigure)
	s.every(s.Resizes, s.resize)
	for range s.Learners {
		s.addLearner()
	}
	s.every(s.LateApplies, func() {
		n := s.pick()
		n.late = time.Duration(100 + s.rng.IntN(3000))
		s.after(s.around(s.Outage), func() { n.late = 1 })
		if n.up {
			s.counts.SlowApplies++
			n.slowApplies()
		}
	})
	s.every(s.Transfers, func() {
		if n := s.leader(); n != nil {
			s.counts.Transfers++
			n.transfer()
		}
	})
	s.every(s.Campaigns, func() {
		if n := s.pick(); n.up {
			n.do((*replica.Replica).ForgetLeader)
			n.do((*replica.Replica).Campaign)
		}
	})
}

// do runs f in the member's loop now.
func (n *member) do(f func(*replica.Replica)) {
	n.driver.Do(f)
	n.driver.Flush()
}

// transfer ends a leader's term in one of the ways that the server has.
func (n *member) transfer() {
	to := n.s.pick()
	switch p := n.s.rng.IntN(100); {
	case p < 35:
		n.do(func(r *replica.Replica) { r.TransferLeader(to.id) })
	case p < 42:
		n.moveLeader(to)
	case p < 46 && to.up:
		to.takeOver(n)
	case p < 50:
		n.driver.SkipToTerm(n.term + 1 + n.s.rng.Uint64N(3))
	default:
		n.handOver("a fault", node.Callback(func(proto.Message, error) {}))
	}
}

// handOver starts a handover that a fault has caused, directly or through the watchdog.
func (n *member) handOver(reason string, done rpcresult.Completion) {
	n.handovers++
	n.driver.StartHandOver(reason, node.Callback(func(response proto.Message, err error) {
		n.handovers--
		done.Done(response, err)
	}))
}

func (s *sim) every(mean time.Duration, fn func()) {
	if mean == 0 {
		return
	}
	s.after(s.around(mean), func() {
		if s.faulty {
			fn()
			s.every(mean, fn)
		}
	})
}

// crash ends a process, with or without the power, and starts it again some time later.
func (s *sim) crash(n *member, outage time.Duration) {
	if s.chance(s.PowerCuts) {
		s.crashBy(PowerCut, n, outage)
	} else {
		s.crashBy(ProcessCrash, n, outage)
	}
}

// crashBy is crash by a PowerCut or a ProcessCrash. The former also takes what an ended process has left unsynced.
func (s *sim) crashBy(kind Strike, n *member, outage time.Duration) {
	if !n.up {
		if kind == PowerCut && n.corruption == nil && len(n.ledger.dirty) > 0 {
			s.counts.Reached[PowerCutWhileDown]++
			n.disk.Crash()
		}
		return
	}
	s.counts.Crashes++
	n.tearWrite()
	if kind == PowerCut {
		n.powerCut()
	} else {
		n.kill()
	}
	s.note("crash", n.id)
	members := s.current()
	s.countIf(len(members) > 1 && !slices.ContainsFunc(members, func(o *member) bool { return o.up }), AllDown)
	s.after(s.around(outage), n.restartIfDown)
}

// killLeader crashes a leader at a time when it has writes under way: of its own clients, or of a follower's.
func (s *sim) killLeader(tries int) {
	n := s.leader()
	waits := func(m *member) bool { return m.up && m.lead == n.id && m.rep.Status().Pending > 0 }
	switch {
	case n != nil && slices.ContainsFunc(s.nodes, waits):
		s.counts.LeaderKills++
		s.crash(n, s.Outage)
	case tries > 0:
		s.after(time.Millisecond, func() {
			if s.faulty {
				s.killLeader(tries - 1)
			}
		})
	}
}

// pause stops a process without its knowledge. Its messages and timers wait.
func (s *sim) pause() {
	n := s.pick()
	if s.chance(0.5) && s.leader() != nil {
		n = s.leader()
	}
	s.pauseFor(n, s.around(3*s.Outage/2))
}

func (s *sim) pauseFor(n *member, d time.Duration) {
	if n.up {
		s.counts.Pauses++
		n.pausedUntil = min(s.now+d, s.Active)
	}
}

// stall pauses a leader's host: its connections break, and clients find it again before the other members do. For that
// while it believes that it leads.
func (s *sim) stall() {
	n := s.leader()
	if n == nil {
		return
	}
	s.counts.Stalls++
	n.pausedUntil = min(s.now+s.Outage+s.around(4*s.Outage), s.Active)
	s.cutOff(n, n.pausedUntil-s.now+s.around(s.Outage))
}

// isolate breaks the connections of a leader to the members, not to the clients. The others' failure detectors
// elect another before it has missed them: for that while two believe that they lead.
// It lasts longer than a lease, so that the new leader ends those which only the old one is asked to renew. Those that
// have no vote may stay with it.
func (s *sim) isolate() {
	n := s.leader()
	if n == nil || s.isolated {
		return
	}
	s.isolated = true
	s.counts.Isolations++
	lasts := time.Duration(s.TTL)*time.Second + s.around(s.Outage)
	var kept []uint64
	if _, learners := n.mach.Voters(); len(learners) > 0 && s.chance(0.5) {
		kept = learners
	}
	s.cutOff(n, lasts, kept...)
	s.after(lasts, func() { s.isolated = false })
}

// split breaks the connections between two sides of any size, for longer than an election and sometimes than a lease.
// The smaller side usually has the leader. Unlike in a partition, the failure detectors notice at once, so the larger side
// may elect and commit while the old leader still has followers.
func (s *sim) split() {
	members, leader := s.current(), s.leader()
	if len(members) < 2 || s.now < s.splitUntil {
		return
	}
	s.counts.Splits++
	s.rng.Shuffle(len(members), func(i, j int) { members[i], members[j] = members[j], members[i] })
	if i := slices.Index(members, leader); i >= 0 && s.chance(0.8) {
		members[0], members[i] = members[i], members[0]
	}
	smaller := members[:1+s.rng.IntN(len(members)/2)]
	larger := slices.DeleteFunc(slices.Clone(s.nodes), func(n *member) bool { return slices.Contains(smaller, n) })
	lasts := electionTimeout + s.around(electionTimeout)
	if s.chance(0.1) {
		lasts += time.Duration(s.TTL) * time.Second
	}
	s.splitUntil = s.now + lasts
	s.breakConnections(smaller, larger, lasts)
	s.readDuringSplit()
}

// readDuringSplit sends reads to both sides, and waits for none. The other clients seldom read on a side without a quorum:
// their first write there blocks them for longer than its leader lasts.
func (s *sim) readDuringSplit() {
	if !s.faulty || s.now >= s.splitUntil {
		return
	}
	n := s.pick()
	s.ask(n, func() { n.read(func(*state.View) {}) })
	s.after(s.around(heartbeatInterval/4), s.readDuringSplit)
}

// cutOff breaks all connections of a member for a while, but those to some.
func (s *sim) cutOff(n *member, d time.Duration, but ...uint64) {
	others := slices.DeleteFunc(slices.Clone(s.nodes), func(other *member) bool { return slices.Contains(but, other.id) })
	s.breakConnections([]*member{n}, others, d)
}

// breakConnections cuts the links between two groups for a while, and notifies the members at both ends.
func (s *sim) breakConnections(group, others []*member, d time.Duration) {
	var links [][2]uint64
	for _, n := range group {
		for _, other := range others {
			links = append(links, [2]uint64{n.id, other.id}, [2]uint64{other.id, n.id})
		}
	}
	change := func(by int) {
		for _, link := range links {
			s.net.blocked[link] += by
			s.net.broken[link] += by
		}
	}
	change(1)
	s.after(d, func() {
		if s.faulty {
			change(-1)
		}
	})
	for _, link := range links {
		s.net.reportBroken(s.nodes[link[0]-1], s.nodes[link[1]-1])
	}
}

// rivals restarts the leader's process, makes all others forget it, and two of them stand for election at once: the
// voters are asked twice in one term, and of three members one decides alone.
func (s *sim) rivals() {
	n := s.leader()
	others := slices.DeleteFunc(s.current(), func(other *member) bool { return other == n })
	if n == nil || len(others) < 2 {
		return
	}
	first := s.rng.IntN(len(others))
	second := (first + 1 + s.rng.IntN(len(others)-1)) % len(others)
	n.kill()
	n.restart()
	if !others[first].up || !others[second].up {
		return
	}
	s.counts.Rivals++
	for _, other := range others {
		if other.up {
			other.do((*replica.Replica).ForgetLeader)
		}
	}
	// The replica breaks most ties among pre-votes, so half of the rivals skip them, as the targets of two transfers would.
	transferred := s.chance(0.5)
	for _, i := range []int{first, second} {
		rival := others[i]
		if transferred {
			rival.step(&raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: new(n.id), To: new(rival.id), Term: new(rival.term)})
		} else {
			rival.do((*replica.Replica).Campaign)
		}
	}
}

func (s *sim) slowDisk() {
	n := s.pick()
	s.counts.SlowDisks++
	n.slow = time.Duration(10 + s.rng.IntN(200))
	s.after(s.around(2*s.Outage), func() { n.slow = 1 })
}

// partition cuts links: around one member, between two halves, one way only, or so that who hears whom is not
// transitive.
func (s *sim) partition() {
	one := s.pick()
	if l := s.leader(); l != nil && s.chance(0.4) {
		one = l
	}
	kind := s.rng.IntN(5)
	side := s.rng.Uint64()
	s.cutLinks(2*s.Outage, func(a, b *member) bool {
		switch kind {
		case 0: // one alone
			return a == one || b == one
		case 1: // it receives nothing
			return b == one
		case 2: // its messages are lost
			return a == one
		case 3: // two sides
			return side>>a.id&1 != side>>b.id&1
		default: // a ring: each hears only its neighbours
			return a.id != b.id+1 && b.id != a.id+1
		}
	})
}

// cutLinks cuts the chosen links for a time with the given mean.
func (s *sim) cutLinks(mean time.Duration, cut func(from, to *member) bool) {
	s.counts.Partitions++
	var links [][2]uint64
	for _, a := range s.nodes {
		for _, b := range s.nodes {
			if a != b && cut(a, b) {
				links = append(links, [2]uint64{a.id, b.id})
			}
		}
	}
	for _, l := range links {
		s.net.cut(l[0], l[1])
	}
	s.after(s.around(mean), func() {
		for _, l := range links {
			if s.faulty {
				s.net.join(l[0], l[1])
			}
		}
	})
}

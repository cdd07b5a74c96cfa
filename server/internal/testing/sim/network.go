package sim

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// maxTransfer bounds how long a checkpoint is on its way, so that what began before everything was healed is over soon.
const maxTransfer = 500 * time.Millisecond

// network carries messages between members: late, twice, out of order or not at all, as the options say.
type network struct {
	s             *sim
	blocked       map[[2]uint64]int // cuts that hold on a link, by from and to
	broken        map[[2]uint64]int // those of them that the members notice
	loseTransfer  bool              // the next MsgTimeoutNow is lost
	bulkLostUntil time.Duration     // until then, entries and proposals are lost while heartbeats pass
	healed        bool
	last          map[[2]uint64][2]time.Duration // when the last message arrives, for links that keep the order, a stream each
}

func newNetwork(s *sim) *network {
	return &network{
		s: s, blocked: make(map[[2]uint64]int), broken: make(map[[2]uint64]int), last: make(map[[2]uint64][2]time.Duration),
	}
}

func (w *network) cut(from, to uint64)  { w.blocked[[2]uint64{from, to}]++ }
func (w *network) join(from, to uint64) { w.blocked[[2]uint64{from, to}]-- }

func (w *network) open(from, to uint64) bool { return w.healed || w.blocked[[2]uint64{from, to}] <= 0 }

// heal makes the network a good one: what is on its way still arrives late.
func (w *network) heal() {
	clear(w.blocked)
	clear(w.broken)
	w.healed = true
	w.bulkLostUntil = 0
	w.s.Loss, w.s.Duplicate, w.s.TailChance = 0, 0, 0
}

// calm returns when the links that keep the order have delivered what is on its way. Until then one late message holds up
// all behind it, and the link is not healed.
func (w *network) calm() time.Duration {
	at := w.s.now
	for _, link := range w.last {
		at = max(at, link[0], link[1])
	}
	return at
}

func (w *network) delay() time.Duration {
	d := w.s.Delay/4 + w.s.around(w.s.Delay)
	if w.s.chance(w.s.TailChance) {
		d += w.s.around(w.s.Tail)
	}
	return d
}

// arrival draws when something sent now on a stream of a link arrives.
func (w *network) arrival(from, to uint64, stream int) time.Duration {
	at := w.s.now + w.delay() + max(w.s.nodes[from-1].distance, w.s.nodes[to-1].distance)
	if !w.s.Reorder {
		link := w.last[[2]uint64{from, to}]
		at = max(at, link[stream]+1)
		link[stream] = at
		w.last[[2]uint64{from, to}] = link
	}
	return at
}

// transport is a member's node.Transport.
type transport struct{ n *member }

// Send implements node.Transport.
func (t transport) Send(messages []*raftpb.Message) {
	if t.n.rep.Deferred() {
		t.n.s.counts.Deferrals++
	}
	for _, m := range messages {
		t.n.s.net.send(t.n, m)
	}
}

// Active implements node.Transport.
func (t transport) Active(id uint64) (time.Time, bool) {
	n, s := t.n, t.n.s
	return time.Time{}, id != n.id && s.nodes[id-1].up && s.net.broken[[2]uint64{n.id, id}] <= 0 && !s.Mutant.hidesPeers(n)
}

// reportBroken tells a member, a moment later, that messages to another may have been lost.
func (w *network) reportBroken(n, other *member) {
	if n.up && n != other {
		w.s.afterOn(n, w.delay(), func() { n.driver.ReportUnreachable(other.id) })
	}
}

// send carries a raft message.
func (w *network) send(from *member, m *raftpb.Message) {
	s := w.s
	from.checkMessage(m)
	from.checkHeartbeat(m)
	if t := m.GetType(); t == raftpb.MsgApp || t == raftpb.MsgHeartbeat {
		s.observer.leads(m.GetTerm(), from)
	}
	if m.GetType() == raftpb.MsgSnap {
		w.sendSnapshot(from, m)
		return
	}
	from.sending(m)
	if s.Mutant.drops(from, m) {
		return
	}
	if w.loseTransfer && m.GetType() == raftpb.MsgTimeoutNow {
		w.loseTransfer = false
		return
	}
	to := s.nodes[m.GetTo()-1]
	if !w.open(from.id, to.id) || !from.sendsTo(to) || s.chance(s.Loss) {
		if s.chance(0.2) {
			w.reportBroken(from, to)
		}
		return
	}
	copies := 1
	if s.chance(s.Duplicate) {
		copies = 2
		s.counts.Repeated++
	}
	for copied := range copies {
		if copied > 0 {
			m = s.Mutant.repeated(m)
		}
		w.deliver(from.id, to, m)
	}
}

func (w *network) deliver(from uint64, to *member, m *raftpb.Message) {
	s, epoch := w.s, to.epoch
	stream := 1
	if t := m.GetType(); t == raftpb.MsgApp || t == raftpb.MsgProp {
		stream = 0
	}
	if stream == 0 && s.now < w.bulkLostUntil {
		return
	}
	s.arriveAt(to, w.arrival(from, to.id, stream), func() {
		if !to.up || !w.open(from, to.id) {
			return
		}
		s.note("message", uint64(m.GetType()), from, to.id, m.GetTerm(), m.GetIndex(), m.GetCommit())
		if !to.accepts(s.nodes[from-1], epoch, m) || s.Mutant.answers(to, m) {
			return
		}
		m := s.Mutant.arrived(to, m)
		s.countIf(grantsVote(m) && m.GetTerm() == to.campaign.term && to.epoch != to.campaign.epoch, VoteOutlivedStart)
		if stream == 0 {
			to.noteOffer(m)
			to.unread = append(to.unread, m)
			to.reader.run()
		} else {
			to.step(m)
		}
	})
}

// step is the reader of a control connection.
func (n *member) step(m *raftpb.Message) {
	if waits := n.s.Mutant.is(ReaderWaitsForDisk) || n.s.Mutant.is(LoopWaitsForDisk); waits && n.writing.holds(func() { n.step(m) }) {
		return
	}
	n.control = append(n.control, m)
	if s := n.s; s.faulty && s.chance(s.Coalesce) {
		s.afterOn(n, s.around(s.Delay), n.readControl)
	} else {
		n.readControl()
	}
}

// readControl gives the node all control messages that have arrived, for one iteration of its loop.
func (n *member) readControl() {
	messages := n.control
	n.control = nil
	if len(messages) > 0 {
		n.noteHeartbeats(messages)
		n.driver.Step(messages)
	}
}

// sendSnapshot streams the sender's durable checkpoint, which may be newer than the one that raft named.
func (w *network) sendSnapshot(from *member, m *raftpb.Message) {
	s := w.s
	to, ck, epoch := s.nodes[m.GetTo()-1], from.store, from.epoch
	m = proto.Clone(m).(*raftpb.Message)
	m.Snapshot.Metadata.Index, m.Snapshot.Metadata.Term, m.Snapshot.Metadata.ConfState = new(ck.index), new(ck.term), ck.conf
	takes := min(5*w.delay()+time.Duration(len(ck.rows))*10*time.Microsecond, maxTransfer)
	cut, toEpoch := s.chance(s.Loss*2) || !from.sendsTo(to), to.epoch
	// A checkpoint from before the receiver was a member is of no use to it. The server makes one first; here it is sent
	// with a later attempt.
	known := slices.Contains(ck.conf.GetVoters(), to.id) || slices.Contains(ck.conf.GetLearners(), to.id)
	if !known {
		s.afterOn(from, 0, from.save)
	}
	s.arriveAt(to, s.now+takes, func() {
		if to.up && !cut && w.open(from.id, to.id) && known && to.accepts(from, toEpoch, m) {
			s.note("snapshot", from.id, to.id, ck.index, ck.term)
			to.received[ck.index] = ck // durable, but not installed
			to.passed(SnapshotReceived)
			to.step(m)
		}
		s.arriveAt(from, s.now+w.delay(), func() {
			if from.up && from.epoch == epoch {
				from.driver.ReportSnapshot(to.id)
			}
		})
	})
}

// call carries a small request between members, such as a renewal: fn runs on the other member if both ways are open.
func (w *network) call(from, to *member, fn func()) {
	if from == to {
		fn()
		return
	}
	if !w.open(from.id, to.id) || !w.open(to.id, from.id) || w.s.chance(w.s.Loss) {
		return
	}
	w.s.arriveAt(to, w.arrival(from.id, to.id, 1), func() {
		if to.up && w.open(from.id, to.id) {
			fn()
		}
	})
}

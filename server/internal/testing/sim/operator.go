package sim

import (
	"cmp"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/testing/disktest"
)

// operatorHosts is how many hosts a run with Mistakes has: the founders, and others to add.
const operatorHosts = 5

// operator makes mistakes, and has the oracles of such a run (lineage.go).
type operator struct {
	s        *sim
	hosts    []*host
	snapshot *checkpoint // the last one that was restored
	copies   map[uint64]directory
	entries  map[entryKey]*link
	// acked is the history of the newest acknowledged write. mayFork says that the operator has done something after which
	// the manual allows two clusters.
	acked   *link
	mayFork bool
}

// directory is a copy of a member's data directory.
type directory struct {
	disk  *disktest.Mem
	store *checkpoint
	files smallFiles
	index uint64 // the last of its WAL
}

// bootHosts starts the founders on empty volumes.
func (s *sim) bootHosts() *operator {
	op := &operator{s: s, copies: make(map[uint64]directory), entries: make(map[entryKey]*link)}
	s.net, s.oracle = newNetwork(s), newOracle(s)
	s.operator, s.observer = op, op
	op.mayFork = !s.WaitForAll
	for i := range operatorHosts {
		h := &host{s: s, address: uint64(i + 1), off: i >= s.Members}
		id := op.newID(h)
		h.member = s.nodes[id-1]
		op.hosts = append(op.hosts, h)
	}
	for _, h := range op.hosts {
		h.listed = op.founders()
		h.wipe()
		h.member.restart()
	}
	return op
}

// runWithMistakes replaces the phases of a run. Crashes and partitions happen as in any other.
func (s *sim) runWithMistakes() {
	op := s.bootHosts()
	s.every(s.Partitions, s.partition)
	s.every(s.Crashes, func() { s.crash(s.pick(), s.Outage) })
	s.every(s.Growth, op.grow)
	s.every(s.Shrinking, op.shrink)
	s.every(s.Replacing, op.replaceAny)
	s.every(s.DNSFailures, op.failDNS)
	s.every(s.Emptying, op.empty)
	s.every(s.Copies, op.copyAll)
	s.every(s.Rollbacks, op.rollBack)
	s.every(s.Restores, op.restore)
	s.every(s.Forcing, func() {
		if n := s.pick(); op.force(n) && s.chance(0.5) { // then the replaced members have no peer to tell them again
			s.after(s.Outage, func() { s.crash(n, 5*s.Outage) })
		}
	})
	s.every(s.Recreation, op.recreate)
	s.runUntil(s.Active)
	s.heal()
	op.finish()
}

func (op *operator) founders() []*host { return op.hosts[:op.s.Members] }

// some returns one founder, a majority, or all.
func (op *operator) some() []*host {
	chosen := slices.Clone(op.founders())
	op.s.rng.Shuffle(len(chosen), func(i, j int) { chosen[i], chosen[j] = chosen[j], chosen[i] })
	return chosen[:[]int{1, len(chosen)/2 + 1, len(chosen)/2 + 1, len(chosen)}[op.s.rng.IntN(4)]]
}

// change stops the hosts, has f change each one's volume, and starts them later. Often the others are down too.
func (op *operator) change(hosts []*host, f func(*host)) {
	s := op.s
	if s.chance(0.6) {
		for _, h := range op.hosts {
			if !slices.Contains(hosts, h) {
				s.crash(h.member, 5*s.Outage)
			}
		}
	}
	for _, h := range hosts {
		h.member.kill()
		h.member.tampered = true
		h.member.told = false
		f(h)
		h.startLater()
		s.after(2*s.Outage, func() { // its WAL may then be as long as the one that it lost
			if s.faulty {
				s.crash(h.member, s.Outage/8)
			}
		})
	}
}

// settled reports whether every member that has data knows of every start. Before that a loss is not detectable: a
// member that has seen only the identity would take an emptied one for one that starts late.
func (op *operator) settled() bool {
	for _, n := range op.s.current() {
		for _, o := range op.s.current() {
			same := n.files.record.ID != 0 && n.files.record.ID == o.files.record.ID && n.files.marker == identity.Same
			known := identity.HasRun(identity.View{Members: n.store.members}.Member(o.id)) || slices.Contains(n.store.removed, o.id)
			if same && !known {
				return false
			}
		}
	}
	return true
}

// empty empties some founders. Rebuilt hosts may also get certificates of another CA, until the operator notices.
func (op *operator) empty() {
	s := op.s
	if !op.settled() {
		return
	}
	s.counts.Emptied++
	rebuilt := s.chance(s.OtherCA)
	op.change(op.some(), func(h *host) {
		h.wipe()
		h.otherCA = rebuilt
		s.after(5*s.Outage, func() { h.otherCA = false })
	})
}

// recreate empties all founders once one has stopped for good, so that the next mistake finds a working cluster.
func (op *operator) recreate() {
	broken := func(h *host) bool { return h.member.files.marker != identity.Same || h.member.tampered && !h.serves() }
	if slices.ContainsFunc(op.founders(), broken) && op.settled() {
		op.change(op.founders(), (*host).wipe)
	}
}

// restore restores a snapshot, often the same one again, for some founders. The cluster id depends on the snapshot alone.
func (op *operator) restore() {
	if !op.settled() {
		return
	}
	if op.snapshot == nil || op.s.chance(0.3) {
		op.snapshot = op.s.pick().store
	}
	op.s.counts.Restores++
	op.change(op.some(), func(h *host) { h.seedFounder(op.snapshot, uint64(op.snapshot.revision)) })
}

func (op *operator) copyAll() {
	for _, n := range op.s.current() {
		if n.up && n.cluster.ready {
			op.copies[n.id] = directory{n.disk.Clone(op.s.rng.Uint64()), n.store, n.files, n.rep.Status().LastIndex}
		}
	}
}

// rollBack puts old copies back. The manual names the limit: each other member must have a newer record of that member.
func (op *operator) rollBack() {
	hosts := op.some()
	for _, h := range hosts {
		n := h.member
		old, ok := op.copies[n.id]
		undetectable := func(o *member) bool {
			return !slices.Contains(hosts, o.host) && o.files.record.ID == old.files.record.ID && o.files.reported[n.id] <= old.index
		}
		if !ok || slices.ContainsFunc(op.s.current(), undetectable) {
			return
		}
	}
	op.s.counts.Rollbacks++
	op.mayFork = true
	op.change(hosts, func(h *host) {
		n, old := h.member, op.copies[h.member.id]
		n.disk = old.disk
		n.store = old.store
		n.files = old.files
		h.empty = false
	})
	clear(op.copies)
}

// replayAll is replayWith under the operator's oracles.
func (n *member) replayAll() replica.Recovered {
	return n.replayWith(func(m *state.Machine, e *replica.Entry, commands []state.Command) []state.Result {
		n.s.operator.applying(n, *e, nil)
		return node.Apply(m, e, commands)
	})
}

// force restarts a member with force-new-cluster, whatever the others do, as datadir and cluster.ForceConfig do it.
func (op *operator) force(n *member) bool {
	s := op.s
	if n.store.index < bootIndex || n.host.empty {
		return false
	}
	n.kill()
	defer n.restart()
	rec := n.replayAll()
	self, replaced := n.self(0), n.files.record
	replaced.ID = cmp.Or(replaced.ID, identity.InLog(rec.Entries))
	self.ID = replaced.ID
	if identity.NothingToForce(self) || slices.Contains(self.Removed, n.id) {
		return false
	}
	p := n.poll(s.hostsOf(self.Members))
	if !s.Mutant.is(ForceUnchecked) && (identity.MayForce(self, p) != nil || len(p.Loading) > 0) {
		s.counts.ForcesRefused++
		return false
	}
	op.forcing(n)
	s.counts.Forces++
	op.mayFork = true
	n.files.record, n.files.marker, n.told = replaced.Forced(self.Members), identity.Same, false
	reset := n.resetMembers(rec, node.Apply)
	n.store.history = &link{before: n.history, index: reset.index}
	return true
}

func (s *sim) anyPut() *pb.PutRequest {
	return &pb.PutRequest{Key: fmt.Append(nil, "k", s.rng.IntN(s.Keys)), Value: []byte(s.value())}
}

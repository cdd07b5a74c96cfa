package sim

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/disk/disktest"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// operatorNodes is how many machines a run with Mistakes has: the founders, and others to add.
const operatorNodes = 5

// operator makes mistakes, and has the oracles of such a run (lineage.go).
type operator struct {
	s        *sim
	snapshot *checkpoint // the last one that was restored
	copies   map[uint64]directory
	entries  map[entryKey]*link
}

// directory is a copy of a member's data directory.
type directory struct {
	disk  *disktest.Mem
	store *checkpoint
	files smallFiles
	index uint64 // the last of its WAL
}

// runWithMistakes replaces the phases of a run. Crashes and partitions happen as in any other.
func (s *sim) runWithMistakes() {
	op := &operator{s: s, copies: make(map[uint64]directory), entries: make(map[entryKey]*link)}
	s.net, s.oracle = newNetwork(s), newOracle(s)
	s.operator, s.observer = op, op
	for i := range operatorNodes {
		n := newMember(s, uint64(i+1))
		n.gone = i >= s.Members
		s.nodes, s.oracle.members = append(s.nodes, n), append(s.oracle.members, state.Member{ID: n.id})
	}
	for _, n := range op.founders() {
		n.createEmpty()
		n.restart()
	}
	s.every(s.Partitions, s.partition)
	s.every(s.Crashes, func() { s.crash(s.pick(), s.Outage) })
	s.every(s.Growth, op.grow)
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

func (op *operator) founders() []*member { return op.s.nodes[:op.s.Members] }

// some returns one founder, a majority, or all.
func (op *operator) some() []*member {
	chosen := slices.Clone(op.founders())
	op.s.rng.Shuffle(len(chosen), func(i, j int) { chosen[i], chosen[j] = chosen[j], chosen[i] })
	return chosen[:[]int{1, len(chosen)/2 + 1, len(chosen)/2 + 1, len(chosen)}[op.s.rng.IntN(4)]]
}

// replace stops the members, has change replace each one's directory, and starts them later. Often the others are down too.
func (op *operator) replace(members []*member, change func(*member)) {
	s := op.s
	if s.chance(0.6) {
		for _, n := range s.nodes {
			if !slices.Contains(members, n) {
				s.crash(n, 5*s.Outage)
			}
		}
	}
	for _, n := range members {
		n.kill()
		n.tampered, n.told = true, false
		change(n)
		s.after(s.around(s.Outage/4), n.restartIfDown)
		s.after(2*s.Outage, func() { s.crash(n, s.Outage/8) }) // its WAL may then be as long as the one that it lost
	}
}

// createFounder gives a founder a new directory with the keys of data.
func (n *member) createFounder(data *checkpoint, clusterID uint64) {
	n.disk, n.files = disktest.NewMem(n.s.rng.Uint64()), smallFiles{clusterID: clusterID}
	n.store = &checkpoint{
		index: bootIndex, term: bootTerm, revision: data.revision, compact: data.compact, rows: data.rows, version: state.ClusterVersion3,
	}
	for _, f := range n.s.operator.founders() {
		n.store.members = append(n.store.members, state.Member{ID: f.id, PeerURLs: peerURLs(f.id)})
	}
	n.store.conf = confOf(n.store.members)
	n.createLog(wal.Base{Index: bootIndex, Term: bootTerm})
}

// settled reports whether every founder that has data knows of every start. Before that a loss is not detectable: a
// founder that has seen only the identity would take an emptied member for one that starts late.
func (op *operator) settled() bool {
	for _, n := range op.founders() {
		for _, o := range op.founders() {
			same := n.files.record.ID != 0 && n.files.record.ID == o.files.record.ID
			if same && !identity.HasRun(identity.View{Members: n.store.members}.Member(o.id)) {
				return false
			}
		}
	}
	return true
}

func (op *operator) empty() {
	if op.settled() {
		op.s.counts.Emptied++
		op.replace(op.some(), (*member).createEmpty)
	}
}

// recreate empties all founders once a member has stopped for good, so that the next mistake finds a working cluster.
func (op *operator) recreate() {
	if slices.ContainsFunc(op.founders(), func(n *member) bool { return n.files.marker != identity.Same }) {
		op.replace(op.founders(), (*member).createEmpty)
	}
}

func (n *member) createEmpty() { n.createFounder(&checkpoint{revision: 1, compact: -1}, clusterID) }

// restore restores a snapshot, often the same one again, for some founders. The cluster id depends on the snapshot alone.
func (op *operator) restore() {
	if !op.settled() {
		return
	}
	if op.snapshot == nil || op.s.chance(0.3) {
		op.snapshot = op.s.pick().store
	}
	op.s.counts.Restores++
	op.replace(op.some(), func(n *member) { n.createFounder(op.snapshot, clusterID+uint64(op.snapshot.revision)) })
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
	members := op.some()
	for _, n := range members {
		old, ok := op.copies[n.id]
		undetectable := func(o *member) bool {
			return !slices.Contains(members, o) && o.files.record.ID == old.files.record.ID && o.files.reported[n.id] <= old.index
		}
		if !ok || slices.ContainsFunc(op.s.current(), undetectable) {
			return
		}
	}
	op.s.counts.Rollbacks++
	op.replace(members, func(n *member) {
		old := op.copies[n.id]
		n.disk, n.store, n.files = old.disk, old.store, old.files
	})
	clear(op.copies)
}

// grow adds an unused machine to a cluster of fewer than three members.
func (op *operator) grow() {
	s := op.s
	leader, i := s.leader(), slices.IndexFunc(s.nodes, func(n *member) bool { return n.gone && !n.unwanted })
	if leader == nil || !leader.cluster.ready || len(leader.mach.Members()) >= 3 || i < 0 {
		return
	}
	n := s.nodes[i]
	n.unwanted = true
	leader.propose(command(state.KindMemberAdd, &state.MemberChange{ID: n.id, PeerURLs: peerURLs(n.id)}), func(o outcome, r *state.Result) {
		if o == applied && r != nil && r.Err == nil {
			s.counts.Joined++
			n.files.clusterID, n.files.record = leader.files.clusterID, leader.files.record
			n.join(leader.mach.Members())
		}
	})
}

// force restarts a member with force-new-cluster, whatever the others do, as datadir and cluster.ForceConfig do it.
func (op *operator) force(n *member) bool {
	s := op.s
	if n.store.index < bootIndex {
		return false
	}
	n.kill()
	defer n.restart()
	n.process = process{history: n.store.history}
	rec, _ := n.recover()
	n.mach, _ = n.store.load(n.machineConfig())
	for _, raw := range rec.Entries {
		if e, _ := replica.Decode(raw); e.Index > n.index() {
			op.applying(n, e, nil)
			node.Apply(n.mach, &e, decodeCommands(e))
		}
	}
	self, replaced := n.self(0), n.files.record
	replaced.ID = cmp.Or(replaced.ID, identity.InLog(rec.Entries))
	self.ID = replaced.ID
	if identity.NothingToForce(self) {
		return false
	}
	p := n.poll(self.Members)
	if !s.Mutant.is(ForceUnchecked) && (identity.MayForce(self, p) != nil || p.Loading > 0) {
		s.counts.ForcesRefused++
		return false
	}
	op.forcing(n)
	s.counts.Forces++
	n.files.record, n.files.marker, n.told = replaced.Forced(self.Members), identity.Same, false
	index, term := n.mach.Applied()
	index, term = index+1, max(term, rec.HardState.GetTerm())
	n.mach.Apply(index, term, []state.Command{command(state.KindMemberReset, &state.MemberChange{ID: n.id})})
	n.store = n.store.save(n.mach.TakeChanges())
	n.store.history = &link{before: n.history, index: index}
	reset := wal.Batch{Reset: &wal.Base{Index: index, Term: term}, HardState: &raftpb.HardState{Term: &term, Commit: &index}}
	if err := n.wal.Append(reset, true); err != nil {
		panic(err)
	}
	return true
}

func decodeCommands(e replica.Entry) (commands []state.Command) {
	for _, data := range e.Commands {
		c, err := state.DecodeCommand(data)
		if err != nil {
			panic(err)
		}
		commands = append(commands, c)
	}
	return commands
}

func (s *sim) anyPut() *pb.PutRequest {
	return &pb.PutRequest{Key: fmt.Append(nil, "k", s.rng.IntN(s.Keys)), Value: []byte(s.value())}
}

// finish checks liveness. Without mistakes every member serves, and after any of them the manual's recovery works.
func (op *operator) finish() {
	s := op.s
	const patience = 30 * electionTimeout
	serves := func(n *member) bool { return n.up && n.cluster.ready }
	if !slices.ContainsFunc(s.nodes, func(n *member) bool { return n.tampered }) && s.counts.Forces == 0 {
		if !s.await(patience, func() bool { return !slices.ContainsFunc(s.current(), func(n *member) bool { return !serves(n) }) }) {
			s.violate("liveness", "without a mistake, not all members serve: %s", s.describe())
		}
		return
	}
	s.runUntil(s.now + time.Second) // all meet
	survivor := slices.MaxFunc(s.current(), func(a, b *member) int { return int(a.store.index) - int(b.store.index) })
	for _, n := range s.nodes {
		n.kill()
		n.gone = n != survivor
	}
	s.runUntil(s.now + 5*s.Loading)
	for _, n := range s.nodes {
		n.kill()
	}
	if survivor.store.revision == 1 {
		return // no write has survived
	}
	if !op.force(survivor) || !s.await(patience, func() bool { return serves(survivor) }) {
		s.violate("liveness", "member %d does not serve after it was forced alone", survivor.id)
	}
}

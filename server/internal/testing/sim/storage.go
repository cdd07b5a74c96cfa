package sim

import (
	"errors"
	"fmt"
	"slices"
	"sort"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/testing/disktest"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// bootIndex and bootTerm are where every member's log starts: behind a checkpoint of an empty store.
const (
	bootIndex = 1
	bootTerm  = 1
	clusterID = 0xc1
	logDir    = "/wal"
)

var (
	errSync  = errors.New("sim: sync failed")
	errRead  = errors.New("sim: read failed")
	errCrash = errors.New("sim: crashed in the middle")
)

// checkpoint is a durable checkpoint: what the server has in bbolt. Immutable; a save makes another.
type checkpoint struct {
	index, term       uint64
	revision, compact int64
	rows              []*state.Version // in revision order
	leases            []state.LeaseInfo
	members           []state.Member
	removed           []uint64
	conf              *raftpb.ConfState
	version           state.ClusterVersion
	timeline          state.Timeline
	quotas            []state.Quota // without Used
	history           *link         // for the oracles
}

// save returns the checkpoint after the changes, as one transaction would leave it.
func (c *checkpoint) save(ch state.Changes) *checkpoint {
	next := &checkpoint{
		index: ch.Index, term: ch.Term, revision: ch.Revision, compact: ch.Compact,
		members: slices.DeleteFunc(slices.Clone(c.members), func(m state.Member) bool {
			return slices.Contains(ch.RemovedMembers, m.ID)
		}),
		removed: append(slices.Clone(c.removed), ch.RemovedMembers...),
		version: max(c.version, ch.ClusterVersion), timeline: c.timeline, quotas: c.quotas,
	}
	if ch.Quotas != nil {
		next.quotas = slices.Clone(*ch.Quotas)
		for i := range next.quotas {
			next.quotas[i].Used = 0
		}
	}
	if ch.Timeline != nil {
		next.timeline = ch.Timeline
	}
	removed := make(map[state.Revision]bool, len(ch.Removed))
	for _, rev := range ch.Removed {
		removed[rev] = true
	}
	next.rows = make([]*state.Version, 0, len(c.rows)+len(ch.Versions))
	for _, rows := range [][]*state.Version{c.rows, ch.Versions} {
		for _, v := range rows {
			if !removed[v.Revision()] {
				next.rows = append(next.rows, v)
			}
		}
	}
	changed := make(map[int64]bool)
	for _, l := range ch.Leases {
		changed[l.ID] = true
	}
	for _, id := range ch.RevokedLeases {
		changed[id] = true
	}
	for _, l := range c.leases {
		if !changed[l.ID] {
			next.leases = append(next.leases, l)
		}
	}
	next.leases = append(next.leases, ch.Leases...)
	for _, m := range ch.Members {
		if i := slices.IndexFunc(next.members, func(old state.Member) bool { return old.ID == m.ID }); i >= 0 {
			next.members[i] = m
		} else {
			next.members = append(next.members, m)
		}
	}
	next.conf = confOf(next.members)
	return next
}

// confOf is raft's configuration of these members.
func confOf(members []state.Member) *raftpb.ConfState {
	return replica.ConfState(state.New(state.Config{Members: members}).Voters())
}

// load rebuilds the machine from the checkpoint.
func (c *checkpoint) load(cfg state.Config) (*state.Machine, error) {
	l := state.NewLoader(cfg)
	l.ClusterVersion(c.version)
	l.Timeline(c.timeline)
	if err := l.Quotas(c.quotas); err != nil {
		return nil, fmt.Errorf("quotas: %w", err)
	}
	for _, m := range c.members {
		if err := l.Member(m); err != nil {
			return nil, fmt.Errorf("member: %w", err)
		}
	}
	for _, id := range c.removed {
		if err := l.RemovedMember(id); err != nil {
			return nil, fmt.Errorf("removed member: %w", err)
		}
	}
	for _, info := range c.leases {
		if err := l.Lease(info); err != nil {
			return nil, fmt.Errorf("lease: %w", err)
		}
	}
	for _, v := range c.rows {
		if err := l.Version(v.Fields()); err != nil {
			return nil, fmt.Errorf("version: %w", err)
		}
	}
	return l.Finish(c.index, c.term, c.revision, c.compact)
}

// archive shows a node's checkpoint to its machine.
type archive struct{ n *member }

// Version implements state.Archive.
func (a archive) Version(rev state.Revision) (*state.Version, error) {
	rows := a.n.store.rows
	i := sort.Search(len(rows), func(i int) bool { return rows[i].Revision().Compare(rev) >= 0 })
	if i < len(rows) && rows[i].Revision() == rev {
		return rows[i], nil
	}
	return nil, nil
}

// Scan implements state.Archive.
func (a archive) Scan(from, to int64, fn func(*state.Version) bool) error {
	rows := a.n.store.rows
	i := sort.Search(len(rows), func(i int) bool { return rows[i].Mod >= from })
	for ; i < len(rows) && rows[i].Mod <= to; i++ {
		if !fn(rows[i]) {
			break
		}
	}
	return nil
}

func (n *member) walConfig() wal.Config {
	return wal.Config{
		FS: n.disk, Dir: logDir, Identity: wal.Identity{ClusterID: clusterID, MemberID: n.id},
		SegmentBytes: n.s.SegmentBytes, Inline: true, Salt: n.s.rng.Uint64, Checkpointed: n.store.index,
	}
}

func (n *member) machineConfig() state.Config {
	return state.Config{HistoryBytes: n.s.HistoryBytes, Archive: archive{n}, ClusterID: clusterID}
}

// create makes the member's empty storage.
func (n *member) create() {
	n.store = &checkpoint{index: bootIndex, term: bootTerm, revision: 1, compact: -1}
	for i := range n.s.Members {
		n.store.members = append(n.store.members, state.Member{ID: uint64(i + 1), Name: fmt.Sprint("m", i+1)})
	}
	n.store.conf = confOf(n.store.members)
	n.createLog(wal.Base{Index: bootIndex, Term: bootTerm})
}

func (n *member) createLog(base wal.Base) {
	log, err := wal.Create(n.walConfig(), base)
	if err != nil {
		panic(err)
	}
	if err := log.Close(); err != nil {
		panic(err)
	}
}

// recover opens the storage and returns what the replica continues from; false if the log is damaged.
func (n *member) recover() (replica.Recovered, bool) {
	log, rec, err := wal.Open(n.walConfig())
	if n.corruption != nil && !n.checkRecovery(rec, err) {
		return replica.Recovered{}, false
	}
	if err != nil {
		n.s.violate("log", "member %d: recovery refuses a log that nobody damaged: %v", n.id, err)
	}
	n.wal = log
	n.openLedger(rec)
	out := replica.Recovered{
		Snapshot:  replica.Snapshot{Index: n.store.index, Term: n.store.term, ConfState: n.store.conf},
		BaseIndex: rec.Base.Index, BaseTerm: rec.Base.Term, Entries: rec.Entries, HardState: rec.HardState,
	}
	if !out.Continues() { // a crash between the installation of a checkpoint and the log's restart behind it
		n.s.counts.Reached[InstallInterrupted]++
		base := wal.Base{Index: n.store.index, Term: n.store.term}
		if err := n.appendWAL(wal.Batch{Reset: &base, HardState: rec.HardState}, true, nil); err != nil {
			panic(err)
		}
		out.BaseIndex, out.BaseTerm, out.Entries = base.Index, base.Term, nil
	}
	return out, true
}

// memberWAL is the node's WAL: the real one, on a disk that takes time.
type memberWAL struct{ n *member }

// Append implements node.WAL. The batch reaches the disk when the write ends.
func (w memberWAL) Append(b wal.Batch, sync bool) error {
	n, s := w.n, w.n.s
	takes := 5 * time.Microsecond
	if sync {
		takes = min(n.slow*(s.Sync/4+s.around(s.Sync)), maxSync)
	}
	if sync && s.faulty && s.chance(s.SlowSyncs) {
		takes = min(20*takes, maxSync)
	}
	n.checkWrite(b)
	n.appending(b)
	if s.Mutant.write(n, &b, &sync, takes) {
		return nil
	}
	n.batch = &b
	n.waitForDisk(func(done func()) {
		s.afterOn(n, takes, func() {
			if !n.diskStall.holds(done) {
				done()
			}
		})
	})
	n.batch = nil
	return n.appendWAL(b, sync, func(op disktest.Op) error {
		if n.failSync && op.Kind == disktest.OpSync {
			s.counts.SyncFailures++
			n.syncFailed = true
			return errSync
		}
		return nil
	})
}

// checkWrite requires that the member could start from its WAL if the batch were the last.
func (n *member) checkWrite(b wal.Batch) {
	if n.syncFailed {
		n.s.violate("durable", "member %d writes its WAL after a failed sync", n.id)
	}
	if len(b.Entries) == 0 {
		return
	}
	if last := b.Entries[len(b.Entries)-1].GetIndex(); b.HardState.GetCommit() > last {
		n.s.violate("durable", "member %d writes the commit index %d with entries up to %d", n.id, b.HardState.GetCommit(), last)
	}
}

// retainedPerSegment is how many bytes that a node retains stand for one simulated segment. A small store thus retains
// nothing for absent followers, so that they need checkpoints too, and a few segments for those that catch up.
const retainedPerSegment = 32 << 20

// ReleaseBeyond implements node.WAL.
func (w memberWAL) ReleaseBeyond(index uint64, retain int64) error {
	return w.n.wal.ReleaseBeyond(index, retain/retainedPerSegment*w.n.s.SegmentBytes)
}

// Read implements node.WAL, in pieces small enough that a follower needs several.
func (w memberWAL) Read(after, last uint64, maxBytes int) (uint64, []*raftpb.Entry, error) {
	n := w.n
	if n.s.faulty && n.s.chance(n.s.ReadFailures) {
		n.s.counts.FailedReads++
		return 0, nil, errRead
	}
	term, entries, err := n.wal.Read(after, last, min(maxBytes, int(n.s.SegmentBytes)/4))
	if err == nil {
		n.s.counts.Loads++
	} else if !errors.Is(err, wal.ErrNotHeld) && !errors.Is(err, errSync) {
		n.s.violate("log", "member %d cannot read entries after %d: %v", n.id, after, err)
	}
	return term, entries, err
}

func (n *member) saveLater() {
	n.s.afterOn(n, n.s.Checkpoints/2+n.s.around(n.s.Checkpoints), func() {
		n.saveLater()
		n.hub.Age()
		n.save()
	})
}

// save makes a checkpoint of what changed, as the checkpointer does: the changes are taken at once, durable later, and
// worth nothing if a received checkpoint was installed in between.
func (n *member) save() {
	if n.saving {
		return
	}
	ch := n.mach.TakeChanges()
	if ch.Empty() {
		return
	}
	n.saving = true
	installs, history := n.installs, n.history
	n.s.afterOn(n, n.s.around(n.s.SaveTime), func() {
		n.saving = false
		if n.installs != installs {
			return
		}
		n.s.Mutant.save(n, &ch)
		if ch.Index < n.store.index {
			n.s.violate("state", "member %d saves index %d over %d", n.id, ch.Index, n.store.index)
		}
		n.store = n.store.save(ch)
		n.store.history = history
		n.s.counts.Checkpoints++
		n.s.note("checkpoint", n.id, ch.Index, uint64(len(n.store.rows)))
		n.mach.Archived(ch.Revision)
		n.driver.Checkpointed(replica.Snapshot{Index: ch.Index, Term: ch.Term, ConfState: n.store.conf}, 0)
		n.reconfigured = true
		n.passed(Checkpointed)
	})
}

// install is the node's Install hook. The appender waits while the applier replaces the machine.
func (n *member) install(snapshot *raftpb.Snapshot) error {
	// A stream that is suspended in the archive holds the lock of Hub.Replace, and a wait for a real lock would stop the run.
	n.installing = true
	n.blockUntil(func() bool { return n.archiveReads == 0 })
	err := n.driver.Replace(func() error {
		return n.hub.Replace(func() error { return n.adopt(snapshot) })
	})
	n.installing = false
	n.waitForDisk(func(done func()) { n.s.afterOn(n, n.s.around(n.s.Sync), done) })
	return err
}

// adopt replaces the machine with that of a received checkpoint.
func (n *member) adopt(snapshot *raftpb.Snapshot) (err error) {
	n.claim(snapshot)
	n.mach, err = n.store.load(n.machineConfig())
	if err != nil {
		n.s.violate("state", "member %d cannot load an installed checkpoint: %v", n.id, err)
	}
	n.s.counts.Snapshots++
	if len(n.store.quotas) > 0 {
		n.s.counts.QuotaInstalls++
	}
	n.s.countIf(n.hub.Stats().Watchers > 0 && n.mach.History().First() > n.hub.Revision()+1, SnapshotPassedWatchers)
	n.s.observer.loaded(n)
	n.driver.Adopt(n.mach)
	n.reconfigured = true
	n.passed(SnapshotInstalled)
	return nil
}

// claim makes a received checkpoint the member's own, atomically, before the log is restarted behind it.
func (n *member) claim(snapshot *raftpb.Snapshot) {
	index := snapshot.GetMetadata().GetIndex()
	ck := n.received[index]
	switch {
	case ck == nil:
		n.s.violate("log", "member %d is to install a checkpoint at %d that it never received", n.id, index)
	case ck.index < n.store.index:
		n.s.violate("log", "member %d goes back from the checkpoint at %d to one at %d", n.id, n.store.index, ck.index)
	}
	n.store = ck
	for at := range n.received { // a newer one may be on its way through raft already
		if at <= index {
			delete(n.received, at)
		}
	}
	n.installs++
}

package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// removalGrace is how long a removed member, and its connections, last after the removal was applied: it still has
// to learn of it, and to respond to the client that asked.
const removalGrace = time.Second

// Node is what a Cluster needs of raft.
type Node interface {
	Start()
	Leader() uint64
	Leading() bool
	Confirm(ctx context.Context) error
	Status(ctx context.Context) (replica.Status, error)
	ProposeInTerm(c state.Command, term uint64, to rpcresult.Completion) (node.Pending, error)
}

// Leadership moves the leader.
type Leadership interface {
	HandOver(ctx context.Context, reason string) bool
	TakeOver(ctx context.Context, leader uint64)
	MoveLeader(ctx context.Context, to uint64) error
	SkipToTerm(term uint64)
}

// Transport is the connections to the peers.
type Transport interface {
	SetPeers(urls map[uint64][]string)
	SetRemoved(ids []uint64)
	Active(id uint64) (since time.Time, ok bool)
	Version(id uint64) uint32
	Call(ctx context.Context, to uint64, method byte, body []byte) ([]byte, error)
}

// PeerIndexStore keeps the peers' reported indexes across restarts. It may lose updates.
type PeerIndexStore interface {
	PeerIndexes() map[uint64]uint64
	SavePeerIndexes(map[uint64]uint64) error
}

// Config is everything that a Cluster uses.
type Config struct {
	// Identity has etcd's ids of cluster and member, and Guard the cluster's random identity.
	Identity wal.Identity
	Guard    *identity.Guard
	// InitialCluster names further peers to ask when none of the known ones responds.
	InitialCluster string
	// Stored is what the directory held at the start, and Settings describe the member to identity.Decide.
	Stored   identity.Stored
	Settings identity.Settings
	// ListsPeers says that the member would have peers to ask if it were Empty.
	ListsPeers bool
	// PeersBound is as in BootstrapConfig. NewPeerAddress says that no other member can know this one's address.
	PeersBound, NewPeerAddress bool
	// StartIndex and StartCommit are the last index of the WAL and its commit index at the start.
	StartIndex, StartCommit         uint64
	LooseReconfigCheck              bool
	MaxLearners, MaxVersion         int
	RequestTimeout, ElectionTimeout time.Duration

	Node        Node
	Leadership  Leadership
	Store       *node.Store
	Transport   Transport
	Network     peer.Network
	PeerIndexes PeerIndexStore
	// Propose proposes with the permissions of the client in ctx, ProposeAsMember without a check. Both wait for the result.
	Propose, ProposeAsMember func(context.Context, state.Command) (proto.Message, error)

	// RecordRemoval makes it durable that the member was removed. It is called at most once.
	RecordRemoval func(reason error)
	// Removed, DataLost and Fail must end the member. applied says that it has applied its own removal.
	Removed  func(reason error, applied bool)
	DataLost func(reason error)
	Fail     func(error)
	// FallBack must end an undecided founder, and replace its seed by next, or by none if that is nil.
	FallBack func(next *datadir.Seed, reason error)
	// RoundTrip gets the result of each probe.
	RoundTrip func(member string, seconds float64)
	Logger    *slog.Logger
}

// Cluster is one member's view of the membership. Its methods are safe for concurrent use once Follow was called.
type Cluster struct {
	cfg     Config
	log     *slog.Logger
	stopped context.Context // ends with the member

	learner atomic.Bool // this member is one
	version atomic.Uint32
	// admitted is set once the member may take part in raft, and barred for good when it must not any more.
	admitted, barred atomic.Bool
	undecided        undecided
	lost             sync.Once
	candidate        identity.ID // what this member proposes if its cluster has no identity
	foreignLog       loglimit.Throttle

	unknown    chan uint64 // capacity 1: an unknown peer has connected
	mismatched chan uint64 // capacity 1: a peer's message had another identity
	pings      pings

	rejected context.Context // ends when a peer has said that this member was removed
	reject   context.CancelFunc
	leaving  sync.Once

	mu  sync.Mutex // protects set, and orders the updates of the transport
	set *memberSet
}

// New returns a Cluster whose work ends with stopped.
func New(stopped context.Context, cfg Config) *Cluster {
	c := &Cluster{cfg: cfg, log: cfg.Logger, stopped: stopped, candidate: identity.NewID()}
	c.unknown, c.mismatched = make(chan uint64, 1), make(chan uint64, 1)
	c.rejected, c.reject = context.WithCancel(context.Background())
	c.admitted.Store(!cfg.Stored.Undecided())
	c.pings = pings{wake: wakeup.New(), passed: make(map[uint64]bool), reported: cfg.PeerIndexes.PeerIndexes()}
	return c
}

// Run does the background work, and returns when the member has ended.
func (c *Cluster) Run() {
	var wg sync.WaitGroup
	wg.Go(c.awaitDecision)
	wg.Go(c.resolveUnknown)
	wg.Go(c.verifyMismatched)
	wg.Go(c.checkRevisions)
	wg.Go(c.warnWhileForced)
	c.probe()
	wg.Wait()
}

// Version is the cluster version as applied here: the gate for a command or format that is new in some version.
func (c *Cluster) Version() state.ClusterVersion { return state.ClusterVersion(c.version.Load()) }

// Identity implements rpc.Membership.
func (c *Cluster) Identity() string {
	if id := c.cfg.Guard.Record().ID; id != 0 {
		return id.String()
	}
	return ""
}

// Verified reports whether the member may take raft messages. It must not while it may have lost data, or once a
// peer has said that it was removed.
func (c *Cluster) Verified() bool { return c.admitted.Load() && !c.barred.Load() }

func hex(id uint64) string { return strconv.FormatUint(id, 16) }

// memberSet is the current and the removed members. It is immutable once published.
type memberSet struct {
	members []state.Member
	removed []uint64
	learned []state.Member // from peers, ahead of the log; see resolveUnknown

	timeline state.Timeline
}

func (r *memberSet) all() []state.Member { return append(slices.Clone(r.members), r.learned...) }

func (r *memberSet) knows(id uint64) bool {
	return slices.ContainsFunc(r.all(), func(m state.Member) bool { return m.ID == id }) || slices.Contains(r.removed, id)
}

func (c *Cluster) current() *memberSet {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.set
}

// Members returns the members without waiting for the applier. The caller must not change the slice.
func (c *Cluster) Members() []state.Member { return c.current().members }

// Self returns this member as the cluster knows it.
func (c *Cluster) Self() state.Member {
	members := c.Members()
	if i := slices.IndexFunc(members, c.isSelf); i >= 0 {
		return members[i]
	}
	return state.Member{ID: c.cfg.Identity.MemberID, Name: c.cfg.Settings.Name}
}

func (c *Cluster) isSelf(m state.Member) bool { return m.ID == c.cfg.Identity.MemberID }

// others returns all members that the transport connects to.
func (c *Cluster) others() []state.Member { return slices.DeleteFunc(c.current().all(), c.isSelf) }

func peerURLsOf(members []state.Member) (urls []string) {
	for _, m := range members {
		urls = append(urls, m.PeerURLs...)
	}
	return urls
}

// Follow brings the transport in step with each applied membership, in order.
func (c *Cluster) Follow(applied *node.Membership) {
	r := &memberSet{members: applied.Members, removed: applied.Removed, timeline: applied.Timeline}
	if err := c.cfg.Guard.Follow(r.members); err != nil {
		c.cfg.Fail(err)
	}
	if before := c.version.Swap(uint32(applied.Version)); before != 0 && before != uint32(applied.Version) {
		c.log.Info("cluster version raised", "from", before, "to", applied.Version)
	}
	if i := slices.IndexFunc(r.members, c.isSelf); i >= 0 {
		c.learner.Store(r.members[i].Learner)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.set
	if before == nil {
		before = &memberSet{removed: r.removed}
	}
	for _, m := range before.learned {
		if !r.knows(m.ID) { // not in the log yet
			r.learned = append(r.learned, m)
		}
	}
	c.set = r
	if len(before.removed) == len(r.removed) {
		c.connectMembers(r)
		return
	}
	// Connections to removed members close after removalGrace.
	lingering := &memberSet{members: slices.Clone(r.members), learned: r.learned, removed: before.removed}
	for _, m := range before.all() {
		if slices.Contains(r.removed, m.ID) {
			c.log.Info("member removed", "removed", hex(m.ID), "name", m.Name)
			lingering.members = append(lingering.members, m)
		}
	}
	c.connectMembers(lingering)
	time.AfterFunc(removalGrace, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.connectMembers(c.set)
	})
	if slices.Contains(r.removed, c.cfg.Identity.MemberID) {
		c.leave(errors.New("the cluster has committed its removal"), removalGrace)
	}
}

// leave records the member's removal, and ends it after a delay.
func (c *Cluster) leave(reason error, delay time.Duration) {
	c.leaving.Do(func() {
		reason = fmt.Errorf("%w; to bring it back, start it with an empty data-dir, and run `latchkey member add` unless `latchkey member replace` has done that", reason)
		c.cfg.RecordRemoval(reason)
		time.AfterFunc(delay, func() {
			if c.stopped.Err() == nil {
				c.cfg.Removed(reason, slices.Contains(c.current().removed, c.cfg.Identity.MemberID))
			}
		})
	})
}

// connectMembers updates the transport; mu is held.
func (c *Cluster) connectMembers(r *memberSet) {
	urls := make(map[uint64][]string)
	for _, m := range r.all() {
		urls[m.ID] = m.PeerURLs
	}
	c.cfg.Transport.SetRemoved(r.removed)
	c.cfg.Transport.SetPeers(urls)
}

// LogLost ends a member whose WAL is shorter than a peer knows it to have been.
func (c *Cluster) LogLost(evidence error) { c.dataLost(identity.RolledBack(c.Self(), evidence)) }

func (c *Cluster) dataLost(reason error) {
	c.barred.Store(true)
	c.lost.Do(func() { c.cfg.DataLost(reason) })
}

// expelled ends a member that a peer has told of its removal. A cluster that was replaced by force may still have a quorum,
// so its members take no further raft message and end at once.
func (c *Cluster) expelled(reason error, replaced bool) {
	c.barred.Store(true)
	if c.stopped.Err() != nil || c.rejected.Err() != nil {
		return
	}
	c.log.Info("a peer says that this member was removed", "reason", reason)
	c.reject()
	if replaced {
		c.leave(reason, 0)
	} else {
		c.leave(reason, removalGrace)
	}
}

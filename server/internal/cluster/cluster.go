package cluster

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// removalGrace is how long a removed member, and its connections, live on after the removal was applied: it still has
// to learn of it, and to respond to the client that asked.
const removalGrace = time.Second

// Node is what a Cluster needs of raft.
type Node interface {
	Leader() uint64
	Confirm(ctx context.Context) error
	Status(ctx context.Context) (replica.Status, error)
	ProposeInTerm(c state.Command, term uint64) (node.Pending, error)
}

// Leadership moves the leader.
type Leadership interface {
	HandOver(ctx context.Context, reason string) bool
	TakeOver(ctx context.Context, leader uint64)
	MoveLeader(ctx context.Context, to uint64) error
}

// Transport is the connections to the peers.
type Transport interface {
	SetPeers(urls map[uint64][]string)
	SetRemoved(ids []uint64)
	Active(id uint64) (since time.Time, ok bool)
	Version(id uint64) uint32
	Call(ctx context.Context, to uint64, method byte, body []byte) ([]byte, error)
}

// Config is everything that a Cluster uses.
type Config struct {
	Identity wal.Identity
	Name     string
	// InitialCluster names further peers to ask when none of the known ones responds.
	InitialCluster string
	// FirstStart says that the WAL is empty, so the member may have lost its data.
	FirstStart              bool
	LooseReconfigCheck      bool
	MaxLearners, MaxVersion int
	RequestTimeout          time.Duration

	Node       Node
	Leadership Leadership
	Store      *node.Store
	Transport  Transport
	Secure     peer.Secure
	// Propose proposes with the permissions of the client in ctx, ProposeAsMember without a check. Both wait for the result.
	Propose, ProposeAsMember func(context.Context, state.Command) (proto.Message, error)

	// Removed and DataLost must end the member. applied says that it has applied its own removal.
	Removed  func(applied bool)
	DataLost func(reason error)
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
	// unverified is set while the member may have lost data.
	unverified atomic.Bool

	unknown chan uint64 // capacity 1: an unknown peer has connected
	warned  uint64      // the last unknown peer about which no member could be asked; owned by resolveUnknown

	expulsion context.Context // ends when a peer has said that this member was removed
	expel     context.CancelFunc
	leaving   sync.Once

	rosterMu sync.Mutex // protects roster, and orders the calls that tell the transport
	roster   *roster
}

// New returns a Cluster whose work ends with stopped.
func New(stopped context.Context, cfg Config) *Cluster {
	c := &Cluster{cfg: cfg, log: cfg.Logger, stopped: stopped, unknown: make(chan uint64, 1)}
	c.expulsion, c.expel = context.WithCancel(context.Background())
	c.unverified.Store(cfg.FirstStart)
	return c
}

// Run does the background work, and returns when the member has ended.
func (c *Cluster) Run() {
	var wg sync.WaitGroup
	wg.Go(c.checkFirstStart)
	wg.Go(c.resolveUnknown)
	c.probe()
	wg.Wait()
}

// Version is the cluster version as applied here: the gate for a command or format that is new in some version.
func (c *Cluster) Version() state.ClusterVersion { return state.ClusterVersion(c.version.Load()) }

// Verified reports whether the member may take raft messages. It must not while it may have lost data.
func (c *Cluster) Verified() bool { return !c.unverified.Load() }

// Members returns the members without waiting for the applier. The caller must not change the slice.
func (c *Cluster) Members() []state.Member {
	c.rosterMu.Lock()
	defer c.rosterMu.Unlock()
	return c.roster.members
}

func (c *Cluster) leading() bool { return c.cfg.Node.Leader() == c.cfg.Identity.MemberID }

func (c *Cluster) connected(id uint64) bool {
	_, ok := c.cfg.Transport.Active(id)
	return ok
}

func hex(id uint64) string { return strconv.FormatUint(id, 16) }

// roster is the current and the removed members. It is immutable once published.
type roster struct {
	members []state.Member
	removed []uint64
	vouched []state.Member // that other members know; see resolveUnknown
	version state.ClusterVersion
}

func (r *roster) all() []state.Member { return append(slices.Clone(r.members), r.vouched...) }

func (r *roster) knows(id uint64) bool {
	return slices.ContainsFunc(r.all(), func(m state.Member) bool { return m.ID == id }) || slices.Contains(r.removed, id)
}

// Self returns this member as the cluster knows it.
func (c *Cluster) Self() state.Member {
	c.rosterMu.Lock()
	defer c.rosterMu.Unlock()
	for _, m := range c.roster.members {
		if m.ID == c.cfg.Identity.MemberID {
			return m
		}
	}
	return state.Member{ID: c.cfg.Identity.MemberID, Name: c.cfg.Name}
}

// otherPeerURLs returns the peer URLs of all other members.
func (c *Cluster) otherPeerURLs() (urls []string) {
	c.rosterMu.Lock()
	defer c.rosterMu.Unlock()
	for _, m := range c.roster.all() {
		if m.ID != c.cfg.Identity.MemberID {
			urls = append(urls, m.PeerURLs...)
		}
	}
	return urls
}

// Follow brings the transport in step with each applied membership, in order.
func (c *Cluster) Follow(applied *node.Membership) {
	r := &roster{members: applied.Members, removed: applied.Removed, version: applied.Version}
	if before := c.version.Swap(uint32(r.version)); before != 0 && before != uint32(r.version) {
		c.log.Info("cluster version raised", "from", before, "to", r.version)
	}
	id := c.cfg.Identity.MemberID
	for _, m := range r.members {
		if m.ID == id {
			c.learner.Store(m.Learner)
		}
	}
	c.rosterMu.Lock()
	defer c.rosterMu.Unlock()
	before := c.roster
	if before == nil {
		before = &roster{removed: r.removed}
	}
	for _, m := range before.vouched {
		if !r.knows(m.ID) { // the log has not come so far
			r.vouched = append(r.vouched, m)
		}
	}
	c.roster = r
	if len(before.removed) == len(r.removed) {
		c.connectMembers(r)
		return
	}
	// Connections to those who go end a little later.
	parting := &roster{members: slices.Clone(r.members), vouched: r.vouched, removed: before.removed}
	for _, m := range before.all() {
		if slices.Contains(r.removed, m.ID) {
			c.log.Info("member removed", "removed", hex(m.ID), "name", m.Name)
			parting.members = append(parting.members, m)
		}
	}
	c.connectMembers(parting)
	time.AfterFunc(removalGrace, func() {
		c.rosterMu.Lock()
		defer c.rosterMu.Unlock()
		c.connectMembers(c.roster)
	})
	if slices.Contains(r.removed, id) {
		c.leave()
	}
}

// leave ends a removed member after removalGrace.
func (c *Cluster) leave() {
	c.leaving.Do(func() {
		time.AfterFunc(removalGrace, func() {
			if c.stopped.Err() != nil {
				return
			}
			c.rosterMu.Lock()
			heard := c.roster != nil && slices.Contains(c.roster.removed, c.cfg.Identity.MemberID)
			c.rosterMu.Unlock()
			c.cfg.Removed(heard)
		})
	})
}

// connectMembers tells the transport; rosterMu is held.
func (c *Cluster) connectMembers(r *roster) {
	urls := make(map[uint64][]string)
	for _, m := range r.all() {
		urls[m.ID] = m.PeerURLs
	}
	c.cfg.Transport.SetRemoved(r.removed)
	c.cfg.Transport.SetPeers(urls)
}

// Expelled is told by the transport that a peer refuses this member for good.
func (c *Cluster) Expelled(by uint64) {
	if c.stopped.Err() == nil && c.expulsion.Err() == nil {
		c.log.Info("a peer says that this member was removed", "peer", hex(by))
		c.expel()
		c.leave()
	}
}

// Describe answers a member that wants to join and has no id yet. It
// tells of every change that is complete, if a quorum can be reached.
func (c *Cluster) Describe(ctx context.Context) ([]byte, error) {
	if c.cfg.Node.Leader() != 0 {
		if err := c.cfg.Node.Confirm(ctx); err != nil && ctx.Err() == nil {
			return nil, err
		}
	}
	return encodeMembers(c.cfg.Store.Members())
}

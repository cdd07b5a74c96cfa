package server

import (
	"context"
	"crypto/sha1"
	"encoding/binary"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

const (
	// defaultMaxLearners is etcd's.
	defaultMaxLearners = 1
	// farewell is how long a removed member, and its connections, live on after
	// its removal was applied: it still has to hear of it, and to tell the one
	// who asked.
	farewell = time.Second
)

// belonging is who belongs to the cluster, as far as this member knows, and how.
type belonging struct {
	learner atomic.Bool   // this member is one
	version atomic.Uint32 // the cluster's; see clusterVersion
	// unverified is set while the member may have lost data: it ignores raft messages then.
	unverified atomic.Bool
	acquaint   *acquaintance

	expulsion context.Context // ends when a peer has said that this member was removed
	expel     context.CancelFunc
	parting   sync.Once

	rosterMu sync.Mutex // protects roster, and that the transport is told in order
	roster   *roster
}

// roster is who the members are, and who they once were. It is not changed.
type roster struct {
	members []state.Member
	removed []uint64
	vouched []state.Member // that others know of; see acquaintance
	version state.ClusterVersion
}

func (r *roster) all() []state.Member { return append(slices.Clone(r.members), r.vouched...) }

func (r *roster) knows(id uint64) bool {
	return slices.ContainsFunc(r.all(), func(m state.Member) bool { return m.ID == id }) || slices.Contains(r.removed, id)
}

// self returns this member as the cluster knows it.
func (s *Server) self() state.Member {
	s.rosterMu.Lock()
	defer s.rosterMu.Unlock()
	for _, m := range s.roster.members {
		if m.ID == s.identity.MemberID {
			return m
		}
	}
	return state.Member{ID: s.identity.MemberID, Name: s.cfg.Name}
}

// otherPeerURLs returns the peer URLs of all other members.
func (s *Server) otherPeerURLs() (urls []string) {
	s.rosterMu.Lock()
	defer s.rosterMu.Unlock()
	for _, m := range s.roster.all() {
		if m.ID != s.identity.MemberID {
			urls = append(urls, m.PeerURLs...)
		}
	}
	return urls
}

// followMembers brings everything that depends on the members in step with what
// was applied; it is called for one roster after the other.
func (s *Server) followMembers(r *roster) {
	if before := s.version.Swap(uint32(r.version)); before != 0 && before != uint32(r.version) {
		s.log.Info("cluster version raised", "from", before, "to", r.version)
	}
	id := s.identity.MemberID
	for _, m := range r.members {
		if m.ID == id {
			s.learner.Store(m.Learner)
		}
	}
	s.rosterMu.Lock()
	defer s.rosterMu.Unlock()
	before := s.roster
	if before == nil {
		before = &roster{removed: r.removed}
	}
	for _, m := range before.vouched {
		if !r.knows(m.ID) { // the log has not come so far
			r.vouched = append(r.vouched, m)
		}
	}
	s.roster = r
	if len(before.removed) == len(r.removed) {
		s.connectMembers(r)
		return
	}
	// Connections to those who go end a little later.
	parting := &roster{members: slices.Clone(r.members), vouched: r.vouched, removed: before.removed}
	for _, m := range before.all() {
		if slices.Contains(r.removed, m.ID) {
			s.log.Info("member removed", "removed", hex(m.ID), "name", m.Name)
			parting.members = append(parting.members, m)
		}
	}
	s.connectMembers(parting)
	time.AfterFunc(farewell, func() {
		s.rosterMu.Lock()
		defer s.rosterMu.Unlock()
		s.connectMembers(s.roster)
	})
	if slices.Contains(r.removed, id) {
		s.part()
	}
}

// part ends a member that was removed, a little later. If it has heard of that in
// the log by then, it ends with all it has applied, so that its next start knows.
func (s *Server) part() {
	s.parting.Do(func() {
		time.AfterFunc(farewell, func() {
			if s.stopped.Err() != nil {
				return
			}
			s.rosterMu.Lock()
			heard := s.roster != nil && slices.Contains(s.roster.removed, s.identity.MemberID)
			s.rosterMu.Unlock()
			if heard {
				s.graceful.Store(true)
			}
			s.fail(ErrRemoved)
		})
	})
}

// connectMembers tells the transport; rosterMu is held.
func (s *Server) connectMembers(r *roster) {
	urls := make(map[uint64][]string)
	for _, m := range r.all() {
		urls[m.ID] = m.PeerURLs
	}
	s.peers.SetRemoved(r.removed)
	s.peers.SetPeers(urls)
}

// expelled is told by the transport that a peer refuses this member for good.
func (s *Server) expelled(by uint64) {
	if s.stopped.Err() == nil && s.expulsion.Err() == nil {
		s.log.Info("a peer says that this member was removed", "peer", hex(by))
		s.expel()
		s.part()
	}
}

// AddMember implements rpc.Membership.
func (b backend) AddMember(ctx context.Context, urls []string, learner bool) (*pb.Member, []*pb.Member, error) {
	urls, err := peerURLs(urls)
	if err != nil {
		return nil, nil, err
	}
	if err := b.mayAdd(learner); err != nil {
		return nil, nil, err
	}
	c := &state.MemberChange{
		ID: newMemberID(urls, time.Now()), PeerURLs: urls, Learner: learner, MaxLearners: b.cfg.Membership.MaxLearners,
	}
	members, err := b.changeMembers(ctx, state.KindMemberAdd, c)
	return &pb.Member{ID: c.ID, PeerURLs: urls, IsLearner: learner}, members, err
}

// RemoveMember implements rpc.Membership.
func (b backend) RemoveMember(ctx context.Context, id uint64) ([]*pb.Member, error) {
	if err := b.mayRemove(id); err != nil {
		return nil, err
	}
	if id == b.node.Leader() {
		b.deposeLeader(ctx, id)
	}
	if id == b.identity.MemberID {
		return b.removeItself(ctx)
	}
	return b.changeMembers(ctx, state.KindMemberRemove, &state.MemberChange{ID: id})
}

// removeItself removes this member. It need not hear that this was committed: a
// leader tells those who are removed no more, and the last that it told them may be
// older. Then a peer that refuses the next connection says so.
func (b backend) removeItself(ctx context.Context) ([]*pb.Member, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(b.expulsion, cancel)()
	id := b.identity.MemberID
	members, err := b.changeMembers(ctx, state.KindMemberRemove, &state.MemberChange{ID: id})
	if err == nil || b.expulsion.Err() == nil {
		return members, err
	}
	for _, m := range b.Members() {
		if m.ID != id {
			members = append(members, m.Proto())
		}
	}
	return members, nil
}

// UpdateMember implements rpc.Membership.
func (b backend) UpdateMember(ctx context.Context, id uint64, urls []string) ([]*pb.Member, error) {
	urls, err := peerURLs(urls)
	if err != nil {
		return nil, err
	}
	return b.changeMembers(ctx, state.KindMemberUpdate, &state.MemberChange{ID: id, PeerURLs: urls})
}

func (b backend) changeMembers(ctx context.Context, kind state.Kind, c *state.MemberChange) ([]*pb.Member, error) {
	r, err := b.Propose(ctx, state.Command{Kind: kind, Request: c})
	return membersOf(r, err)
}

func membersOf(r any, err error) ([]*pb.Member, error) {
	if err != nil {
		return nil, err
	}
	list, ok := r.(*pb.MemberListResponse)
	if !ok {
		return nil, fmt.Errorf("change of members was answered with %T", r)
	}
	return list.Members, nil
}

// newMemberID is different for every call: ids are never reused.
func newMemberID(urls []string, now time.Time) uint64 {
	sum := sha1.Sum(fmt.Appendf(nil, "%s %d", strings.Join(urls, ""), now.UnixNano()))
	return max(1, binary.BigEndian.Uint64(sum[:])&^(1<<63|3)) // the highest are raft's own
}

// peerURLs checks and sorts URLs as etcd does.
func peerURLs(raw []string) ([]string, error) {
	if len(raw) == 0 {
		return nil, rpc.ErrMemberBadURLs
	}
	urls := make([]string, len(raw))
	for i, r := range raw {
		u, err := url.Parse(strings.TrimSpace(r))
		if err != nil || !isPeerURL(u) {
			return nil, rpc.ErrMemberBadURLs
		}
		urls[i] = u.String()
	}
	slices.Sort(urls)
	return urls, nil
}

func isPeerURL(u *url.URL) bool {
	if isUnix(u) {
		return socketPath(u) != ""
	}
	_, _, err := net.SplitHostPort(u.Host)
	return err == nil && u.Path == "" && (u.Scheme == "http" || u.Scheme == "https")
}

// describeMembers answers a member that wants to join and has no id yet. It
// tells of every change that is complete, if a quorum can be reached.
func (s *Server) describeMembers(ctx context.Context) ([]byte, error) {
	if s.HasLeader() {
		if err := s.node.Confirm(ctx); err != nil && ctx.Err() == nil {
			return nil, err
		}
	}
	return encodeMembers(backend{s}.Members())
}

// deposeLeader has another member lead before the leader is removed, so that
// nobody waits for an election. If it does not come to that, the removal goes on
// all the same.
func (s *Server) deposeLeader(ctx context.Context, leader uint64) {
	if s.node.Leading() {
		s.node.HandOver(ctx, "the member is being removed")
		return
	}
	if s.learner.Load() {
		return
	}
	s.node.TakeOver(ctx, leader)
}

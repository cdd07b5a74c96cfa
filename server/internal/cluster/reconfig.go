package cluster

import (
	"context"
	"crypto/sha1"
	"encoding/binary"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

const (
	// healthInterval is how long a member must have been connected to count as
	// healthy when members change, as in etcd.
	healthInterval = 5 * time.Second
	// settledSession is longer than the session of a member that starts, finds that it has lost data, and exits.
	settledSession = time.Second
	// learnerLagMax is how long a learner may take to acknowledge a new entry if it is to be promoted.
	learnerLagMax = time.Second
)

// voters returns the voting members, and how many of them have ever started.
func voters(members []state.Member) (voting []state.Member, started int) {
	for _, m := range members {
		if m.Learner {
			continue
		}
		voting = append(voting, m)
		if m.Name != "" {
			started++
		}
	}
	return voting, started
}

func memberProtos(members []state.Member) (list []*pb.Member) {
	for _, m := range members {
		list = append(list, m.Proto())
	}
	return list
}

func quorum(n int) int { return n/2 + 1 }

// healthy counts the members that this one is connected to for long enough,
// itself included.
func (c *Cluster) healthy(members []state.Member) int {
	n := 0
	for _, m := range members {
		since, ok := c.cfg.Transport.Active(m.ID)
		if m.ID == c.cfg.Identity.MemberID || ok && time.Since(since) > healthInterval {
			n++
		}
	}
	return n
}

// ConnectedMembers returns the members with which this one has had a session for settledSession.
func (c *Cluster) ConnectedMembers() (ids []uint64) {
	for _, m := range c.others() {
		if since, ok := c.cfg.Transport.Active(m.ID); ok && time.Since(since) >= settledSession {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// mayAdd refuses, as etcd does, an addition that could cost the quorum: the new
// member counts as one that is down.
func (c *Cluster) mayAdd(learner bool) error {
	if c.cfg.LooseReconfigCheck {
		return nil
	}
	voting, started := voters(c.cfg.Store.Members())
	// One member may get a second: that is how a lost cluster is rebuilt.
	if !learner && started < quorum(len(voting)+1) && (started != 1 || len(voting) != 1) {
		return rpcresult.ErrNotEnoughStarted
	}
	if len(voting) > 1 && c.healthy(voting) < quorum(len(voting)+1) {
		return rpcresult.ErrUnhealthy
	}
	return nil
}

// mayRemove refuses, as etcd does, a removal after which the healthy members
// would not be a quorum.
func (c *Cluster) mayRemove(id uint64) error {
	if c.cfg.LooseReconfigCheck {
		return nil
	}
	members := c.cfg.Store.Members()
	if slices.ContainsFunc(members, func(m state.Member) bool { return m.ID == id && m.Learner }) {
		return nil
	}
	left, started := voters(slices.DeleteFunc(slices.Clone(members), func(m state.Member) bool { return m.ID == id }))
	if started < quorum(len(left)) {
		return rpcresult.ErrNotEnoughStarted
	}
	if _, connected := c.cfg.Transport.Active(id); id != c.cfg.Identity.MemberID && !connected {
		return nil // the current quorum does not depend on it
	}
	voting, _ := voters(members)
	if c.healthy(voting)-1 < quorum(len(voting)-1) {
		return rpcresult.ErrUnhealthy
	}
	return nil
}

// leaderRetry is the pause before a leader that was just elected, or just deposed, is asked again.
const leaderRetry = 20 * time.Millisecond

// promoteErrors are the errors of peer.CallPromote, by code; 0 is success.
var promoteErrors = []error{
	nil, node.ErrNotLeading, state.ErrMemberNotFound, state.ErrMemberRemoved, state.ErrMemberNotLearner,
	rpcresult.ErrLearnerNotReady, rpcresult.ErrNotEnoughStarted,
	rpcresult.ErrTimeout, rpcresult.ErrTimeoutLeaderFailed, rpcresult.ErrTooManyRequests,
}

// PromoteMember implements rpc.Membership.
func (c *Cluster) PromoteMember(ctx context.Context, id uint64) ([]*pb.Member, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, c.cfg.RequestTimeout, rpcresult.ErrTimeout)
	defer cancel()
	body := protowire.AppendVarint(nil, id)
	members, err := c.promoteBy(ctx, func() ([]byte, error) { return c.promoteOnce(ctx, body) }, c.membersNow)
	if err != nil {
		return nil, err
	}
	return c.awaitStored(ctx, voterChange{id: id}, members)
}

// promoteBy asks until a leader responds. After a lost response, a
// member that is not a learner was promoted.
func (c *Cluster) promoteBy(ctx context.Context, ask func() ([]byte, error), members func(context.Context) ([]*pb.Member, error)) ([]*pb.Member, error) {
	for lost := false; ; {
		response, err := ask()
		lost = lost || err != nil && !errors.Is(err, rpcresult.ErrNoLeader) && !errors.Is(err, peer.ErrNotConnected)
		if err == nil && len(response) > 0 && int(response[0]) < len(promoteErrors) {
			list := &pb.MemberListResponse{}
			if err = promoteErrors[response[0]]; err == nil {
				err = proto.Unmarshal(response[1:], list)
			}
			if lost && errors.Is(err, state.ErrMemberNotLearner) {
				return members(ctx)
			}
			if !errors.Is(err, node.ErrNotLeading) {
				return list.Members, err
			}
		}
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-c.stopped.Done():
			return nil, rpcresult.ErrStopped
		case <-time.After(leaderRetry):
		}
	}
}

// membersNow returns the members after all that was committed.
func (c *Cluster) membersNow(ctx context.Context) ([]*pb.Member, error) {
	if err := c.cfg.Node.Confirm(ctx); err != nil {
		return nil, err
	}
	return memberProtos(c.cfg.Store.Members()), nil
}

func (c *Cluster) promoteOnce(ctx context.Context, body []byte) ([]byte, error) {
	switch leader := c.cfg.Node.Leader(); leader {
	case 0:
		return nil, rpcresult.ErrNoLeader
	case c.cfg.Identity.MemberID:
		return c.ServePromote(ctx, body)
	default:
		return c.cfg.Transport.Call(ctx, leader, peer.CallPromote, body)
	}
}

// ServePromote serves peer.CallPromote.
func (c *Cluster) ServePromote(ctx context.Context, body []byte) ([]byte, error) {
	args, err := peer.ParseVarints(body, 1)
	if err != nil || len(args) != 1 {
		return nil, errors.New("malformed call")
	}
	response, err := c.promote(ctx, args[0])
	for code, known := range promoteErrors {
		if code > 0 && errors.Is(err, known) {
			return []byte{byte(code)}, nil
		}
	}
	if err != nil {
		return nil, fmt.Errorf("promote: %w", err)
	}
	return proto.MarshalOptions{}.MarshalAppend([]byte{0}, response)
}

// promote promotes a learner if this member leads and the learner is ready. The
// decision is bound to the term in which it was made.
func (c *Cluster) promote(ctx context.Context, id uint64) (proto.Message, error) {
	if err := c.cfg.Node.Confirm(ctx); err != nil {
		return nil, err
	}
	st, err := c.cfg.Node.Status(ctx)
	if err != nil {
		return nil, err
	}
	if st.Role != replica.Leader {
		return nil, node.ErrNotLeading
	}
	members := c.cfg.Store.Members()
	at := slices.IndexFunc(members, func(m state.Member) bool { return m.ID == id })
	voting, started := voters(members)
	switch {
	case at < 0:
		return nil, state.ErrMemberNotFound
	case !members[at].Learner:
		return nil, state.ErrMemberNotLearner
	}
	if err := c.checkLearner(ctx, id, st.Term); err != nil {
		return nil, err
	}
	if !c.cfg.LooseReconfigCheck && started+1 < quorum(len(voting)+1) {
		return nil, rpcresult.ErrNotEnoughStarted
	}
	return c.commitInTerm(ctx, state.Command{Kind: state.KindMemberPromote, Request: &state.MemberChange{ID: id}}, st.Term)
}

// checkLearner returns nil if a learner can do a voter's work: it acknowledges, within learnerLagMax, an entry that is
// committed after the call, and has published its name and URLs. Its share of the log, which etcd goes by, says little
// once the log is long.
func (c *Cluster) checkLearner(ctx context.Context, id, term uint64) error {
	if _, connected := c.cfg.Transport.Active(id); !connected {
		return rpcresult.ErrLearnerNotReady
	}
	noop := state.Command{Kind: state.KindRaise, Request: &pb.AlarmRequest{Action: pb.AlarmRequest_GET}}
	if _, err := c.commitInTerm(ctx, noop, term); err != nil {
		return err
	}
	index := c.cfg.Store.Applied()
	for deadline := time.Now().Add(learnerLagMax); ; {
		switch st, err := c.cfg.Node.Status(ctx); {
		case err != nil:
			return err
		case st.Role != replica.Leader || st.Term != term:
			return node.ErrNotLeading
		case slices.ContainsFunc(st.Peers, func(p replica.Peer) bool { return p.ID == id && p.Match >= index }) && c.hasStarted(id):
			return nil
		case time.Now().After(deadline):
			return rpcresult.ErrLearnerNotReady
		case !backoff.Sleep(ctx, leaderRetry):
			return context.Cause(ctx)
		}
	}
}

// hasStarted reports whether a member's publication is applied.
func (c *Cluster) hasStarted(id uint64) bool {
	return slices.ContainsFunc(c.cfg.Store.Members(), func(m state.Member) bool { return m.ID == id && m.Name != "" })
}

// commitInTerm returns once a command is applied, or node.ErrNotLeading if the term has ended before.
func (c *Cluster) commitInTerm(ctx context.Context, command state.Command, term uint64) (proto.Message, error) {
	p, err := c.cfg.Node.ProposeInTerm(command, term, nil)
	if err != nil {
		return nil, err
	}
	response, err := p.Wait(ctx)
	if errors.Is(err, node.ErrStale) {
		err = node.ErrNotLeading
	}
	return response, err
}

// Learner reports whether this member has no vote.
func (c *Cluster) Learner() bool { return c.learner.Load() }

// MoveLeader implements rpc.Mover.
func (c *Cluster) MoveLeader(ctx context.Context, to uint64) error {
	if !c.cfg.Node.Leading() {
		return rpcresult.ErrNotLeader
	}
	voting, _ := voters(c.cfg.Store.Members())
	if !slices.ContainsFunc(voting, func(m state.Member) bool { return m.ID == to }) {
		return rpcresult.ErrBadLeaderTransferee
	}
	return c.cfg.Leadership.MoveLeader(ctx, to)
}

// AddMember implements rpc.Membership.
func (c *Cluster) AddMember(ctx context.Context, urls []string, learner bool) (*pb.Member, []*pb.Member, error) {
	urls, err := peerURLs(urls)
	if err != nil {
		return nil, nil, err
	}
	if err := c.mayAdd(learner); err != nil {
		return nil, nil, err
	}
	change := &state.MemberChange{
		ID: newMemberID(urls, time.Now()), PeerURLs: urls, Learner: learner, MaxLearners: c.cfg.MaxLearners,
	}
	members, err := c.changeMembers(ctx, state.KindMemberAdd, change)
	if err == nil && !learner {
		members, err = c.awaitStored(ctx, voterChange{id: change.ID}, members)
	}
	return &pb.Member{ID: change.ID, PeerURLs: urls, IsLearner: learner}, members, err
}

// RemoveMember implements rpc.Membership.
func (c *Cluster) RemoveMember(ctx context.Context, id uint64) ([]*pb.Member, error) {
	members, err := c.commitRemoval(ctx, id)
	if err != nil {
		return nil, err
	}
	return c.awaitStored(ctx, voterChange{id: id, removal: true}, members)
}

// commitRemoval returns the remaining members once the removal is committed.
func (c *Cluster) commitRemoval(ctx context.Context, id uint64) ([]*pb.Member, error) {
	if err := c.mayRemove(id); err != nil {
		return nil, err
	}
	// Move the leader first, so that no request waits for an election. If that fails, the removal proceeds.
	switch {
	case id != c.cfg.Node.Leader():
	case c.cfg.Node.Leading():
		c.cfg.Leadership.HandOver(ctx, "the member is being removed")
	case !c.learner.Load():
		c.cfg.Leadership.TakeOver(ctx, id)
	}
	if id == c.cfg.Identity.MemberID {
		return c.removeSelf(ctx)
	}
	return c.changeMembers(ctx, state.KindMemberRemove, &state.MemberChange{ID: id})
}

// removeSelf removes this member. The leader sends nothing to a removed member, so it may never see the commit; then
// a peer's refusal of its next connection confirms the removal.
func (c *Cluster) removeSelf(ctx context.Context) ([]*pb.Member, error) {
	ctx, cancel := ctxjoin.WithCancel(ctx, c.rejected)
	defer cancel()
	id := c.cfg.Identity.MemberID
	members, err := c.changeMembers(ctx, state.KindMemberRemove, &state.MemberChange{ID: id})
	if err == nil || c.rejected.Err() == nil {
		return members, err
	}
	return memberProtos(slices.DeleteFunc(c.cfg.Store.Members(), c.isSelf)), nil
}

// UpdateMember implements rpc.Membership.
func (c *Cluster) UpdateMember(ctx context.Context, id uint64, urls []string) ([]*pb.Member, error) {
	urls, err := peerURLs(urls)
	if err != nil {
		return nil, err
	}
	return c.changeMembers(ctx, state.KindMemberUpdate, &state.MemberChange{ID: id, PeerURLs: urls})
}

func (c *Cluster) changeMembers(ctx context.Context, kind state.Kind, change *state.MemberChange) ([]*pb.Member, error) {
	r, err := c.cfg.Propose(ctx, state.Command{Kind: kind, Request: change})
	if err != nil {
		return nil, err
	}
	list, ok := r.(*pb.MemberListResponse)
	if !ok {
		return nil, fmt.Errorf("unexpected response %T to a membership change", r)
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
		return nil, rpcresult.ErrMemberBadURLs
	}
	urls := make([]string, len(raw))
	for i, r := range raw {
		u, err := url.Parse(strings.TrimSpace(r))
		if err != nil || !endpoint.IsPeer(u) {
			return nil, rpcresult.ErrMemberBadURLs
		}
		urls[i] = u.String()
	}
	slices.Sort(urls)
	return urls, nil
}

package client

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client/internal/conn"
)

// Member is a member of the cluster.
type Member struct {
	ID         uint64
	Name       string // empty while the member has not started yet
	PeerURLs   []string
	ClientURLs []string
	Learner    bool
}

// Status is a member's report about itself.
type Status struct {
	Endpoint  string
	ClusterID uint64
	MemberID  uint64
	Leader    uint64 // the member that it considers the leader; zero for none
	Version   string // of etcd, or of etcd's API on Latchkey
	Learner   bool
	Revision  Revision
	Term      uint64 // raft term
	Index     uint64 // last committed entry of its raft log
	Applied   uint64 // last applied entry
	Size      int64  // database size in bytes
	SizeInUse int64  // bytes of Size that are in use
	Errors    []string

	// LatchkeyVersion is the release that the member runs, and ClusterVersion the highest version of commands and formats
	// that all members support. Both are zero on etcd, and behind a proxy that drops metadata.
	LatchkeyVersion string
	ClusterVersion  int

	// BackupInterval is the time between the backups that the member writes by itself, and LastBackup when its newest one
	// began, by the caller's clock. Each is zero for none. Like Certificates, they are also zero where LatchkeyVersion is.
	BackupInterval time.Duration
	LastBackup     time.Time
	Certificates   []CertificateExpiry
	// Connected are the other members to which it has been connected for at least a second.
	Connected []uint64
	// Accounts are the few users that hold the largest part of one of the member's limits, the largest first. It is empty
	// unless the caller is root or authentication is off.
	Accounts []AccountUsage
}

// AccountUsage is what one user holds at a member.
type AccountUsage struct {
	// User is the user's name, or "(all clients)", "(no login)" or "(unidentified)" for callers that have none.
	User        string
	MemoryBytes int64 // of calls, streams and unwritten events
	Watches     int64
	Leases      int64  // in the whole cluster
	Refusals    uint64 // since the member started
}

// CertificateExpiry is when a certificate that a member uses expires.
type CertificateExpiry struct {
	// Use is "clients" or "members" for the member's own certificate on each kind of connection. With "-ca" appended it is
	// the first of the trusted authorities to expire, and with "-outgoing" a separate certificate to connect with.
	Use      string
	NotAfter time.Time
}

// Members lists the members of the cluster. The read is linearizable. It is a request.
func (c *Client) Members(ctx context.Context) ([]Member, error) {
	var resp pb.MemberListResponse
	if err := c.core.call(ctx, methodMembers, &pb.MemberListRequest{Linearizable: true}, &resp); err != nil {
		return nil, err
	}
	return membersOf(resp.Members), nil
}

func membersOf(list []*pb.Member) []Member {
	out := make([]Member, len(list))
	for i, m := range list {
		out[i] = Member{ID: m.ID, Name: m.Name, PeerURLs: m.PeerURLs, ClientURLs: m.ClientURLs, Learner: m.IsLearner}
	}
	return out
}

// AddMember adds a member with the given peer URLs, as a voter or as a learner, which replicates data but does not vote
// until promoted. It returns the new member and the full member list, which the new member needs at startup. If too few
// members are healthy, the error is [ErrUnavailable] and not [ErrUncertain]. It is a request.
func (c *Client) AddMember(ctx context.Context, peerURLs []string, learner bool) (added Member, all []Member, err error) {
	var resp pb.MemberAddResponse
	req := &pb.MemberAddRequest{PeerURLs: peerURLs, IsLearner: learner}
	if err := c.core.call(ctx, methodAddMember, req, &resp); err != nil {
		return Member{}, nil, err
	}
	return membersOf([]*pb.Member{resp.Member})[0], membersOf(resp.Members), nil
}

// RemoveMember removes a member permanently and returns the remaining members. The member stops, and its id is never
// reused. It is a request.
func (c *Client) RemoveMember(ctx context.Context, id uint64) ([]Member, error) {
	var resp pb.MemberRemoveResponse
	if err := c.core.call(ctx, methodRemove, &pb.MemberRemoveRequest{ID: id}, &resp); err != nil {
		return nil, err
	}
	return membersOf(resp.Members), nil
}

// UpdateMember changes a member's peer URLs. It is a request.
func (c *Client) UpdateMember(ctx context.Context, id uint64, peerURLs []string) ([]Member, error) {
	var resp pb.MemberUpdateResponse
	if err := c.core.call(ctx, methodUpdate, &pb.MemberUpdateRequest{ID: id, PeerURLs: peerURLs}, &resp); err != nil {
		return nil, err
	}
	return membersOf(resp.Members), nil
}

// PromoteMember makes a learner a voter. It returns [ErrNotSupported] if the member is not a learner or has not caught
// up with the leader. It is a request.
func (c *Client) PromoteMember(ctx context.Context, id uint64) ([]Member, error) {
	var resp pb.MemberPromoteResponse
	if err := c.core.call(ctx, methodPromote, &pb.MemberPromoteRequest{ID: id}, &resp); err != nil {
		return nil, err
	}
	return membersOf(resp.Members), nil
}

// MoveLeader transfers leadership to member id and waits for the transfer. The client's endpoints must include the
// current leader, because only the leader accepts the request. It is a request.
func (c *Client) MoveLeader(ctx context.Context, id uint64) error {
	return c.core.call(ctx, methodMoveLeader, &pb.MoveLeaderRequest{TargetID: id}, &pb.MoveLeaderResponse{})
}

// Status queries the member at endpoint, written as in Config.Endpoints, without failover. It returns [ErrUnavailable]
// if the member does not respond. It is a request.
func (c *Client) Status(ctx context.Context, endpoint string) (Status, error) {
	ep, err := c.core.named(endpoint, methodStatus)
	if err != nil {
		return Status{}, err
	}
	return c.core.status(ctx, ep)
}

func (co *core) status(ctx context.Context, ep *conn.Endpoint) (Status, error) {
	var resp pb.StatusResponse
	m := methodStatus
	m.header = new(metadata.MD)
	if err := co.askAt(ctx, ep, m, &pb.StatusRequest{}, &resp); err != nil {
		return Status{}, err
	}
	clusterVersion, _ := strconv.Atoi(strings.Join(m.header.Get(latchkeyv1.ClusterVersion), ",")) // 0 if there is none
	return Status{
		Endpoint:  ep.Name(),
		ClusterID: resp.Header.GetClusterId(),
		MemberID:  resp.Header.GetMemberId(),
		Leader:    resp.Leader,
		Version:   resp.Version,
		Learner:   resp.IsLearner,
		Revision:  revisionOf(resp.Header),
		Term:      resp.RaftTerm,
		Index:     resp.RaftIndex,
		Applied:   resp.RaftAppliedIndex,
		Size:      resp.DbSize,
		SizeInUse: resp.DbSizeInUse,
		Errors:    resp.Errors,

		LatchkeyVersion: strings.Join(m.header.Get(latchkeyv1.MemberVersion), ","),
		ClusterVersion:  clusterVersion,
		Accounts:        accountsOf(*m.header),
	}.withMaintenance(*m.header), nil
}

// accountsOf returns the accounts in the header of a status. Values that are malformed are left out.
func accountsOf(header metadata.MD) (accounts []AccountUsage) {
	for value := range strings.SplitSeq(strings.Join(header.Get(latchkeyv1.LargestAccount), ","), ",") { // a proxy may join them
		var a AccountUsage
		if _, err := fmt.Sscan(value, &a.User, &a.MemoryBytes, &a.Watches, &a.Leases, &a.Refusals); err != nil {
			continue
		}
		if user, err := url.QueryUnescape(a.User); err == nil {
			a.User = user
			accounts = append(accounts, a)
		}
	}
	return accounts
}

// withMaintenance adds what the header says of backups, certificates and peers. Values that are absent or malformed are left out.
func (s Status) withMaintenance(header metadata.MD) Status {
	milliseconds := func(key string) (time.Duration, bool) {
		d, err := time.ParseDuration(strings.Join(header.Get(key), ",") + "ms")
		return d, err == nil
	}
	s.BackupInterval, _ = milliseconds(latchkeyv1.BackupInterval)
	if age, ok := milliseconds(latchkeyv1.BackupAge); ok {
		s.LastBackup = time.Now().Add(-age)
	}
	for value := range strings.SplitSeq(strings.Join(header.Get(latchkeyv1.CertificateExpiry), ","), ",") { // a proxy may join them
		use, at, _ := strings.Cut(strings.TrimSpace(value), "=")
		if seconds, err := strconv.ParseInt(at, 10, 64); err == nil {
			s.Certificates = append(s.Certificates, CertificateExpiry{Use: use, NotAfter: time.Unix(seconds, 0)})
		}
	}
	for value := range strings.SplitSeq(strings.Join(header.Get(latchkeyv1.ConnectedMember), ","), ",") {
		if id, err := strconv.ParseUint(strings.TrimSpace(value), 10, 64); err == nil {
			s.Connected = append(s.Connected, id)
		}
	}
	return s
}

package backend

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/server/internal/backup"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

// Raft is the member's raft state. *node.Node implements it.
type Raft interface {
	Leader() uint64
	Term() uint64
	Tenure() context.Context
	Leaderless() <-chan struct{}
	ElectionOverdue() <-chan struct{}
	Status(ctx context.Context) (replica.Status, error)
}

// Cluster is the member's knowledge of its cluster. *cluster.Cluster implements it.
type Cluster interface {
	Learner() bool
	Version() state.ClusterVersion
	ConnectedMembers() []uint64
}

// MemberConfig configures a Member.
type MemberConfig struct {
	ClusterID, MemberID uint64

	Raft    Raft
	Cluster Cluster
	State   *node.Store
	Hub     *watch.Hub

	Joined   <-chan struct{} // closed once the member has joined its cluster
	Stopping <-chan struct{} // closed when an orderly stop begins
	Stopped  context.Context // ends with the member

	// Only Status uses these.
	QuotaBytes     int64
	CheckpointSize func() (total, inUse int64)
	Certificates   func() []rpc.CertificateExpiry
	Backups        *backup.Scheduler // nil if none are configured
	BackupInterval time.Duration
}

// Member describes the member that serves a call, from its own knowledge: no method asks a peer. It implements rpc.Node,
// rpc.MemberState, rpc.WatchBackend and contention.Member.
type Member struct{ cfg MemberConfig }

// NewMember returns a Member.
func NewMember(cfg MemberConfig) *Member { return &Member{cfg: cfg} }

// Joined reports whether the member has joined its cluster since it started. It stays true if the quorum is lost.
func (m *Member) Joined() bool {
	select {
	case <-m.cfg.Joined:
		return true
	default:
		return false
	}
}

// Stopping returns a channel that is closed when an orderly stop begins.
func (m *Member) Stopping() <-chan struct{} { return m.cfg.Stopping }

// Learner reports whether the member has no vote.
func (m *Member) Learner() bool { return m.cfg.Cluster.Learner() }

// Members returns the cluster's members as they are applied here.
func (m *Member) Members() []state.Member { return m.cfg.State.Members() }

// Hub returns the member's watch hub.
func (m *Member) Hub() *watch.Hub { return m.cfg.Hub }

// HasLeader reports whether the member knows a leader now.
func (m *Member) HasLeader() bool { return m.cfg.Raft.Leader() != 0 }

// Leaderless returns a channel that is closed once there has been no leader for so long that streams should end.
func (m *Member) Leaderless() <-chan struct{} { return m.cfg.Raft.Leaderless() }

// AwaitLeader waits for a leader, and reports whether there is one when it returns. It gives up when ctx ends, an orderly
// stop begins, or the election is overdue. With patient, it waits for Leaderless instead of the overdue election.
func (m *Member) AwaitLeader(ctx context.Context, patient bool) bool {
	giveUp := m.cfg.Raft.ElectionOverdue()
	if patient {
		giveUp = m.Leaderless()
	}
	for {
		changed := m.cfg.Raft.Tenure().Done()
		if m.HasLeader() {
			return true
		}
		select {
		case <-changed:
			continue
		case <-giveUp:
		case <-m.cfg.Stopping:
		case <-ctx.Done():
		}
		return m.HasLeader()
	}
}

// FillHeader sets the ids and the term of a response header, and the applied revision if the header has none.
func (m *Member) FillHeader(h *pb.ResponseHeader) {
	h.ClusterId = m.cfg.ClusterID
	h.MemberId = m.cfg.MemberID
	h.RaftTerm = m.cfg.Raft.Term()
	if h.Revision == 0 {
		h.Revision = m.cfg.State.Revision()
	}
}

// Status returns the member's status. Commit is zero if the raft loop has ended.
func (m *Member) Status() rpc.Status {
	fileBytes, _ := m.cfg.CheckpointSize()
	status := rpc.Status{
		Leader:          m.cfg.Raft.Leader(),
		Term:            m.cfg.Raft.Term(),
		Applied:         m.cfg.State.Applied(),
		FileBytes:       fileBytes,
		LiveBytes:       m.cfg.State.LiveBytes(),
		QuotaBytes:      m.cfg.QuotaBytes,
		EtcdVersion:     rpcresult.EtcdVersion,
		DataVersion:     rpcresult.EtcdStorageVersion,
		Learner:         m.Learner(),
		LatchkeyVersion: release.Version,
		ClusterVersion:  int(m.cfg.Cluster.Version()),
		BackupInterval:  m.cfg.BackupInterval,
		Certificates:    m.cfg.Certificates(),
		Connected:       m.cfg.Cluster.ConnectedMembers(),
	}
	if m.cfg.Backups != nil {
		newest := m.cfg.Backups.Status()
		status.HasBackup = newest.Exists
		status.BackupAge = newest.Age
	}
	m.cfg.State.With(func(machine *state.Machine) {
		status.Alarms = machine.Alarms()
		status.Downgrade = machine.Downgrade()
		for _, member := range machine.Members() {
			if member.ID == m.cfg.MemberID && member.Learner {
				status.Learner = true
			}
		}
	})
	if raft, err := m.cfg.Raft.Status(m.cfg.Stopped); err == nil {
		status.Commit = raft.Commit
	}
	return status
}

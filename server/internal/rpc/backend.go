package rpc

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Store is the replicated store as the services see it.
type Store interface {
	// Propose sends one command through the log and returns its response once
	// it is applied here. An error of package state or of this package is
	// definite: the command had no effect. ErrTimeout and a context's error
	// leave its fate unknown.
	Propose(ctx context.Context, c state.Command) (proto.Message, error)
	// Read returns a view that contains every write completed anywhere in the
	// cluster before Read was called.
	Read(ctx context.Context) (*state.View, error)
	// View returns what this member has applied, which may be behind.
	View() *state.View
	// WaitCompacted returns when the versions that a compaction at revision
	// removed are gone from memory and from the checkpoint.
	WaitCompacted(ctx context.Context, revision int64) error
	// FillHeader sets the cluster id, member id, term and, if it is zero, the
	// revision of a response header.
	FillHeader(h *pb.ResponseHeader)
}

// Async is Store for calls that nobody waits for on a goroutine of their own.
type Async interface {
	// ProposeTo is Store.Propose for a caller that does not wait: to is told the
	// outcome, unless ProposeTo itself fails. Flush must follow.
	ProposeTo(c state.Command, to rpcresult.Completion) error
	// ReadTo tells to when Store.View has every write that completed anywhere
	// in the cluster before the call, under the same conditions.
	ReadTo(to rpcresult.Completion) error
	// Flush starts the work on all that was proposed or is to be read, as one batch.
	Flush()
	// TryView is Store.View unless that would wait for the applier.
	TryView() (*state.View, bool)
}

// Lessor answers for leases; what only the leader knows is asked of the leader.
type Lessor interface {
	// RenewAll gives each lease its full TTL again and returns them, in seconds:
	// 0 for a lease that ended or whose end is in the log. It succeeds only when
	// the leader was confirmed to lead after the call began.
	RenewAll(ctx context.Context, ids []int64) (ttls []int64, err error)
	// TimeToLive returns the lease's remaining and granted TTL in seconds, and
	// its keys in order when they are asked for.
	TimeToLive(ctx context.Context, id int64, keys bool) (rpcresult.LeaseStatus, error)
	// Leases lists the ids of all leases known to this member.
	Leases() []int64
	// MinTTL is the least TTL in seconds that a grant through this API gets.
	MinTTL() int64
}

// Node tells about the member and its cluster.
type Node interface {
	Members() []state.Member
	Status() Status
	// Leaderless is as in [WatchBackend].
	Leaderless() <-chan struct{}
}

// Status is what Maintenance.Status reports of this member.
type Status struct {
	Leader                   uint64
	Commit, Applied, Term    uint64
	FileBytes, LiveBytes     int64 // of the checkpoint file; of keys and values
	QuotaBytes               int64
	Learner                  bool
	Alarms                   []state.Alarm
	Downgrade                string // announced; empty for none
	EtcdVersion, DataVersion string
	LatchkeyVersion          string
	ClusterVersion           int
	// BackupInterval is 0 without scheduled backups, and BackupAge counts only with HasBackup.
	BackupInterval, BackupAge time.Duration
	HasBackup                 bool
	Certificates              []CertificateExpiry
	// Connected are the other members with which this one exchanges messages.
	Connected []uint64
}

// CertificateExpiry is when one of a member's certificates expires.
type CertificateExpiry struct {
	Use string
	At  time.Time
}

// Limits bounds what one request may ask.
type Limits struct {
	RequestBytes int // of one request
	TxnOps       int // of each list of a transaction, nested lists included
}

// Defaults of etcd 3.7's flags max-request-bytes and max-txn-ops.
const (
	DefaultRequestBytes = 1536 << 10
	DefaultTxnOps       = 128
)

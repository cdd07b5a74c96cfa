package maintenance

import (
	"context"
	"log/slog"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// QuarantineConfig is everything that a Quarantine uses.
type QuarantineConfig struct {
	MemberID uint64
	// Interval is the time after which a lost alarm or a failed handover is tried again.
	Interval time.Duration
	// File is the checkpoint: see checkpoint.Store.Damage.
	File interface {
		Damage() error
		Damaged() <-chan struct{}
	}
	Node interface {
		ProposeOnce(state.Command) error
		Status(context.Context) (replica.Status, error)
		HandOverTo(ctx context.Context, to uint64, reason string)
		Tenure() context.Context
	}
	Alarms *Alarms
	Logger *slog.Logger
}

// Quarantine keeps the CORRUPT alarm on for a member whose checkpoint is corrupt, and keeps that member from leading: it
// could bring no follower up to date.
//
// The member does not exit, as one does whose state has diverged. Its state in memory and its WAL are right, it could
// not start again, and the cluster may need its vote or have no other copy of the data.
type Quarantine struct{ cfg QuarantineConfig }

// NewQuarantine returns a Quarantine that does not run yet.
func NewQuarantine(c QuarantineConfig) *Quarantine { return &Quarantine{cfg: c} }

// Run returns when ctx ends.
func (q *Quarantine) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-q.cfg.File.Damaged():
			q.enforce(ctx)
		}
	}
}

// enforce returns when ctx ends, or a snapshot from the leader has replaced the checkpoint.
func (q *Quarantine) enforce(ctx context.Context) {
	for err := q.cfg.File.Damage(); err != nil && ctx.Err() == nil; err = q.cfg.File.Damage() {
		leaderChanged := q.cfg.Node.Tenure().Done()
		q.cfg.Logger.Error("this member's checkpoint is corrupt, and it will not start again: replace the member; "+
			"if it is the only one, copy its keys or restore a backup", "err", err, checkpoint.PanicStack(err))
		if !q.cfg.Alarms.names(q.cfg.MemberID) {
			_ = q.cfg.Node.ProposeOnce(state.Alarm{Type: pb.AlarmType_CORRUPT, Member: q.cfg.MemberID}.Raise()) // the next round tries again
		}
		if st, err := q.cfg.Node.Status(ctx); err == nil {
			if to := q.successor(st.Peers); to != 0 {
				q.cfg.Node.HandOverTo(ctx, to, "the checkpoint is corrupt")
			}
		}
		select {
		case <-ctx.Done():
		case <-leaderChanged:
		case <-time.After(q.cfg.Interval):
		}
	}
}

// successor returns the active, intact voter with the longest log, or 0. Only a leader has peers.
func (q *Quarantine) successor(peers []replica.Peer) uint64 {
	var best replica.Peer
	for _, p := range peers {
		if p.RecentActive && !p.Learner && !p.Snapshotting && !q.cfg.Alarms.names(p.ID) && p.Match > best.Match {
			best = p
		}
	}
	return best.ID
}

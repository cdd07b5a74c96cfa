package backend

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

var errNotJoined = errors.New("the member has not joined its cluster yet")

// HealthConfig has the parts that Health examines. All fields are required.
type HealthConfig struct {
	MemberID uint64
	Member   rpc.MemberState
	State    *node.Store
	Log      interface {
		Confirm(ctx context.Context) error
		CheckCommits(ctx context.Context) error
	}
	Alarms func() []state.Alarm
	// CheckpointDamage returns an error once the checkpoint is known to be corrupt.
	CheckpointDamage func() error
	// FoundingWait returns an error while the member waits for the other founders.
	FoundingWait func() error
}

// Health implements web.Node. The ports open before the other parts exist, so the zero value describes a member that
// loads its data: it has no leader or alarm, is no learner, and has not joined.
type Health struct {
	cfg atomic.Pointer[HealthConfig] // nil until Attach
}

// Attach supplies the parts of a member that has loaded its data.
func (h *Health) Attach(cfg HealthConfig) { h.cfg.Store(&cfg) }

// Joined reports whether the member has joined its cluster since it started.
func (h *Health) Joined() bool {
	cfg := h.cfg.Load()
	return cfg != nil && cfg.Member.Joined()
}

// FoundingWait returns why the member waits for the other founders, or nil if it does not.
func (h *Health) FoundingWait() error {
	cfg := h.cfg.Load()
	if cfg == nil {
		return nil
	}
	return cfg.FoundingWait()
}

// HasLeader reports whether the member knows a leader now.
func (h *Health) HasLeader() bool {
	cfg := h.cfg.Load()
	return cfg != nil && cfg.Member.HasLeader()
}

// Learner reports whether the member has no vote.
func (h *Health) Learner() bool {
	cfg := h.cfg.Load()
	return cfg != nil && cfg.Member.Learner()
}

// Alarms names the alarms that affect this member. A corrupt checkpoint counts even before its alarm is committed.
func (h *Health) Alarms() []string {
	cfg := h.cfg.Load()
	if cfg == nil {
		return nil
	}
	var names []string
	for _, alarm := range cfg.Alarms() {
		if alarm.Affects(cfg.MemberID) {
			names = append(names, alarm.Type.String())
		}
	}
	if cfg.CheckpointDamage() != nil {
		names = append(names, pb.AlarmType_CORRUPT.String())
	}
	return names
}

// Commits returns nil if the member has joined, and writes commit and are applied here.
func (h *Health) Commits(ctx context.Context) error {
	if !h.Joined() {
		return cmp.Or(h.FoundingWait(), errNotJoined)
	}
	return h.cfg.Load().Log.CheckCommits(ctx)
}

// Read checks that the store can be read. A linearizable read fails until the member has joined. The serializable read
// is the liveness check, which a member passes while it starts: a restart would not make it load or join sooner.
func (h *Health) Read(ctx context.Context, linearizable bool) error {
	switch joined := h.Joined(); {
	case linearizable && joined:
		return h.cfg.Load().Log.Confirm(ctx)
	case linearizable:
		return cmp.Or(h.FoundingWait(), errNotJoined)
	case joined:
		_ = h.cfg.Load().State.View()
	}
	return nil
}

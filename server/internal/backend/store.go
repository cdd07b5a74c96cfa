package backend

import (
	"context"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/maintenance"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Log is the replicated log. *node.Node implements it.
type Log interface {
	Propose(c state.Command, to rpcresult.Completion) (node.Pending, error)
	Confirm(ctx context.Context) error
	ConfirmTo(to rpcresult.Completion) error
	Flush()
	Swept(revision int64) (<-chan struct{}, error)
}

// StoreConfig configures a Store. All fields are required.
type StoreConfig struct {
	Log   Log
	State *node.Store
	Guard *rpc.Guard
	Quota *maintenance.Quota
	// SaveCheckpoint returns when all that was applied before the call is in the checkpoint.
	SaveCheckpoint func(ctx context.Context) error
	ClusterVersion func() state.ClusterVersion
	FillHeader     func(h *pb.ResponseHeader)
}

// Store writes and reads the replicated state. It implements rpc.Store, rpc.Async and rpc.QuotaBackend.
type Store struct {
	cfg   StoreConfig
	reads atomic.Int64
}

// NewStore returns a Store.
func NewStore(cfg StoreConfig) *Store { return &Store{cfg: cfg} }

// Propose sends c through the log, as the caller of ctx, and waits until it is applied here.
func (s *Store) Propose(ctx context.Context, c state.Command) (proto.Message, error) {
	return s.cfg.Guard.Propose(ctx, c, func(c state.Command) (proto.Message, error) {
		return s.ProposeAsMember(ctx, c)
	})
}

// ProposeAsMember is like Propose, but adds no caller to c.
func (s *Store) ProposeAsMember(ctx context.Context, c state.Command) (proto.Message, error) {
	pending, overQuota, err := s.submit(c, nil)
	if err != nil {
		return nil, err
	}
	if !overQuota {
		return pending.Wait(ctx)
	}
	select {
	case <-pending.Done():
	case <-ctx.Done():
	}
	return nil, rpcresult.ErrNoSpace
}

// ProposeTo is like ProposeAsMember, but does not wait: to gets the outcome, unless ProposeTo fails. Flush must follow.
func (s *Store) ProposeTo(c state.Command, to rpcresult.Completion) error {
	_, _, err := s.submit(c, to)
	return err
}

// submit proposes c, or the NOSPACE alarm if c is over the quota. With a nil to, the caller waits on pending.
func (s *Store) submit(c state.Command, to rpcresult.Completion) (pending node.Pending, overQuota bool, err error) {
	overQuota, err = s.cfg.Quota.Admit(&c)
	if err != nil {
		return nil, false, err
	}
	if overQuota {
		c = s.cfg.Quota.Alarm()
		if to != nil {
			to = noSpace{to}
		}
	}
	pending, err = s.cfg.Log.Propose(c, to)
	return pending, overQuota, err
}

// noSpace replaces the outcome of the alarm with the refusal of the command that has caused it.
type noSpace struct{ rpcresult.Completion }

func (n noSpace) Done(proto.Message, error) { n.Completion.Done(nil, rpcresult.ErrNoSpace) }

// Flush starts the work of the calls of ProposeTo and ReadTo, as one batch.
func (s *Store) Flush() { s.cfg.Log.Flush() }

// Confirm returns once this member has applied all that was committed before the call.
func (s *Store) Confirm(ctx context.Context) error { return s.cfg.Log.Confirm(ctx) }

// ReadTo is like Confirm, but does not wait: to gets the outcome, unless ReadTo fails. Flush must follow.
func (s *Store) ReadTo(to rpcresult.Completion) error { return s.cfg.Log.ConfirmTo(to) }

// Read returns a view with every write that completed before the call.
func (s *Store) Read(ctx context.Context) (*state.View, error) {
	if err := s.Confirm(ctx); err != nil {
		return nil, err
	}
	return s.View(), nil
}

// View returns what is applied here. It needs no leader.
func (s *Store) View() *state.View {
	s.reads.Add(1)
	return s.cfg.State.View()
}

// TryView is View, unless that would wait for the applier.
func (s *Store) TryView() (*state.View, bool) {
	view, ok := s.cfg.State.TryView()
	if ok {
		s.reads.Add(1)
	}
	return view, ok
}

// Reads counts the views that Read, View and TryView have returned.
func (s *Store) Reads() int64 { return s.reads.Load() }

// WaitCompacted waits until the versions that a compaction at revision removes are gone from memory and from the
// checkpoint.
func (s *Store) WaitCompacted(ctx context.Context, revision int64) error {
	swept, err := s.cfg.Log.Swept(revision)
	if err != nil {
		return err
	}
	select {
	case <-swept:
		return s.cfg.SaveCheckpoint(ctx)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Quotas returns the quotas of prefixes as they are applied here.
func (s *Store) Quotas() []state.Quota { return s.cfg.State.Quotas() }

// ClusterVersion returns the cluster version as it is applied here.
func (s *Store) ClusterVersion() int { return int(s.cfg.ClusterVersion()) }

// FillHeader completes a response header.
func (s *Store) FillHeader(h *pb.ResponseHeader) { s.cfg.FillHeader(h) }

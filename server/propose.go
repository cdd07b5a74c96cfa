package server

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/api"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Propose sends c through the log, as the caller of ctx, and waits until it is
// applied here.
func (s *server) Propose(ctx context.Context, c state.Command) (proto.Message, error) {
	return s.api.guard.Propose(ctx, c, func(c state.Command) (proto.Message, error) {
		return s.proposeAndWait(ctx, c)
	})
}

func (s *server) proposeAndWait(ctx context.Context, c state.Command) (proto.Message, error) {
	full, err := s.quota.Admit(&c)
	if err != nil {
		return nil, err
	}
	if full {
		c = s.quota.Alarm()
	}
	p, err := s.node.Propose(c, nil)
	if err != nil {
		return nil, err
	}
	if !full {
		return p.Wait(ctx)
	}
	select {
	case <-p.Done():
	case <-ctx.Done():
	}
	return nil, api.ErrNoSpace
}

// refusal answers a call that was over the quota once the alarm is on, so that its client finds the alarm.
type refusal struct{ api.Completion }

func (r refusal) Done(proto.Message, error) { r.Completion.Done(nil, api.ErrNoSpace) }

// ProposeTo implements rpc.Async.
func (s *server) ProposeTo(c state.Command, to api.Completion) error {
	full, err := s.quota.Admit(&c)
	if err != nil {
		return err
	}
	if full {
		c, to = s.quota.Alarm(), refusal{to}
	}
	_, err = s.node.Propose(c, to)
	return err
}

// commandLimit is the size of the largest command that every member can receive.
func (s *server) commandLimit() int {
	if s.cluster.Version() < state.ClusterVersion2 {
		return min(s.cfg.MaxRequestBytes, peer.MaxCommandBytesV1)
	}
	return s.cfg.MaxRequestBytes
}

// ReadTo implements rpc.Async.
func (s *server) ReadTo(to api.Completion) error { return s.node.ConfirmTo(to) }

// Read returns a view with every write that completed before the call.
func (s *server) Read(ctx context.Context) (*state.View, error) {
	if err := s.node.Confirm(ctx); err != nil {
		return nil, err
	}
	return s.View(), nil
}

// View returns what is applied here.
func (s *server) View() *state.View {
	s.metrics.reads.Add(1)
	return s.store.View()
}

// Flush implements rpc.Async.
func (s *server) Flush() { s.node.Flush() }

// TryView implements rpc.Async.
func (s *server) TryView() (*state.View, bool) {
	view, ok := s.store.TryView()
	if ok {
		s.metrics.reads.Add(1)
	}
	return view, ok
}

// FillHeader completes a response header.
func (s *server) FillHeader(h *pb.ResponseHeader) {
	h.ClusterId, h.MemberId = s.identity.ClusterID, s.identity.MemberID
	h.RaftTerm = s.node.Term()
	if h.Revision == 0 {
		h.Revision = s.store.Revision()
	}
}

// WaitCompacted waits for the sweep up to revision and for the checkpoint that
// has dropped the same versions.
func (s *server) WaitCompacted(ctx context.Context, revision int64) error {
	done, err := s.node.Swept(revision)
	if err != nil {
		return err
	}
	select {
	case <-done:
		return s.checkpointer.Save(ctx)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

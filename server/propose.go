package server

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// backend adapts the Server to the rpc services, and keeps those methods out of
// the exported API.
type backend struct{ *Server }

// Propose sends c through the log, as the caller of ctx, and waits until it is
// applied here.
func (b backend) Propose(ctx context.Context, c state.Command) (proto.Message, error) {
	return b.api.guard.Propose(ctx, c, func(c state.Command) (proto.Message, error) {
		return b.proposeAndWait(ctx, c)
	})
}

func (b backend) proposeAndWait(ctx context.Context, c state.Command) (proto.Message, error) {
	full, err := b.quota.Admit(&c)
	if err != nil {
		return nil, err
	}
	if full {
		c = b.quota.Alarm()
	}
	p, err := b.node.Propose(c, nil)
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
	return nil, rpc.ErrNoSpace
}

// refusal answers a call that was over the quota once the alarm is on, so that its client finds the alarm.
type refusal struct{ rpc.Completion }

func (r refusal) Done(proto.Message, error) { r.Completion.Done(nil, rpc.ErrNoSpace) }

// ProposeTo implements rpc.Async.
func (b backend) ProposeTo(c state.Command, to rpc.Completion) error {
	full, err := b.quota.Admit(&c)
	if err != nil {
		return err
	}
	if full {
		c, to = b.quota.Alarm(), refusal{to}
	}
	_, err = b.node.Propose(c, to)
	return err
}

// commandLimit is the size of the largest command that every member can receive.
func (s *Server) commandLimit() int {
	if s.cluster.Version() < state.ClusterVersion2 {
		return min(s.cfg.MaxRequestBytes, peer.MaxCommandBytesV1)
	}
	return s.cfg.MaxRequestBytes
}

// ReadTo implements rpc.Async.
func (b backend) ReadTo(to rpc.Completion) error { return b.node.ConfirmTo(to) }

// Read returns a view with every write that completed before the call.
func (b backend) Read(ctx context.Context) (*state.View, error) {
	if err := b.node.Confirm(ctx); err != nil {
		return nil, err
	}
	return b.View(), nil
}

// View returns what is applied here.
func (b backend) View() *state.View {
	b.metrics.reads.Add(1)
	return b.store.View()
}

// Flush implements rpc.Async.
func (b backend) Flush() { b.node.Flush() }

// TryView implements rpc.Async.
func (b backend) TryView() (*state.View, bool) {
	view, ok := b.store.TryView()
	if ok {
		b.metrics.reads.Add(1)
	}
	return view, ok
}

// FillHeader completes a response header.
func (b backend) FillHeader(h *pb.ResponseHeader) {
	h.ClusterId, h.MemberId = b.identity.ClusterID, b.identity.MemberID
	h.RaftTerm = b.node.Term()
	if h.Revision == 0 {
		h.Revision = b.store.Revision()
	}
}

// WaitCompacted waits for the sweep up to revision and for the checkpoint that
// has dropped the same versions.
func (b backend) WaitCompacted(ctx context.Context, revision int64) error {
	done, err := b.node.Swept(revision)
	if err != nil {
		return err
	}
	select {
	case <-done:
		return b.checkpointer.Save(ctx)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

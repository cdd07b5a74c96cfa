package server

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/server/internal/api"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

const (
	// etcdVersion is the version of etcd whose API is served. Clients switch
	// features on by it.
	etcdVersion = "3.7.3"
	// storageVersion is the version of etcd's storage schema that the
	// checkpoint has.
	storageVersion = "3.7.0"
)

// Hub implements rpc.WatchBackend.
func (s *server) Hub() *watch.Hub { return s.hub }

// Leaderless implements rpc.WatchBackend.
func (s *server) Leaderless() <-chan struct{} { return s.node.Leaderless() }

// Stopping implements rpc.WatchBackend.
func (s *server) Stopping() <-chan struct{} { return s.stopping }

// Members implements rpc.Node.
func (s *server) Members() []state.Member { return s.store.Members() }

// Status implements rpc.Node.
func (s *server) Status() rpc.Status {
	total, _ := s.dir.Checkpoint.Size()
	st := rpc.Status{
		Leader: s.node.Leader(), Term: s.node.Term(), Applied: s.store.Applied(),
		FileBytes: total, LiveBytes: s.store.LiveBytes(), QuotaBytes: s.cfg.QuotaBytes,
		EtcdVersion: etcdVersion, DataVersion: storageVersion, Learner: s.cluster.Learner(),
		LatchkeyVersion: release.Version, ClusterVersion: s.ClusterVersion(),
		BackupInterval: s.cfg.Backups.Interval, Certificates: s.security.expiries(), Connected: s.cluster.ConnectedMembers(),
	}
	if s.backups != nil {
		b := s.backups.Status()
		st.HasBackup, st.BackupAge = b.Exists, b.Age
	}
	s.store.With(func(m *state.Machine) {
		st.Alarms, st.Downgrade = m.Alarms(), m.Downgrade()
		for _, member := range m.Members() {
			st.Learner = st.Learner || member.ID == s.identity.MemberID && member.Learner
		}
	})
	if raft, err := s.node.Status(s.stopped); err == nil {
		st.Commit = raft.Commit
	}
	return st
}

// Learner implements rpc.MemberState.
func (s *server) Learner() bool { return s.cluster.Learner() }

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

// Auth implements rpc.AuthBackend.
func (s *server) Auth() *state.Auth { return s.store.Auth() }

// AuthChanged implements rpc.AuthBackend.
func (s *server) AuthChanged() <-chan struct{} { return s.store.AuthChanged() }

// Confirm implements rpc.AuthBackend.
func (s *server) Confirm(ctx context.Context) error { return s.node.Confirm(ctx) }

// NextLeased implements state.Leases.
func (s *server) NextLeased(id int64, from string) (string, bool) {
	return s.store.LeasedKeys().NextLeased(id, from)
}

// ScanLeases implements state.Leases.
func (s *server) ScanLeases(fn func(key string) bool) {
	s.store.LeasedKeys().ScanLeases(fn)
}

// Joined implements rpc.MemberState.
func (s *server) Joined() bool { return isClosed(s.ready) }

// AwaitLeader implements rpc.MemberState.
func (s *server) AwaitLeader(ctx context.Context, patient bool) bool {
	giveUp := s.node.ElectionOverdue()
	if patient {
		giveUp = s.node.Leaderless()
	}
	for {
		changed := s.node.Tenure().Done()
		if s.HasLeader() {
			return true
		}
		select {
		case <-changed:
			continue
		case <-giveUp:
		case <-s.stopping:
		case <-ctx.Done():
		}
		return s.HasLeader()
	}
}

// Quotas implements rpc.QuotaBackend.
func (s *server) Quotas() []state.Quota { return s.store.Quotas() }

package rpc

import (
	"context"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

// behind is a member that has yet to apply some of what is committed.
type behind struct {
	*state.Machine
	state.Leases // nil: no request here names a lease
	index        uint64
	changed      chan struct{}
	committed    []state.Command // and applied by Confirm
}

func (b *behind) HasLeader() bool { return true }

func (b *behind) Confirm(context.Context) error {
	for _, c := range b.committed {
		b.apply(c)
	}
	b.committed = nil
	return nil
}

func (b *behind) AuthChanged() <-chan struct{} { return b.changed }

func (b *behind) apply(c state.Command) state.Result {
	b.index++
	return b.Apply(b.index, 1, []state.Command{c})[0]
}

// A put that is on its way through a member while users come to be needed is the caller's all the same: a follower that
// learns of it by the refusal knew nobody to name before.
func TestProposeWhileUsersBecomeNeeded(t *testing.T) {
	b := &behind{Machine: state.New(state.Config{})}
	for _, c := range []state.Command{
		{Kind: state.KindUserAdd, Request: &pb.AuthUserAddRequest{Name: "root", HashedPassword: "eA=="}},
		{Kind: state.KindRoleAdd, Request: &pb.AuthRoleAddRequest{Name: "root"}},
		{Kind: state.KindUserGrantRole, Request: &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}},
	} {
		require.NoError(t, b.apply(c).Err)
	}
	tokens, err := auth.NewTokens(auth.Config{Spec: "simple"})
	require.NoError(t, err)
	for user, want := range map[string]error{"root": nil, "": state.ErrUserEmpty} {
		require.NoError(t, b.apply(state.Command{
			Kind: state.KindAuthDisable, Request: &pb.AuthDisableRequest{}, Caller: state.Caller{User: "root", AuthRevision: b.Auth().Revision()},
		}).Err)
		g := NewGuard(b, tokens, Limits{}, func(context.Context) string { return user }, slog.New(slog.DiscardHandler))
		tries := 0
		_, err = g.Propose(t.Context(), state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("k")}},
			func(c state.Command) (proto.Message, error) {
				if tries++; tries == 1 {
					require.NoError(t, b.apply(state.Command{Kind: state.KindAuthEnable, Request: &pb.AuthEnableRequest{}}).Err)
				}
				r := b.apply(c)
				return r.Response, r.Err
			})
		require.ErrorIs(t, err, want, "user %q", user)
		require.Equal(t, 2, tries)
	}
}

// Most administration is not checked again in the log, and below cluster version 4 none is. So a member that has not applied a
// password change yet must not admit it.
//
// Guarantee of server: Revoked tokens.
func TestMemberCatchesUpBeforeAdministration(t *testing.T) {
	for method, request := range map[string]proto.Message{
		pb.Auth_AuthDisable_FullMethodName:     &pb.AuthDisableRequest{},
		pb.Cluster_MemberRemove_FullMethodName: &pb.MemberRemoveRequest{},
		pb.Maintenance_Alarm_FullMethodName:    &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE},
		pb.Maintenance_Snapshot_FullMethodName: &pb.SnapshotRequest{},
	} {
		b := &behind{Machine: state.New(state.Config{})}
		for _, c := range []state.Command{
			{Kind: state.KindUserAdd, Request: &pb.AuthUserAddRequest{Name: "root", HashedPassword: "eA=="}},
			{Kind: state.KindUserGrantRole, Request: &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}},
			{Kind: state.KindAuthEnable, Request: &pb.AuthEnableRequest{}},
		} {
			require.NoError(t, b.apply(c).Err)
		}
		login := auth.Identity{User: "root", Revision: b.Auth().Revision()}
		b.committed = []state.Command{{
			Kind: state.KindUserChangePassword, Request: &pb.AuthUserChangePasswordRequest{Name: "root"}, Caller: callerOf(login, b.Auth()),
		}}
		tokens, err := auth.NewTokens(auth.Config{Spec: "simple"})
		require.NoError(t, err)
		row, _ := auth.RowOf(method)
		_, err = NewGuard(b, tokens, Limits{}, nil, slog.New(slog.DiscardHandler)).admit(withCaller(t.Context(), login), row, request)
		require.ErrorIs(t, err, errInvalidToken, method)
	}
}

// heard keeps what a stream was sent.
type heard struct {
	grpc.ServerStream
	ctx       context.Context
	responses []*pb.WatchResponse
}

func (h *heard) Context() context.Context { return h.ctx }

func (h *heard) SendMsg(m any) error {
	b, err := admission.Codec().Marshal(m)
	if err != nil {
		return err
	}
	defer b.Free()
	r := new(pb.WatchResponse)
	h.responses = append(h.responses, r)
	return proto.Unmarshal(b.Materialize(), r)
}

// An event that came after its watcher was forbidden is not sent, though the stream had looked at the rights before: it
// may wait for its client between the two. Nor is progress reported, from which the client would resume without the event.
func TestWatchForbiddenMeanwhile(t *testing.T) {
	b := &behind{Machine: state.New(state.Config{}), changed: make(chan struct{})}
	grant := state.Command{Kind: state.KindUserGrantRole, Request: &pb.AuthUserGrantRoleRequest{User: "alice", Role: "reader"}}
	revoke := state.Command{Kind: state.KindUserRevokeRole, Request: &pb.AuthUserRevokeRoleRequest{Name: "alice", Role: "reader"}}
	for _, c := range []state.Command{
		{Kind: state.KindUserAdd, Request: &pb.AuthUserAddRequest{Name: "root", HashedPassword: "eA=="}},
		{Kind: state.KindRoleAdd, Request: &pb.AuthRoleAddRequest{Name: "root"}},
		{Kind: state.KindUserGrantRole, Request: &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}},
		{Kind: state.KindUserAdd, Request: &pb.AuthUserAddRequest{Name: "alice", HashedPassword: "eA=="}},
		{Kind: state.KindRoleAdd, Request: &pb.AuthRoleAddRequest{Name: "reader"}},
		{Kind: state.KindRoleGrantPermission, Request: &pb.AuthRoleGrantPermissionRequest{
			Name: "reader", Perm: &authpb.Permission{PermType: authpb.Permission_READ, Key: []byte("a")},
		}},
		grant,
		{Kind: state.KindAuthEnable, Request: &pb.AuthEnableRequest{}},
	} {
		require.NoError(t, b.apply(c).Err)
	}
	change := func(c state.Command) {
		c.Caller = state.Caller{User: "root", AuthRevision: b.Auth().Revision()}
		require.NoError(t, b.apply(c).Err)
		told := b.changed
		b.changed = make(chan struct{})
		close(told)
	}
	tokens, err := auth.NewTokens(auth.Config{Spec: "simple"})
	require.NoError(t, err)
	guard := NewGuard(b, tokens, Limits{}, func(context.Context) string { return "alice" }, slog.New(slog.DiscardHandler))

	m := startWatch(t, WatchConfig{})
	to := &heard{ctx: t.Context()}
	s := &watchStream{backend: m, config: &WatchConfig{}, stream: m.hub.NewStream()}
	defer s.close()
	s.rights = watchRights{guard: guard, stream: s.stream}
	s.sink = watchSink{rpc: to, backend: m, rights: &s.rights}
	require.NoError(t, s.rights.judge(t.Context()))
	_, _, err = s.stream.Create(watch.Request{Range: watch.Range{Start: "a"}})
	require.NoError(t, err)

	change(revoke)
	m.put("a", "secret")
	<-s.stream.Ready()
	s.stream.RequestProgress()
	_, err = s.stream.Step(&s.sink) // as if step had looked before the change
	require.ErrorIs(t, err, interrupted(state.ErrPermissionDenied))
	require.Empty(t, to.responses)
}

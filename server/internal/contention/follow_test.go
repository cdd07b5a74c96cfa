package contention

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/goleak"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/api/v3electionpb"
	"github.com/latchkey-go/latchkey/api/v3lockpb"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// everything is the access of a cluster without users.
type everything struct{}

func (everything) WatchAccess(context.Context, []byte) (<-chan struct{}, error) { return nil, nil }
func (everything) AdmitWatches(context.Context, int) (func(), error)            { return func() {}, nil }
func (everything) AsMember(ctx context.Context) context.Context                 { return ctx }

// fakeMember only applies and is watched.
type fakeMember struct {
	t          *testing.T
	machine    *state.Machine
	index      uint64
	hub        *watch.Hub
	leaderless chan struct{}
	stopping   chan struct{}
}

func newFakeMember(t *testing.T) *fakeMember {
	m := &fakeMember{
		t: t, machine: state.New(state.Config{}), leaderless: make(chan struct{}), stopping: make(chan struct{}),
	}
	tasks := node.NewGoroutines(time.Now)
	m.hub = watch.NewHub(watch.Config{Scheduler: tasks}, m.machine.History(), m.machine.CompactRevision())
	tasks.Start()
	t.Cleanup(func() {
		require.Equal(t, watch.Stats{}, m.hub.Stats(), "streams that are left")
		tasks.Stop()
	})
	return m
}

func (m *fakeMember) Hub() *watch.Hub               { return m.hub }
func (m *fakeMember) FillHeader(*pb.ResponseHeader) {}
func (m *fakeMember) Leaderless() <-chan struct{}   { return m.leaderless }
func (m *fakeMember) Stopping() <-chan struct{}     { return m.stopping }

func (m *fakeMember) apply(kind state.Kind, request any) {
	m.t.Helper()
	m.index++
	for _, r := range m.machine.Apply(m.index, 1, []state.Command{{Kind: kind, Request: request}}) {
		require.NoError(m.t, r.Err)
	}
	m.hub.Publish(m.machine.History(), m.machine.CompactRevision())
}

func (m *fakeMember) put(key string) {
	m.apply(state.KindPut, &pb.PutRequest{Key: []byte(key), Value: []byte("v")})
}

// A watch whose events are compacted away returns for its caller to look again.
func TestFollowReturnsWhenItsEventsAreCompacted(t *testing.T) {
	m := newFakeMember(t)
	for range 5 {
		m.put("k")
	}
	m.apply(state.KindCompact, &pb.CompactionRequest{Revision: 5})
	f := follower{access: everything{}, member: m, start: 2}
	err := f.follow(t.Context(), []watch.Range{{Start: "k"}}, func([]*mvccpb.Event, int64) (bool, error) {
		t.Error("an event that is not there any more")
		return false, nil
	})
	require.NoError(t, err)
}

func TestFollowHandsOnEventsInOrder(t *testing.T) {
	m := newFakeMember(t)
	for i := range 20 {
		m.put(fmt.Sprintf("k%d", i%2))
	}
	var seen []int64
	f := follower{access: everything{}, member: m, start: 2}
	err := f.follow(t.Context(), []watch.Range{{Start: "k1"}}, func(events []*mvccpb.Event, revision int64) (bool, error) {
		for _, ev := range events {
			require.Equal(t, "k1", string(ev.Kv.Key))
			require.LessOrEqual(t, ev.Kv.ModRevision, revision)
			seen = append(seen, ev.Kv.ModRevision)
		}
		return len(seen) == 10, nil
	})
	require.NoError(t, err)
	require.Equal(t, []int64{3, 5, 7, 9, 11, 13, 15, 17, 19, 21}, seen)
}

// Whatever ends a wait ends it at once and with an error that says so.
func TestWhatEndsAWait(t *testing.T) {
	withLeader := metadata.NewIncomingContext(t.Context(), metadata.Pairs(rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader))
	late, cancel := context.WithDeadline(t.Context(), time.Unix(0, 0))
	defer cancel()
	gone, leave := context.WithCancel(t.Context())
	leave()
	tests := []struct {
		name string
		ctx  context.Context
		end  func(*fakeMember)
		want error
	}{
		{"no leader", withLeader, func(m *fakeMember) { close(m.leaderless) }, rpctypes.ErrGRPCNoLeader},
		{"stop", t.Context(), func(m *fakeMember) { close(m.stopping) }, rpctypes.ErrGRPCStopped},
		{"deadline", late, func(*fakeMember) {}, rpctypes.ErrGRPCDeadlineExceeded},
		{"cancel", gone, func(*fakeMember) {}, rpctypes.ErrGRPCCanceled},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			m := newFakeMember(t)
			tt.end(m)
			f := follower{access: everything{}, member: m}
			err := f.follow(tt.ctx, []watch.Range{{Start: "k"}}, nil)
			require.ErrorIs(t, err, tt.want)
		})
	}
	m := newFakeMember(t)
	close(m.leaderless) // which this caller does not mind
	go close(m.stopping)
	require.ErrorIs(t, follower{access: everything{}, member: m}.follow(t.Context(), []watch.Range{{Start: "k"}}, nil), rpctypes.ErrGRPCStopped)
}

// fakeStore answers with an error, and notes what it is asked to undo.
type fakeStore struct {
	undone []string
	leader []string // the metadata that asks for a leader
	alive  []error  // the contexts' errors
}

func (s *fakeStore) note(ctx context.Context, what string) {
	s.undone = append(s.undone, what)
	s.leader = append(s.leader, metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)...)
	s.alive = append(s.alive, ctx.Err())
}

func (s *fakeStore) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	return nil, rpctypes.ErrGRPCPermissionDenied
}

func (s *fakeStore) DeleteRange(context.Context, *pb.DeleteRangeRequest) (*pb.DeleteRangeResponse, error) {
	return nil, status.Error(codes.Internal, "unexpected")
}

func (s *fakeStore) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	s.note(ctx, string(r.Success[0].GetRequestDeleteRange().GetKey()))
	return nil, rpctypes.ErrGRPCTimeout
}

func (s *fakeStore) LeaseGrant(context.Context, *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	return nil, rpctypes.ErrGRPCNoSpace
}

func (s *fakeStore) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	s.note(ctx, fmt.Sprintf("lease %d", r.ID))
	return nil, rpctypes.ErrGRPCLeaseNotFound
}

// Who gives up takes away what it made, and nothing that others did, although its
// context is over, and with a leader or without one.
func TestLeave(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for _, tt := range []struct {
			p    contender
			want []string
		}{
			{contender{key: []byte("k"), rev: 7, made: true, lease: 1}, []string{"k"}},
			{contender{key: []byte("k"), rev: 7, lease: 1}, nil},
			{contender{key: []byte("k"), lease: 1}, nil},
			{contender{key: []byte("k"), rev: 7, made: true, lease: 5, own: true}, []string{"lease 5"}},
			{contender{key: []byte("k"), lease: 5, own: true}, []string{"lease 5"}},
		} {
			s := &fakeStore{}
			ctx, cancel := context.WithCancel(metadata.NewIncomingContext(t.Context(),
				metadata.Pairs(rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader, "token", "t")))
			cancel()
			(&Service{Access: everything{}, KV: s, Logger: slog.New(slog.DiscardHandler)}).leave(ctx, &tt.p)
			require.Equal(t, tt.want, s.undone)
			require.Empty(t, s.leader)
			for _, err := range s.alive {
				require.NoError(t, err)
			}
		}
	})
}

// The store's errors come out as those of etcd's services do.
func TestErrorsHaveNoCode(t *testing.T) {
	require.EqualError(t, plain(rpctypes.ErrGRPCPermissionDenied), "rpc error: code = Unknown desc = etcdserver: permission denied")
	require.Equal(t, rpctypes.ErrGRPCCanceled, plain(rpctypes.ErrGRPCCanceled))
	require.NoError(t, plain(nil))
	s := &fakeStore{}
	_, err := (&Service{Access: everything{}, KV: s}).contend(t.Context(), []byte("n"), 0)
	require.EqualError(t, err, "rpc error: code = Unknown desc = etcdserver: mvcc: database space exceeded")
	_, err = (&Service{Access: everything{}, KV: s}).Leader(t.Context(), &v3electionpb.LeaderRequest{})
	require.EqualError(t, err, "rpc error: code = Unknown desc = etcdserver: permission denied")
}

// applied reads what a fakeMember has applied.
type applied struct {
	KV
	member *fakeMember
}

func (a applied) Txn(_ context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	return a.member.machine.View().TxnWithin(r, nil)
}

// renewed counts renewals.
type renewed struct{ times int }

func (r *renewed) Renew(context.Context, int64) (int64, error) {
	r.times++
	return sessionTTL, nil
}

// The lease that was made for a call is renewed while it waits, however often the one in front gives up.
func TestRenewalsGoOnWhileOthersGiveUp(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m, r := newFakeMember(t), &renewed{}
		const others = 4
		for i := range others {
			m.put(fmt.Sprint("n/", i))
		}
		m.put("n/own")
		p := &contender{prefix: []byte("n/"), key: []byte("n/own"), rev: m.machine.Revision(), own: true}
		first := make(chan error, 1)
		go func() {
			_, err := (&Service{Access: everything{}, KV: applied{member: m}, Renewer: r, Member: m}).wait(t.Context(), p, errLockExpired)
			first <- err
		}()
		for i := range others {
			time.Sleep(renewInterval - time.Second)
			synctest.Wait()
			m.apply(state.KindDeleteRange, &pb.DeleteRangeRequest{Key: fmt.Append(nil, "n/", others-1-i)})
		}
		require.NoError(t, <-first)
		require.Equal(t, others-1, r.times)
	})
}

// hasty writes while its caller leaves, and waits for the outcome as long as the context allows.
type hasty struct {
	KV
	member *fakeMember
	leave  func()
}

func (h hasty) Txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	h.leave()
	h.member.index++
	result := h.member.machine.Apply(h.member.index, 1, []state.Command{{Kind: state.KindTxn, Request: r}})[0]
	if ctx.Err() != nil {
		return nil, contextError(ctx)
	}
	response, _ := result.Response.(*pb.TxnResponse)
	return response, result.Err
}

// Who leaves while its key is written leaves no key behind, though it would have had the lock.
func TestLeavingWhileEntering(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := newFakeMember(t)
		m.apply(state.KindLeaseGrant, &pb.LeaseGrantRequest{ID: 1, TTL: sessionTTL})
		ctx, leave := context.WithCancel(t.Context())
		defer leave()
		l := &Service{Access: everything{}, KV: hasty{member: m, leave: leave}, Logger: slog.New(slog.DiscardHandler)}
		_, err := l.Lock(ctx, &v3lockpb.LockRequest{Name: []byte("n"), Lease: 1})
		require.ErrorIs(t, err, rpctypes.ErrGRPCCanceled)
		require.EqualValues(t, 3, m.machine.Revision(), "made, and deleted")
		require.Zero(t, m.machine.Size().Keys)
	})
}

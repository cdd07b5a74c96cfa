package server_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/api/v3electionpb"
	"github.com/latchkey-go/latchkey/api/v3lockpb"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// These tests hold what clients in other languages rely on, point by point of docs/internals/clients.md.

// What clients read of a status before they trust a member: Kubernetes the version, RabbitMQ and Cilium the leader.
func TestStatusAsClientsReadIt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t)
		lead := c.Member(c.Leader()).ID()
		_, err := dial(t, c.Endpoints()[0]).Put(ctx, put("a", "1"))
		require.NoError(t, err)
		for i, endpoint := range c.Endpoints() {
			m := dial(t, endpoint)
			_, err := m.Range(ctx, get("a"))
			require.NoError(t, err)
			st, err := m.Status(ctx, &pb.StatusRequest{})
			require.NoError(t, err)
			require.Regexp(t, `^[0-9]+\.[0-9]+\.[0-9]+$`, st.Version, "clients take it apart")
			require.Regexp(t, `^3\.[0-9]+\.0$`, st.StorageVersion)
			require.Equal(t, lead, st.Leader)
			require.Equal(t, c.Member(i).ID(), st.Header.MemberId)
			require.Equal(t, st.Header.RaftTerm, st.RaftTerm)
			for name, n := range map[string]uint64{
				"raft term": st.RaftTerm, "raft index": st.RaftIndex, "applied": st.RaftAppliedIndex,
				"size": uint64(st.DbSize), "in use": uint64(st.DbSizeInUse), "quota": uint64(st.DbSizeQuota),
			} {
				require.NotZero(t, n, name)
			}
			require.False(t, st.IsLearner)
		}
	})
}

// Clients that keep the list of members (Patroni, JuiceFS, go-zero, eetcd) go on with the addresses that they find there.
func TestMembersAreWhereTheySay(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t)
		for _, endpoint := range c.Endpoints() {
			list, err := dial(t, endpoint).MemberList(ctx, &pb.MemberListRequest{})
			require.NoError(t, err)
			require.Len(t, list.Members, 3)
			for _, m := range list.Members {
				for _, url := range m.ClientURLs {
					addr, ok := strings.CutPrefix(url, "http://")
					require.True(t, ok, url)
					st, err := dial(t, addr).Status(ctx, &pb.StatusRequest{})
					require.NoError(t, err)
					require.Equal(t, m.ID, st.Header.MemberId, "%s is another member's", url)
				}
			}
		}
		advertised := []string{"http://etcd.example:2379", "https://10.0.0.1:4001"}
		c = servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.AdvertiseClientURLs = advertised }))
		list, err := dial(t, c.Endpoints()[0]).MemberList(ctx, &pb.MemberListRequest{})
		require.NoError(t, err)
		require.Equal(t, advertised, list.Members[0].ClientURLs)
	})
}

// TestTransactionsAsClientsReadThem: stolon reads the header of a put's answer, JuiceFS and confd send 128 operations.
func TestTransactionsAsClientsReadThem(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, m := testContext(t), dial(t, servertest.One(t).Endpoints()[0])
		r, err := m.Txn(ctx, &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: []byte("a"), Target: pb.Compare_CREATE, TargetUnion: &pb.Compare_CreateRevision{}}},
			Success: []*pb.RequestOp{
				putOp("a", "1"), {Request: &pb.RequestOp_RequestRange{RequestRange: get("a")}},
				{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("z")}}},
				{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: []*pb.RequestOp{putOp("b", "")}}}},
			},
		})
		require.NoError(t, err)
		require.True(t, r.Succeeded)
		require.EqualValues(t, 2, r.Header.Revision)
		for i, got := range []*pb.ResponseHeader{
			r.Responses[0].GetResponsePut().Header, r.Responses[1].GetResponseRange().Header, r.Responses[2].GetResponseDeleteRange().Header,
			r.Responses[3].GetResponseTxn().Responses[0].GetResponsePut().Header,
		} {
			require.EqualValues(t, 2, got.GetRevision(), "the header of answer %d", i)
		}
		branch := manyPuts(128)
		r, err = m.Txn(ctx, &pb.TxnRequest{
			Compare: []*pb.Compare{{Key: []byte("a"), Target: pb.Compare_VERSION, TargetUnion: &pb.Compare_Version{Version: 1}}},
			Success: branch, Failure: branch,
		})
		require.NoError(t, err)
		require.Len(t, r.Responses, 128)
		for _, request := range []*pb.TxnRequest{{Success: manyPuts(129)}, {Failure: manyPuts(129)}} {
			_, err = m.Txn(ctx, request)
			require.Equal(t, "InvalidArgument etcdserver: too many operations in txn request", tell(nil, err))
		}
	})
}

// Every way in which clients narrow and sort a range.
func TestRangesAsClientsAsk(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, m := testContext(t), dial(t, servertest.One(t).Endpoints()[0])
		for _, kv := range []string{"c1", "a3", "b2", "a1", "b3", "a2"} { // a: version 3, created at 3, changed at 7
			_, err := m.Put(ctx, put("k/"+kv[:1], kv[1:]))
			require.NoError(t, err)
		}
		keys := func(r *pb.RangeRequest) string {
			t.Helper()
			r.Key, r.RangeEnd = []byte("k/"), []byte("k0")
			got, err := m.Range(ctx, r)
			require.NoError(t, err)
			out := ""
			for _, kv := range got.Kvs {
				out += strings.TrimPrefix(string(kv.Key), "k/")
			}
			require.EqualValues(t, 7, got.Header.Revision)
			require.Equal(t, r.Limit > 0 && int64(len(got.Kvs)) < got.Count, got.More, "more")
			if r.MinModRevision+r.MaxModRevision+r.MinCreateRevision+r.MaxCreateRevision+r.Revision == 0 {
				require.EqualValues(t, 3, got.Count, "count is of the range, whatever the limit")
			}
			return out
		}
		for target, want := range map[pb.RangeRequest_SortTarget]string{
			pb.RangeRequest_KEY: "abc", pb.RangeRequest_VERSION: "cba", pb.RangeRequest_CREATE: "cab", pb.RangeRequest_MOD: "cba", pb.RangeRequest_VALUE: "cab",
		} {
			backward := []byte(want)
			slices.Reverse(backward)
			require.Equal(t, want, keys(&pb.RangeRequest{SortTarget: target, SortOrder: pb.RangeRequest_ASCEND}), target)
			require.Equal(t, string(backward), keys(&pb.RangeRequest{SortTarget: target, SortOrder: pb.RangeRequest_DESCEND}), target)
			require.Equal(t, string(backward[:2]), keys(&pb.RangeRequest{SortTarget: target, SortOrder: pb.RangeRequest_DESCEND, Limit: 2}), target)
		}
		for want, r := range map[string]*pb.RangeRequest{
			"a": {Limit: 1}, "abc": {Limit: 3}, "ac": {Revision: 3}, "bc": {MaxModRevision: 6}, "ab": {MinModRevision: 6},
			"c": {MaxCreateRevision: 2}, "b": {MinCreateRevision: 4}, "": {CountOnly: true},
		} {
			for _, serializable := range []bool{false, true} {
				r.Serializable = serializable
				require.Equal(t, want, keys(r), "%v", r)
			}
		}
		got, err := m.Range(ctx, &pb.RangeRequest{Key: []byte("k/a"), KeysOnly: true})
		require.NoError(t, err)
		require.Equal(t, "header:{revision:7} kvs:{key:k/a create_revision:3 mod_revision:7 version:3} count:1", tell(got, nil))
	})
}

// One stream as clients use it, to the field: what is created says so first, with the store's revision; a deletion has a
// key and a revision; progress that was asked for is of watcher -1; what starts too early is created, and then canceled
// with the revision to go on from; and nothing else comes, above all no answer without an event.
func TestWatchAsClientsReadIt(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		m := dial(t, servertest.One(t).Endpoints()[0])
		for range 3 { // revisions 2 to 4
			_, err := m.Put(ctx, put("a", "0"))
			require.NoError(t, err)
		}
		stream, err := m.Watch(ctx)
		require.NoError(t, err)
		w := watcher{t, stream}
		w.create(&pb.WatchCreateRequest{Key: []byte("a"), PrevKv: true})
		require.Equal(t, "header:{revision:4} created:true", w.recv())
		w.create(&pb.WatchCreateRequest{Key: []byte("a"), StartRevision: 100, WatchId: 7})
		require.Equal(t, "header:{revision:4} watch_id:7 created:true", w.recv())
		_, err = m.Put(ctx, put("a", "1"))
		require.NoError(t, err)
		require.Equal(t, "header:{revision:5} events:{kv:{key:a create_revision:2 mod_revision:5 version:4 value:1} "+
			"prev_kv:{key:a create_revision:2 mod_revision:4 version:3 value:0}}", w.recv())
		_, err = m.Put(ctx, put("other", ""))
		require.NoError(t, err)
		_, err = m.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("a")})
		require.NoError(t, err)
		require.Equal(t, "header:{revision:7} events:{type:DELETE kv:{key:a mod_revision:7} "+
			"prev_kv:{key:a create_revision:2 mod_revision:5 version:4 value:1}}", w.recv())
		_, err = m.Put(ctx, put("other", ""))
		require.NoError(t, err)
		_, err = m.Compact(ctx, &pb.CompactionRequest{Revision: 6})
		require.NoError(t, err)
		w.create(&pb.WatchCreateRequest{Key: []byte("a"), StartRevision: 3})
		require.Equal(t, "header:{revision:8} watch_id:1 created:true", w.recv())
		require.Equal(t, "header:{} watch_id:1 canceled:true compact_revision:6", w.recv())
		w.create(&pb.WatchCreateRequest{Key: []byte("b"), RangeEnd: []byte("a")})
		require.Equal(t, "header:{revision:8} watch_id:-1 created:true canceled:true cancel_reason:mvcc: watcher range is empty", w.recv())

		quiet, err := m.Watch(ctx) // whose watchers all begin now: progress waits for those that do not
		require.NoError(t, err)
		w = watcher{t, quiet}
		w.create(&pb.WatchCreateRequest{Key: []byte("a")})
		require.Equal(t, "header:{revision:8} created:true", w.recv())
		w.progress()
		require.Equal(t, "header:{revision:8} watch_id:-1", w.recv())
		require.NoError(t, w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{}}}))
		require.Equal(t, "header:{revision:8} canceled:true", w.recv())
	})
}

// A report of progress promises that all events up to its revision were sent before it, on every member, while others
// write; and a watcher that did not ask for reports gets no answer without an event.
func TestProgressIsBehindTheEvents(t *testing.T) {
	t.Parallel()
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t)
		stop, stopped := make(chan struct{}), make(chan error, 1)
		writer := dial(t, c.Endpoints()[c.Leader()])
		go func() {
			for n := 0; ; n++ {
				server.Pace(t, n)
				select {
				case <-stop:
					stopped <- nil
					return
				default:
				}
				if _, err := writer.Put(ctx, put("a", "")); err != nil {
					stopped <- err
					return
				}
			}
		}()
		for _, endpoint := range c.Endpoints() {
			stream, err := dial(t, endpoint).Watch(ctx)
			require.NoError(t, err)
			w := watcher{t, stream}
			w.create(&pb.WatchCreateRequest{Key: []byte("a")})
			created, err := w.Recv()
			require.NoError(t, err)
			seen := created.Header.Revision
			w.progress()
			for reports := 0; reports < 20; {
				r, err := w.Recv()
				require.NoError(t, err)
				if len(r.Events) == 0 {
					require.EqualValues(t, -1, r.WatchId, "nobody asked: %v", r)
					require.Equal(t, seen, r.Header.Revision, "each revision has an event")
					reports++
					w.progress()
				}
				for _, e := range r.Events {
					require.Equal(t, seen+1, e.Kv.ModRevision)
					seen = e.Kv.ModRevision
				}
			}
		}
		close(stop)
		require.NoError(t, <-stopped)
	})
}

// Python's client sends one renewal, says that there is no other, and reads to the end. A lease that has ended is
// answered with no TTL, not with an error.
func TestKeepAliveIsDrained(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t)
		for i, endpoint := range c.Endpoints() {
			m := dial(t, endpoint)
			id := int64(70 + i)
			granted, err := m.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: 9_000_000_000})
			require.NoError(t, err)
			require.EqualValues(t, 9_000_000_000, granted.TTL)
			for lease, want := range map[int64]int64{id: 9_000_000_000, 4242: 0} {
				stream, err := m.LeaseKeepAlive(ctx)
				require.NoError(t, err)
				require.NoError(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: lease}))
				require.NoError(t, stream.CloseSend())
				r, err := stream.Recv()
				require.NoError(t, err)
				require.Equal(t, []int64{lease, want}, []int64{r.ID, r.TTL})
				_, err = stream.Recv()
				require.ErrorIs(t, err, io.EOF, "the stream ends with OK")
			}
			left, err := m.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 4242, Keys: true})
			require.Equal(t, "header:{revision:1} ID:4242 TTL:-1", tell(left, err))
			_, err = m.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 9_000_000_001})
			require.Equal(t, "OutOfRange etcdserver: too large lease TTL", tell(nil, err))
		}
	})
}

// Streams whose client asked for a leader end when there is none for long, and new ones are refused; others stay.
func TestStreamsThatWantALeader(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t)
		left := c.Leader()
		m := dial(t, c.Endpoints()[left])
		wants := metadata.AppendToOutgoingContext(ctx, "hasleader", "true")
		begun, err := m.Watch(wants)
		require.NoError(t, err)
		renewed, err := m.LeaseKeepAlive(wants)
		require.NoError(t, err)
		stays, err := m.Watch(ctx)
		require.NoError(t, err)
		for _, w := range []pb.Watch_WatchClient{begun, stays} {
			watcher{t, w}.create(&pb.WatchCreateRequest{Key: []byte("a")})
			require.Equal(t, "header:{revision:1} created:true", watcher{t, w}.recv())
		}
		for i := range 3 {
			if i != left {
				c.Kill(i)
			}
		}
		const noLeader = "Unavailable etcdserver: no leader"
		require.Equal(t, noLeader, watcher{t, begun}.recv())
		_, err = renewed.Recv()
		require.Equal(t, noLeader, tell(nil, err))
		late, err := m.Watch(wants)
		require.NoError(t, err)
		require.Equal(t, noLeader, watcher{t, late}.recv())
		later, err := m.LeaseKeepAlive(wants)
		require.NoError(t, err)
		_, err = later.Recv()
		require.Equal(t, noLeader, tell(nil, err))
		_, err = m.Range(wants, &pb.RangeRequest{Key: []byte("a"), Serializable: true})
		require.Equal(t, noLeader, tell(nil, err))
		chunks, err := m.RangeStream(wants, &pb.RangeRequest{Key: []byte("a"), Serializable: true})
		require.NoError(t, err)
		_, err = chunks.Recv()
		require.Equal(t, noLeader, tell(nil, err))
		backup, err := m.Snapshot(wants, &pb.SnapshotRequest{})
		require.NoError(t, err)
		_, err = backup.Recv()
		require.Equal(t, noLeader, tell(nil, err))
		_, err = m.Range(ctx, &pb.RangeRequest{Key: []byte("a"), Serializable: true})
		require.NoError(t, err)
		watcher{t, stays}.create(&pb.WatchCreateRequest{Key: []byte("b")})
		require.Equal(t, "header:{revision:1} watch_id:1 created:true", watcher{t, stays}.recv())
	})
}

// A range in chunks, merged, is the range; a client that probes for the method (Kubernetes) finds it.
func TestRangeStreamMerges(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, m := testContext(t), dial(t, servertest.One(t).Endpoints()[0])
		_, err := m.Txn(ctx, &pb.TxnRequest{Success: manyPuts(100)})
		require.NoError(t, err)
		for _, r := range []*pb.RangeRequest{
			{Key: []byte{0}, RangeEnd: []byte{0}}, {Key: []byte{0}, RangeEnd: []byte{0}, Limit: 30}, {Key: []byte("none")},
			{Key: []byte{0}, RangeEnd: []byte{0}, CountOnly: true}, {Key: []byte{0}, RangeEnd: []byte{0}, KeysOnly: true, Serializable: true},
		} {
			want, err := m.Range(ctx, r)
			require.NoError(t, err)
			stream, err := m.RangeStream(ctx, r)
			require.NoError(t, err)
			got := &pb.RangeResponse{}
			for {
				chunk, err := stream.Recv()
				if errors.Is(err, io.EOF) {
					break
				}
				require.NoError(t, err)
				proto.Merge(got, chunk.RangeResponse)
			}
			require.Equal(t, tell(want, nil), tell(got, nil))
		}
	})
}

// calls are one of every unary kind that answers with a header.
func calls(conn *grpc.ClientConn) map[string]func(context.Context) (interface{ GetHeader() *pb.ResponseHeader }, error) {
	type headed = interface{ GetHeader() *pb.ResponseHeader }
	kv, lease, cluster, maint := pb.NewKVClient(conn), pb.NewLeaseClient(conn), pb.NewClusterClient(conn), pb.NewMaintenanceClient(conn)
	auth, locks, elections := pb.NewAuthClient(conn), v3lockpb.NewLockClient(conn), v3electionpb.NewElectionClient(conn)
	return map[string]func(context.Context) (headed, error){
		"Range": func(ctx context.Context) (headed, error) { return kv.Range(ctx, get("a")) },
		"serializable": func(ctx context.Context) (headed, error) {
			return kv.Range(ctx, &pb.RangeRequest{Key: []byte("a"), Serializable: true})
		},
		"Put": func(ctx context.Context) (headed, error) { return kv.Put(ctx, put("a", "")) },
		"DeleteRange": func(ctx context.Context) (headed, error) {
			return kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("x")})
		},
		"Txn": func(ctx context.Context) (headed, error) {
			return kv.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{putOp("a", "")}})
		},
		"Txn that reads": func(ctx context.Context) (headed, error) { return kv.Txn(ctx, &pb.TxnRequest{}) },
		"LeaseGrant": func(ctx context.Context) (headed, error) {
			return lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600})
		},
		"LeaseTimeToLive": func(ctx context.Context) (headed, error) {
			return lease.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: 1})
		},
		"LeaseLeases": func(ctx context.Context) (headed, error) { return lease.LeaseLeases(ctx, &pb.LeaseLeasesRequest{}) },
		"LeaseKeepAlive": func(ctx context.Context) (headed, error) {
			s, err := lease.LeaseKeepAlive(ctx)
			if err != nil {
				return nil, err
			}
			if err := errors.Join(s.Send(&pb.LeaseKeepAliveRequest{ID: 1}), s.CloseSend()); err != nil {
				return nil, err
			}
			return s.Recv()
		},
		"Watch": func(ctx context.Context) (headed, error) {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			s, err := pb.NewWatchClient(conn).Watch(ctx)
			if err != nil {
				return nil, err
			}
			if err := s.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("a")}}}); err != nil {
				return nil, err
			}
			return s.Recv()
		},
		"MemberList": func(ctx context.Context) (headed, error) { return cluster.MemberList(ctx, &pb.MemberListRequest{}) },
		"Status":     func(ctx context.Context) (headed, error) { return maint.Status(ctx, &pb.StatusRequest{}) },
		"Hash":       func(ctx context.Context) (headed, error) { return maint.Hash(ctx, &pb.HashRequest{}) },
		"HashKV":     func(ctx context.Context) (headed, error) { return maint.HashKV(ctx, &pb.HashKVRequest{}) },
		"Alarm":      func(ctx context.Context) (headed, error) { return maint.Alarm(ctx, &pb.AlarmRequest{}) },
		"AuthStatus": func(ctx context.Context) (headed, error) { return auth.AuthStatus(ctx, &pb.AuthStatusRequest{}) },
		"UserList":   func(ctx context.Context) (headed, error) { return auth.UserList(ctx, &pb.AuthUserListRequest{}) },
		"Lock": func(ctx context.Context) (headed, error) {
			l, err := lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600})
			if err != nil {
				return nil, err
			}
			r, err := locks.Lock(ctx, &v3lockpb.LockRequest{Name: []byte("l"), Lease: l.ID})
			if err != nil {
				return nil, err
			}
			return locks.Unlock(ctx, &v3lockpb.UnlockRequest{Key: r.Key})
		},
		"Campaign": func(ctx context.Context) (headed, error) {
			l, err := lease.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 600})
			if err != nil {
				return nil, err
			}
			r, err := elections.Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte("e"), Lease: l.ID})
			if err != nil {
				return nil, err
			}
			return elections.Resign(ctx, &v3electionpb.ResignRequest{Leader: r.Leader})
		},
	}
}

// Patroni refuses a member whose term goes back: every answer has one, of every member, and it only rises.
func TestTermIsInEveryHeader(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.Three(t)
		terms, first := make([]uint64, 3), uint64(0)
		all := func() {
			for i, endpoint := range c.Endpoints() {
				if c.Member(i) == nil {
					continue
				}
				conn := server.Connect(t, endpoint)
				for name, call := range calls(conn) {
					r, err := call(ctx)
					require.NoError(t, err, name)
					h := r.GetHeader()
					require.NotZero(t, h.GetClusterId(), name)
					require.Equal(t, c.Member(i).ID(), h.MemberId, name)
					require.GreaterOrEqual(t, h.RaftTerm, max(terms[i], 1), "%s of member %d", name, i)
					terms[i] = h.RaftTerm
				}
				require.NoError(t, conn.Close())
			}
		}
		all()
		first = terms[0]
		c.Stop(c.Leader())
		c.Leader()
		all()
		require.Greater(t, max(terms[0], terms[1], terms[2]), first, "no other leader was elected")
	})
}

// An idle watcher that asked for it is told how far it is, as often as the
// configuration says and not every ten minutes.
func TestWatchProgressInterval(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := testContext(t)
		c := servertest.One(t, servertest.WithConfig(func(cfg *server.Config) {
			cfg.WatchProgressInterval = 100 * time.Millisecond
		}))
		stream, err := dial(t, c.Endpoints()[0]).Watch(ctx)
		require.NoError(t, err)
		require.NoError(t, stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
			CreateRequest: &pb.WatchCreateRequest{Key: []byte("a"), ProgressNotify: true},
		}}))
		created, err := stream.Recv()
		require.NoError(t, err)
		require.True(t, created.Created)
		progress, err := stream.Recv()
		require.NoError(t, err)
		require.Empty(t, progress.Events)
		require.EqualValues(t, 1, progress.Header.Revision)

		err = server.Config{WatchProgressInterval: -1}.Validate()
		require.ErrorContains(t, err, "watch-progress-notify-interval")
	})
}

// wire is a connection of HTTP/2 that shows frames, as clients see them that are not built on grpc-go.
type wire struct {
	t testing.TB
	net.Conn
	*http2.Framer
	block   bytes.Buffer
	encoder *hpack.Encoder
	next    uint32 // the stream of the next call
}

func dialWire(t testing.TB, addr string) *wire {
	nc, err := memnet.Dial(t.Context(), addr)
	require.NoError(t, err)
	t.Cleanup(func() { _ = nc.Close() })
	require.NoError(t, nc.SetDeadline(time.Now().Add(30*time.Second)))
	w := &wire{t: t, Conn: nc, Framer: http2.NewFramer(nc, nc), next: 1}
	w.encoder = hpack.NewEncoder(&w.block)
	w.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	_, err = io.WriteString(nc, http2.ClientPreface)
	require.NoError(t, err)
	require.NoError(t, w.WriteSettings())
	return w
}

// begin opens a call, with more fields, and sends one message; end says that there is no other.
func (w *wire) begin(method string, m proto.Message, end bool, more ...string) (stream uint32) {
	stream, w.next = w.next, w.next+2
	w.block.Reset()
	fields := []string{
		":method", "POST", ":scheme", "http", ":path", method, ":authority", "x", "content-type", "application/grpc", "te", "trailers",
	}
	fields = append(fields, more...)
	for i := 0; i < len(fields); i += 2 {
		require.NoError(w.t, w.encoder.WriteField(hpack.HeaderField{Name: fields[i], Value: fields[i+1]}))
	}
	require.NoError(w.t, w.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: w.block.Bytes(), EndHeaders: true}))
	body, err := proto.Marshal(m)
	require.NoError(w.t, err)
	frame := append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(body))), body...)
	require.NoError(w.t, w.WriteData(stream, end, frame))
	return stream
}

// frames reads a call's frames until it ends: a letter for each, H of headers and D of data, in small where it ends the
// stream; R is a reset. fields are all header fields and trailers.
func (w *wire) frames(stream uint32) (kinds string, fields map[string]string, data []byte) {
	fields = make(map[string]string)
	for !strings.ContainsAny(kinds, "hdR") {
		f, err := w.ReadFrame()
		require.NoError(w.t, err)
		if g, ok := f.(*http2.GoAwayFrame); ok {
			require.Fail(w.t, "the connection ends", "%v %s", g.ErrCode, g.DebugData())
		}
		if f.Header().StreamID != stream {
			continue
		}
		kind := ""
		switch f := f.(type) {
		case *http2.MetaHeadersFrame:
			kind = "H"
			for _, hf := range f.Fields {
				fields[hf.Name] = hf.Value
			}
		case *http2.DataFrame:
			kind = "D"
			data = append(data, f.Data()...)
		case *http2.RSTStreamFrame:
			kind = "R"
		}
		if f.Header().Flags.Has(http2.FlagDataEndStream) && kind != "R" {
			kind = strings.ToLower(kind)
		}
		kinds += kind
	}
	return kinds, fields, data
}

// refusal is a call that fails, with the code and the text that etcd answers: clients in other languages compare both.
type refusal struct {
	method  string
	request proto.Message
	code    string
	text    string
}

const (
	kvService      = "/etcdserverpb.KV/"
	leaseService   = "/etcdserverpb.Lease/"
	authService    = "/etcdserverpb.Auth/"
	clusterService = "/etcdserverpb.Cluster/"
	maintService   = "/etcdserverpb.Maintenance/"

	invalid, notFound, failed, outOfRange, unimplemented = "3", "5", "9", "11", "12"
)

func manyPuts(n int) []*pb.RequestOp {
	var ops []*pb.RequestOp
	for i := range n {
		ops = append(ops, putOp(string(binary.BigEndian.AppendUint32(nil, uint32(i))), ""))
	}
	return ops
}

func putOp(key, value string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put(key, value)}}
}

// refusals are for a member whose store was compacted at 3, is at 4, and has lease 7.
func refusals() []refusal {
	a := []byte("a")
	return []refusal{
		{kvService + "Range", &pb.RangeRequest{}, invalid, "etcdserver: key is not provided"},
		{kvService + "Range", &pb.RangeRequest{Key: a, SortOrder: 7}, invalid, "etcdserver: invalid sort option"},
		{kvService + "Range", &pb.RangeRequest{Key: a, Revision: 99}, outOfRange, "etcdserver: mvcc: required revision is a future revision"},
		{kvService + "Range", &pb.RangeRequest{Key: a, Revision: 2}, outOfRange, "etcdserver: mvcc: required revision has been compacted"},
		{kvService + "Range", &pb.RangeRequest{Key: a, Revision: 2, Serializable: true}, outOfRange, "etcdserver: mvcc: required revision has been compacted"},
		{kvService + "RangeStream", &pb.RangeRequest{Key: a, Revision: 2}, outOfRange, "etcdserver: mvcc: required revision has been compacted"},
		{kvService + "Put", &pb.PutRequest{}, invalid, "etcdserver: key is not provided"},
		{kvService + "Put", &pb.PutRequest{Key: a, Lease: 99}, notFound, "etcdserver: requested lease not found"},
		{kvService + "Put", &pb.PutRequest{Key: a, Value: a, IgnoreValue: true}, invalid, "etcdserver: value is provided"},
		{kvService + "Put", &pb.PutRequest{Key: a, Lease: 7, IgnoreLease: true}, invalid, "etcdserver: lease is provided"},
		{kvService + "Put", &pb.PutRequest{Key: []byte("none"), IgnoreValue: true}, invalid, "etcdserver: key not found"},
		{kvService + "DeleteRange", &pb.DeleteRangeRequest{}, invalid, "etcdserver: key is not provided"},
		{kvService + "Txn", &pb.TxnRequest{Success: manyPuts(129)}, invalid, "etcdserver: too many operations in txn request"},
		{kvService + "Txn", &pb.TxnRequest{Success: []*pb.RequestOp{putOp("x", ""), putOp("x", "")}}, invalid, "etcdserver: duplicate key given in txn request"},
		{kvService + "Compact", &pb.CompactionRequest{Revision: 3}, outOfRange, "etcdserver: mvcc: required revision has been compacted"},
		{kvService + "Compact", &pb.CompactionRequest{Revision: 99, Physical: true}, outOfRange, "etcdserver: mvcc: required revision is a future revision"},
		{leaseService + "LeaseGrant", &pb.LeaseGrantRequest{TTL: 9_000_000_001}, outOfRange, "etcdserver: too large lease TTL"},
		{leaseService + "LeaseGrant", &pb.LeaseGrantRequest{ID: 7, TTL: 9}, failed, "etcdserver: lease already exists"},
		{leaseService + "LeaseRevoke", &pb.LeaseRevokeRequest{ID: 99}, notFound, "etcdserver: requested lease not found"},
		{authService + "Authenticate", &pb.AuthenticateRequest{Name: "root", Password: "x"}, failed, "etcdserver: authentication is not enabled"},
		{authService + "AuthEnable", &pb.AuthEnableRequest{}, failed, "etcdserver: root user does not exist"},
		{authService + "UserAdd", &pb.AuthUserAddRequest{}, invalid, "etcdserver: user name is empty"},
		{authService + "UserGet", &pb.AuthUserGetRequest{Name: "x"}, failed, "etcdserver: user name not found"},
		{authService + "RoleGet", &pb.AuthRoleGetRequest{Role: "x"}, failed, "etcdserver: role name not found"},
		{authService + "RoleAdd", &pb.AuthRoleAddRequest{Name: "there"}, failed, "etcdserver: role name already exists"},
		{clusterService + "MemberRemove", &pb.MemberRemoveRequest{ID: 1}, notFound, "etcdserver: member not found"},
		{clusterService + "MemberPromote", &pb.MemberPromoteRequest{ID: 1}, notFound, "etcdserver: member not found"},
		{clusterService + "MemberAdd", &pb.MemberAddRequest{PeerURLs: []string{"nonsense"}}, invalid, "etcdserver: given member URLs are invalid"},
		{maintService + "MoveLeader", &pb.MoveLeaderRequest{TargetID: 1}, failed, "etcdserver: bad leader transferee"},
		{kvService + "Nothing", &pb.RangeRequest{}, unimplemented, "unknown method Nothing for service etcdserverpb.KV"},
		{"/no.Service/Nothing", &pb.RangeRequest{}, unimplemented, "unknown service no.Service"},
		{"/grpc.health.v1.Health/Check", &pb.AuthUserGetRequest{Name: "no.Service"}, notFound, "unknown service"},
	}
}

// An error is one frame, of headers that end the stream: eetcd (Erlang) fails on headers that go on to an empty body.
// Its code and its text are etcd's, to the letter.
func TestErrorsAreTrailersOnly(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t)
		ctx, m := testContext(t), dial(t, c.Endpoints()[0])
		w := dialWire(t, c.Endpoints()[0])
		for range 3 {
			_, err := m.Put(ctx, put("a", ""))
			require.NoError(t, err)
		}
		_, err := m.Compact(ctx, &pb.CompactionRequest{Revision: 3})
		require.NoError(t, err)
		_, err = m.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: 7, TTL: 600})
		require.NoError(t, err)
		kinds, fields, data := w.frames(w.begin(authService+"RoleAdd", &pb.AuthRoleAddRequest{Name: "there"}, true))
		require.Equal(t, "HDh", kinds, "what succeeds has headers, a message and trailers")
		require.Equal(t, "0", fields["grpc-status"])
		require.NotEmpty(t, data)
		for _, r := range refusals() {
			kinds, fields, _ := w.frames(w.begin(r.method, r.request, true))
			require.Equal(t, r.code+" "+r.text, fields["grpc-status"]+" "+fields["grpc-message"], "%s %v", r.method, fields)
			require.Equal(t, "h", kinds, r.method)
			require.Equal(t, "200", fields[":status"])
			require.Equal(t, "application/grpc", fields["content-type"])
		}
	})
}

// A token comes in either of two fields, raw, as each client has it; what calls without one may do is as in etcd.
func TestTokenFields(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.One(t, servertest.WithConfig(cheap)))
		w := dialWire(t, s.cluster.Endpoints()[0])
		login, err := s.auths[0].Authenticate(s.ctx, &pb.AuthenticateRequest{Name: "u", Password: userPassword})
		require.NoError(t, err)
		call := func(method string, m proto.Message, more ...string) string {
			kinds, fields, _ := w.frames(w.begin(method, m, true, more...))
			if fields["grpc-status"] != "0" {
				require.Equal(t, "h", kinds, "%s: Trailers-Only", method)
			}
			return fields["grpc-status"] + " " + fields["grpc-message"]
		}
		for _, field := range []string{"token", "authorization"} {
			require.Equal(t, "0 ", call(kvService+"Range", get("a"), field, login.Token), field)
			require.Equal(t, "0 ", call(kvService+"Put", put("a", "1"), field, login.Token), field)
			require.Equal(t, "7 etcdserver: permission denied", call(kvService+"Put", put("z", "1"), field, login.Token))
			require.Equal(t, "0 ", call(kvService+"Range", get("a"), field, "Bearer "+login.Token), "etcd takes this as well")
			require.Equal(t, "16 etcdserver: invalid auth token", call(kvService+"Put", put("a", "1"), field, "nonsense.1"))
		}
		require.Equal(t, "3 etcdserver: user name is empty", call(kvService+"Range", get("a")))
		require.Equal(t, "3 etcdserver: authentication failed, invalid user ID or password",
			call(authService+"Authenticate", &pb.AuthenticateRequest{Name: "u", Password: "wrong"}))
		// Rust's client shows no token with these; etcd 3.7 wants one, too.
		require.Equal(t, "3 etcdserver: user name is empty", call(clusterService+"MemberList", &pb.MemberListRequest{}))
		require.Equal(t, "3 etcdserver: user name is empty", call(leaseService+"LeaseGrant", &pb.LeaseGrantRequest{ID: 9, TTL: 600}))
		require.Equal(t, "0 ", call("/grpc.health.v1.Health/Check", &pb.StatusRequest{}))
	})
}

// Clients ping while they idle (dskit, Rust), some every two seconds (Portworx). Go's own server would send them away.
func TestClientsMayPing(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		w := dialWire(t, servertest.One(t, servertest.WithConfig(func(c *server.Config) {
			c.Limits.KeepAliveMinTime = time.Hour
		})).Endpoints()[0])
		for range 10 {
			_ = w.WritePing(false, [8]byte{})
		}
		for {
			f, err := w.ReadFrame()
			require.NoError(t, err)
			if g, ok := f.(*http2.GoAwayFrame); ok {
				require.Equal(t, http2.ErrCodeEnhanceYourCalm, g.ErrCode)
				require.Equal(t, "too_many_pings", string(g.DebugData()))
				break
			}
		}
		require.LessOrEqual(t, server.DefaultKeepAliveMinTime, 5*time.Second, "CoreDNS pings every five seconds")
	})
}

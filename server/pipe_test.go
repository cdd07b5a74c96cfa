package server_test

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// TestPipeUsers: each request on a pipe is looked at as its own, whatever was allowed when the pipe was opened.
func TestPipeUsers(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.One(t, servertest.WithConfig(cheap)))
		p, m := openPipe(t, s.cluster.Endpoints()[0]), s.members[0]
		wrong := metadata.AppendToOutgoingContext(s.ctx, "token", "wrong.1")
		for name, c := range map[string]struct {
			ctx  context.Context
			r    proto.Message
			code codes.Code
		}{
			"no token":             {s.ctx, put("a", "1"), codes.InvalidArgument},
			"no token, read":       {s.ctx, get("a"), codes.InvalidArgument},
			"wrong token":          {wrong, put("a", "1"), codes.Unauthenticated},
			"wrong token, read":    {wrong, get("a"), codes.Unauthenticated},
			"allowed":              {s.user, put("a", "1"), codes.OK},
			"allowed, read":        {s.user, get("c"), codes.OK},
			"only to be read":      {s.user, put("c", "1"), codes.PermissionDenied},
			"not at all":           {s.user, get("z"), codes.PermissionDenied},
			"a range":              {s.user, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("d")}, codes.PermissionDenied},
			"root":                 {s.root, put("z", "1"), codes.OK},
			"no key, no token":     {s.ctx, put("", ""), codes.InvalidArgument},
			"transaction, nothing": {s.ctx, &pb.TxnRequest{}, codes.OK},
			"transaction": {s.user, &pb.TxnRequest{Success: []*pb.RequestOp{
				{Request: &pb.RequestOp_RequestPut{RequestPut: put("z", "1")}},
			}}, codes.PermissionDenied},
		} {
			require.Equal(t, c.code, status.Code(p.same(c.ctx, m, c.r)), name)
		}
		s.revoke(s.root, "a", "b")
		require.Equal(t, codes.PermissionDenied, status.Code(p.same(s.user, m, put("a", "2"))))
		s.grant(s.root, authpb.Permission_READWRITE, "a", "b")
		require.NoError(t, p.same(s.user, m, put("a", "2")))
		_, err := s.auths[0].UserChangePassword(s.root, &pb.AuthUserChangePasswordRequest{Name: "u", Password: "another"})
		require.NoError(t, err)
		require.Equal(t, codes.Unauthenticated, status.Code(p.same(s.user, m, put("a", "3"))), "the token has ended")
		_, err = s.auths[0].AuthDisable(s.root, &pb.AuthDisableRequest{})
		require.NoError(t, err)
		require.NoError(t, p.same(s.ctx, m, put("a", "4")))
	})
}

// TestPipeAnswers: what is refused is refused in the same words.
func TestPipeAnswers(t *testing.T) {
	t.Parallel()
	for name, q := range map[string]struct {
		r    proto.Message
		code codes.Code
	}{
		"no key":     {put("", ""), codes.InvalidArgument},
		"too large":  {put("k", string(make([]byte, 150_000))), codes.InvalidArgument},
		"much more":  {put("k", string(make([]byte, 500_000))), codes.InvalidArgument},
		"the future": {&pb.RangeRequest{Key: []byte("k"), Revision: 1 << 40}, codes.OutOfRange},
		"no lease":   {&pb.PutRequest{Key: []byte("k"), Lease: 5}, codes.NotFound},
		"long lease": {&pb.LeaseGrantRequest{TTL: 1 << 50}, codes.OutOfRange},
		"twice": {&pb.TxnRequest{Success: []*pb.RequestOp{
			{Request: &pb.RequestOp_RequestPut{RequestPut: put("z", "1")}}, {Request: &pb.RequestOp_RequestPut{RequestPut: put("z", "1")}},
		}}, codes.InvalidArgument},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.MaxRequestBytes = 100_000 }))
				m, p := dial(t, c.Endpoints()[0]), openPipe(t, c.Endpoints()[0])
				ctx := testContext(t)
				require.Equal(t, q.code, status.Code(p.same(ctx, m, q.r)))
			})
		})
	}
}

// TestPipeWithoutLeader: a request that needs one is refused, one that does not is not.
func TestPipeWithoutLeader(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.Three(t)
		m, p := dial(t, c.Endpoints()[0]), openPipe(t, c.Endpoints()[0])
		ctx := testContext(t)
		require.NoError(t, p.ask(ctx, put("k", "v")))
		c.Kill(1)
		c.Kill(2)
		leader := metadata.AppendToOutgoingContext(ctx, "hasleader", "true")
		for _, err := m.Range(leader, get("k")); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "no leader"); {
			require.NoError(t, ctx.Err())
			_, err = m.Range(leader, get("k"))
		}
		require.ErrorContains(t, p.same(leader, m, put("k", "v")), "etcdserver: no leader")
		require.ErrorContains(t, p.same(leader, m, get("k")), "etcdserver: no leader")
		require.NoError(t, p.same(ctx, m, &pb.RangeRequest{Key: []byte("k"), Serializable: true}))
	})
}

// keepWriting writes keys, each once, until stop is closed, and tells what became of them.
func keepWriting(ctx context.Context, t *testing.T, c *client.Client, worker int, stop <-chan struct{}, done *atomic.Int64) map[string]error {
	results := make(map[string]error)
	for n := 0; ; n++ {
		server.Pace(t, n)
		select {
		case <-stop:
			return results
		default:
		}
		key := fmt.Sprintf("load/%d/%d", worker, n)
		_, err := c.Put(ctx, key, bytes.Repeat([]byte{'x'}, 100))
		if results[key] = err; err == nil {
			done.Add(1)
		}
	}
}

// underLoad runs what happens while 32 callers of one client write, between many writes before it and after. It
// returns how many writes had an uncertain outcome; no write was lost or done twice.
func underLoad(t *testing.T, c *servertest.Cluster, happens func()) (uncertain int) {
	const workers = 32
	writes := testrun.Size[int64](300, 1000, 1000)
	ctx := testContext(t)
	cl := c.Client()
	var done atomic.Int64
	reach := func(n int64) {
		for round := 0; done.Load() < n; round++ {
			server.Pace(t, round)
			require.NoError(t, ctx.Err())
			require.NoError(t, putWith(ctx, cl, "other", ""))
		}
	}
	stop := make(chan struct{})
	results := make([]map[string]error, workers)
	var wg sync.WaitGroup
	for i := range workers {
		wg.Go(func() { results[i] = keepWriting(ctx, t, cl, i, stop, &done) })
	}
	func() {
		defer wg.Wait()
		defer close(stop)
		reach(writes)
		happens()
		now := done.Load()
		for round := 0; done.Load() < now+writes && ctx.Err() == nil; round++ {
			server.Pace(t, round)
			_ = putWith(ctx, cl, "other", "")
		}
	}()
	require.NoError(t, ctx.Err())
	got, err := cl.Get(ctx, "load/", client.Prefix())
	require.NoError(t, err)
	versions := make(map[string]int64)
	for _, kv := range got.KVs {
		versions[kv.Key] = kv.Version
	}
	for _, r := range results {
		for key, err := range r {
			switch {
			case err == nil:
				require.EqualValues(t, 1, versions[key], key)
			case errors.Is(err, client.ErrUncertain):
				uncertain++
				require.LessOrEqual(t, versions[key], int64(1), key)
			default:
				require.Zero(t, versions[key], "%s: %v", key, err)
			}
		}
	}
	return uncertain
}

func TestPipeLeaderKilled(t *testing.T) {
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		c := servertest.Three(t)
		n := underLoad(t, c, func() { c.Kill(c.Leader()) })
		t.Logf("%d writes are uncertain", n)
		require.NotEmpty(t, carried(t, c))
	})
}

// TestPipeMemberStopped: a member that stops in order answers what it has taken.
func TestPipeMemberStopped(t *testing.T) {
	server.VirtualUnlessTagged(t, func(t *testing.T) {
		c := servertest.Three(t)
		follower := (c.Leader() + 1) % 3
		var took time.Duration
		n := underLoad(t, c, func() {
			begin := time.Now()
			c.Stop(follower)
			took = time.Since(begin)
		})
		c.Restart(follower)
		t.Logf("%d writes are uncertain; the stop took %v", n, took)
		if took < time.Second { // what takes longer is cut off: drainTimeout
			require.Zero(t, n)
		}
	})
}

// carried returns what the members say of the messages that pipes brought them.
func carried(t *testing.T, c *servertest.Cluster) (lines []string) {
	for _, endpoint := range c.Endpoints() {
		resp, err := server.HTTPClient().Get("http://" + endpoint + "/metrics")
		if err != nil {
			continue // it was killed
		}
		b, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
		for line := range strings.Lines(string(b)) {
			if strings.HasPrefix(line, "grpc_server_msg_received_total") && strings.Contains(line, `"Carry"`) && !strings.HasSuffix(line, " 0\n") {
				lines = append(lines, line)
			}
		}
	}
	return lines
}

// TestPipeOfOwnClient: a member's own client, and those of servertest, send their requests on pipes.
func TestPipeOfOwnClient(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t)
		for _, cl := range []*client.Client{c.Member(0).Client(), c.Client()} {
			before := carried(t, c)
			for ctx := testContext(t); len(carried(t, c)) == 0 || fmt.Sprint(before) == fmt.Sprint(carried(t, c)); {
				require.NoError(t, putWith(ctx, cl, "k", "v")) // until the pipe stands
			}
		}
	})
}

func pipedPut(t testing.TB, id uint64, key string) *latchkeyv1.Request {
	body, err := proto.Marshal(&pb.PutRequest{Key: []byte(key)})
	require.NoError(t, err)
	return &latchkeyv1.Request{Id: id, Method: latchkeyv1.Method_METHOD_PUT, Body: body}
}

func TestPipeProtocol(t *testing.T) {
	t.Parallel()
	// A put of the key "stuck" waits until its client gives up.
	open := func(t *testing.T) (*pipe, <-chan struct{}) {
		cancelled := make(chan struct{}, 10)
		stuck := func(ctx context.Context, r any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			if put, ok := r.(*pb.PutRequest); ok && string(put.Key) == "stuck" {
				<-ctx.Done()
				cancelled <- struct{}{}
				return nil, ctx.Err()
			}
			return next(ctx, r)
		}
		endpoint := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
			c.Limits.StreamsPerConnection, c.Extensions.UnaryInterceptors = 2, []grpc.UnaryServerInterceptor{stuck}
		})).Endpoints()[0]
		return openPipe(t, endpoint), cancelled
	}
	send := func(p *pipe, requests ...*latchkeyv1.Request) {
		require.NoError(p, p.stream.Send(&latchkeyv1.Requests{Requests: requests}))
	}

	t.Run("what cannot be served is reported as unserved", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			p, cancelled := open(t)
			send(p, pipedPut(t, 1, "stuck"), pipedPut(t, 2, "stuck"), pipedPut(t, 3, "k"), &latchkeyv1.Request{Id: 4, Method: 99})
			got := p.responses(2)
			require.True(t, got[3].Unserved && got[4].Unserved)
			require.EqualValues(t, codes.Unavailable, got[3].Code)
			require.EqualValues(t, codes.Unimplemented, got[4].Code)

			require.NoError(t, p.stream.Send(&latchkeyv1.Requests{Cancelled: []uint64{1, 2, 77}}))
			<-cancelled
			<-cancelled
			require.NoError(t, p.stream.CloseSend())
			_, err := p.stream.Recv()
			require.Equal(t, io.EOF, err, "cancelled requests get no response")
		})
	})
	t.Run("what was sent before the client closed its side is answered", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			p, _ := open(t)
			send(p, pipedPut(t, 1, "k"), &latchkeyv1.Request{Id: 2, Method: latchkeyv1.Method_METHOD_PUT, Body: []byte{0xff}})
			require.NoError(t, p.stream.CloseSend())
			got := p.responses(2)
			require.EqualValues(t, codes.OK, got[1].Code)
			require.EqualValues(t, codes.Internal, got[2].Code)
			_, err := p.stream.Recv()
			require.Equal(t, io.EOF, err)
		})
	})
	t.Run("an id that is in flight ends the pipe and its calls", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			p, cancelled := open(t)
			send(p, pipedPut(t, 1, "stuck"), pipedPut(t, 1, "k"))
			_, err := p.stream.Recv()
			require.Equal(t, codes.Internal, status.Code(err))
			<-cancelled
		})
	})
}

// FuzzPipe: whatever a request holds, it gets one response and the member goes on.
func FuzzPipe(f *testing.F) {
	txn, err := proto.Marshal(&pb.TxnRequest{
		Compare: []*pb.Compare{{Key: []byte("k")}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("k")}}}, {}},
	})
	require.NoError(f, err)
	for method := range int32(10) {
		f.Add(method, pipedPut(f, 1, "k").Body)
		f.Add(method, txn)
	}
	check := func(t *testing.T, endpoint string, method int32, body []byte) {
		p := openPipe(t, endpoint)
		fuzzed := &latchkeyv1.Request{Id: 1, Method: latchkeyv1.Method(method), Body: body}
		require.NoError(t, p.stream.Send(&latchkeyv1.Requests{Requests: []*latchkeyv1.Request{fuzzed, pipedPut(t, 2, "k")}}))
		require.Zero(t, p.responses(2)[2].Code)
	}
	if flag.Lookup("test.fuzz").Value.String() != "" { // a member for each input would slow the search down
		endpoint := servertest.One(f).Endpoints()[0]
		f.Fuzz(func(t *testing.T, method int32, body []byte) { check(t, endpoint, method, body) })
		return
	}
	f.Fuzz(func(t *testing.T, method int32, body []byte) {
		bubble.Test(t, func(t *testing.T) { check(t, servertest.One(t).Endpoints()[0], method, body) })
	})
}

package server_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// This file has the helpers that several subjects of package server_test use.

// api is a bare gRPC connection to one member: what any etcd client has.
type api struct {
	pb.KVClient
	pb.LeaseClient
	pb.WatchClient
	pb.ClusterClient
	pb.MaintenanceClient
	health healthpb.HealthClient
}

// dial connects to a member. One that was started again needs a new connection: the old one may learn only from the next
// request that it has ended.
func dial(t *testing.T, endpoint string) api {
	t.Helper()
	conn := server.Connect(t, endpoint)
	return api{
		pb.NewKVClient(conn), pb.NewLeaseClient(conn), pb.NewWatchClient(conn),
		pb.NewClusterClient(conn), pb.NewMaintenanceClient(conn), healthpb.NewHealthClient(conn),
	}
}

func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func put(key, value string) *pb.PutRequest {
	return &pb.PutRequest{Key: []byte(key), Value: []byte(value)}
}

func get(key string) *pb.RangeRequest { return &pb.RangeRequest{Key: []byte(key)} }

func prefix(p string) *pb.RangeRequest {
	end := []byte(p)
	end[len(end)-1]++
	return &pb.RangeRequest{Key: []byte(p), RangeEnd: end}
}

// until asks again and again: nothing signals what a member decides by its own
// clock.
func until(t *testing.T, ctx context.Context, what string, ok func() bool) {
	t.Helper()
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for !ok() {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			t.Fatalf("%s: %v", what, context.Cause(ctx))
		}
	}
}

// requireStatus compares code and text.
func requireStatus(t *testing.T, want, got error) {
	t.Helper()
	require.Error(t, got)
	require.Equal(t, want.Error(), got.Error())
}

func alarmRequest(action pb.AlarmRequest_AlarmAction, member uint64, typ pb.AlarmType) *pb.AlarmRequest {
	return &pb.AlarmRequest{Action: action, MemberID: member, Alarm: typ}
}

const (
	alarmGet = pb.AlarmRequest_GET
	alarmOn  = pb.AlarmRequest_ACTIVATE
	alarmOff = pb.AlarmRequest_DEACTIVATE
)

// requestHTTP makes a request over HTTP/1 or HTTP/2; one with a body is a POST.
func requestHTTP(t *testing.T, http2 bool, url, body string) (code int, response string) {
	t.Helper()
	method, protocols := http.MethodGet, new(http.Protocols)
	if body != "" {
		method = http.MethodPost
	}
	protocols.SetHTTP1(!http2)
	protocols.SetUnencryptedHTTP2(http2)
	transport := &http.Transport{DialContext: memnet.DialContext, Protocols: protocols}
	defer transport.CloseIdleConnections()
	r, err := http.NewRequestWithContext(testContext(t), method, url, strings.NewReader(body))
	require.NoError(t, err)
	resp, err := transport.RoundTrip(r)
	require.NoError(t, err)
	defer func() { _ = resp.Body.Close() }()
	b, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	return resp.StatusCode, string(b)
}

// tell is a response without identities, on one line.
func tell(m proto.Message, err error) string {
	if err != nil {
		return status.Code(err).String() + " " + status.Convert(err).Message()
	}
	m = proto.Clone(m)
	if h, ok := m.(interface{ GetHeader() *pb.ResponseHeader }); ok {
		h.GetHeader().ClusterId, h.GetHeader().MemberId, h.GetHeader().RaftTerm = 0, 0, 0
	}
	text := prototext.MarshalOptions{}.Format(m)
	return strings.ReplaceAll(strings.Join(strings.Fields(text), " "), `"`, "")
}

// watcher is one Watch stream.
type watcher struct {
	t *testing.T
	pb.Watch_WatchClient
}

func (w watcher) create(r *pb.WatchCreateRequest) {
	require.NoError(w.t, w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}))
}

func (w watcher) progress() {
	require.NoError(w.t, w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}))
}

func (w watcher) recv() string {
	w.t.Helper()
	return tell(w.Recv())
}

// pipe is one pipe, with one request at a time.
type pipe struct {
	*testing.T
	stream latchkeyv1.Pipe_CarryClient
	id     uint64
}

func openPipe(t *testing.T, endpoint string) *pipe {
	t.Helper()
	conn := server.Connect(t, endpoint)
	stream, err := latchkeyv1.NewPipeClient(conn).Carry(testContext(t))
	require.NoError(t, err)
	m, err := stream.Recv()
	require.NoError(t, err)
	require.Positive(t, m.GetRequestsMax())
	return &pipe{T: t, stream: stream}
}

// ask returns the status of a request that goes with the metadata of ctx.
func (p *pipe) ask(ctx context.Context, m proto.Message) error {
	p.Helper()
	p.id++
	methods := map[string]latchkeyv1.Method{
		"PutRequest": latchkeyv1.Method_METHOD_PUT, "RangeRequest": latchkeyv1.Method_METHOD_RANGE,
		"TxnRequest": latchkeyv1.Method_METHOD_TXN, "LeaseGrantRequest": latchkeyv1.Method_METHOD_LEASE_GRANT,
	}
	body, err := proto.Marshal(m)
	require.NoError(p, err)
	md, _ := metadata.FromOutgoingContext(ctx)
	first := func(key string) string {
		for _, v := range md[key] {
			return v
		}
		return ""
	}
	require.NoError(p, p.stream.Send(&latchkeyv1.Requests{Requests: []*latchkeyv1.Request{{
		Id: p.id, Method: methods[string(m.ProtoReflect().Descriptor().Name())], Body: body,
		Token: first("token"), RequireLeader: first("hasleader") != "",
	}}}))
	got, err := p.stream.Recv()
	require.NoError(p, err)
	require.Len(p, got.GetResponses(), 1)
	a := got.GetResponses()[0]
	require.Equal(p, p.id, a.GetId())
	return status.Error(codes.Code(a.GetCode()), a.GetMessage())
}

// same requires that the pipe answers as a call of its own, and returns that answer.
func (p *pipe) same(ctx context.Context, m api, r proto.Message) error {
	p.Helper()
	var err error
	switch r := r.(type) {
	case *pb.PutRequest:
		_, err = m.Put(ctx, r)
	case *pb.RangeRequest:
		_, err = m.Range(ctx, r)
	case *pb.TxnRequest:
		_, err = m.Txn(ctx, r)
	case *pb.LeaseGrantRequest:
		_, err = m.LeaseGrant(ctx, r)
	}
	got := p.ask(ctx, r)
	require.Equal(p, status.Convert(err).String(), status.Convert(got).String())
	return got
}

// responses receives n responses, by id.
func (p *pipe) responses(n int) map[uint64]*latchkeyv1.Response {
	all := make(map[uint64]*latchkeyv1.Response)
	for len(all) < n {
		m, err := p.stream.Recv()
		require.NoError(p, err)
		for _, r := range m.Responses {
			require.NotContains(p, all, r.Id)
			all[r.Id] = r
		}
	}
	return all
}

// secured is a cluster that needs users, with the user root, and the user u whose role r is below.
type secured struct {
	*testing.T
	ctx     context.Context
	cluster *servertest.Cluster
	members []api
	auths   []pb.AuthClient
	root    context.Context
	user    context.Context
}

const (
	rootPassword = "root's planted password"
	userPassword = "u's planted password"
)

// cheap makes passwords quick to hash.
func cheap(c *server.Config) { c.Auth.BcryptCost = 4 }

// secure turns the need of users on. The user u may read and write [a, b), and read [c, d).
func secure(t *testing.T, c *servertest.Cluster) *secured {
	s := &secured{T: t, ctx: testContext(t), cluster: c}
	s.members, s.auths = make([]api, len(c.Endpoints())), make([]pb.AuthClient, len(c.Endpoints()))
	for i := range s.members {
		s.dial(i)
	}
	a := s.auths[0]
	_, err := a.UserAdd(s.ctx, &pb.AuthUserAddRequest{Name: "root", Password: rootPassword})
	require.NoError(t, err)
	_, err = a.AuthEnable(s.ctx, &pb.AuthEnableRequest{})
	require.ErrorIs(t, err, rpctypes.ErrGRPCRootRoleNotExist)
	_, err = a.UserGrantRole(s.ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
	require.NoError(t, err)
	_, err = a.UserAdd(s.ctx, &pb.AuthUserAddRequest{Name: "u", Password: userPassword})
	require.NoError(t, err)
	_, err = a.RoleAdd(s.ctx, &pb.AuthRoleAddRequest{Name: "r"})
	require.NoError(t, err)
	_, err = a.UserGrantRole(s.ctx, &pb.AuthUserGrantRoleRequest{User: "u", Role: "r"})
	require.NoError(t, err)
	_, err = a.Authenticate(s.ctx, &pb.AuthenticateRequest{Name: "root", Password: rootPassword})
	require.ErrorIs(t, err, rpctypes.ErrGRPCAuthNotEnabled)
	s.grant(s.ctx, authpb.Permission_READWRITE, "a", "b")
	s.grant(s.ctx, authpb.Permission_READ, "c", "d")
	_, err = a.AuthEnable(s.ctx, &pb.AuthEnableRequest{})
	require.NoError(t, err)
	s.root, s.user = s.as(0, "root", rootPassword), s.as(0, "u", userPassword)
	return s
}

// dial connects to member i, also after its restart.
func (s *secured) dial(i int) {
	s.Helper()
	endpoint := s.cluster.Endpoints()[i]
	conn := server.Connect(s.T, endpoint)
	s.members[i], s.auths[i] = dial(s.T, endpoint), pb.NewAuthClient(conn)
}

// as returns a context with a token that member i gave.
func (s *secured) as(i int, name, password string) context.Context {
	s.Helper()
	resp, err := s.auths[i].Authenticate(s.ctx, &pb.AuthenticateRequest{Name: name, Password: password})
	require.NoError(s, err)
	return metadata.AppendToOutgoingContext(s.ctx, "token", resp.Token)
}

func (s *secured) grant(ctx context.Context, kind authpb.Permission_Type, key, end string) {
	s.Helper()
	_, err := s.auths[0].RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: "r", Perm: &authpb.Permission{
		PermType: kind, Key: []byte(key), RangeEnd: []byte(end)}})
	require.NoError(s, err)
}

func (s *secured) revoke(ctx context.Context, key, end string) {
	s.Helper()
	_, err := s.auths[0].RoleRevokePermission(ctx, &pb.AuthRoleRevokePermissionRequest{Role: "r", Key: []byte(key), RangeEnd: []byte(end)})
	require.NoError(s, err)
}

func putWith(ctx context.Context, c *client.Client, key, value string) error {
	_, err := c.Put(ctx, key, []byte(value))
	return err
}

// tokenTTL is shorter than the time for which a snapshot waits for its reader.
const tokenTTL = 10 * time.Second

func signedTokens(t *testing.T, ttl time.Duration) string {
	key := filepath.Join(t.TempDir(), "key")
	require.NoError(t, os.WriteFile(key, []byte("a key that all members share"), 0o600))
	return fmt.Sprintf("jwt,sign-method=HS256,ttl=%s,priv-key=%s", ttl, key)
}

func receiveAny(s grpc.ClientStream) error { return s.RecvMsg(new(emptypb.Empty)) }

// requireInterrupted checks that a stream has ended so that clients open it again.
func requireInterrupted(t *testing.T, err error, reason string) {
	t.Helper()
	require.Equal(t, codes.Unavailable, status.Code(err), err)
	require.ErrorContains(t, err, "open it again: "+reason)
}

// endAfterProgress returns the end of a watch stream, which must follow a progress response for each of its watchers.
func endAfterProgress(t *testing.T, w grpc.ClientStream, watchers int) error {
	t.Helper()
	for range watchers {
		response := new(pb.WatchResponse)
		require.NoError(t, w.RecvMsg(response))
		require.Empty(t, response.Events)
		require.False(t, response.Created || response.Canceled, "%v", response)
	}
	return receiveAny(w)
}

// mutual are the settings of TLS with a check of both sides.
func mutual(a *certtest.Authority, p certtest.Pair) server.TLS {
	return server.TLS{CertFile: p.Cert, KeyFile: p.Key, TrustedCAFile: a.File(), ClientCertAuth: true}
}

// knows is what a client with a certificate connects with.
func knows(a *certtest.Authority, p certtest.Pair) *tls.Config {
	return &tls.Config{RootCAs: a.Pool(), Certificates: []tls.Certificate{p.Certificate}, MinVersion: tls.VersionTLS12}
}

// hostOf takes the scheme off an endpoint.
func hostOf(endpoint string) string {
	_, host, _ := strings.Cut(endpoint, "://")
	return host
}

// logTo has members record their log, from level Info.
func logTo(log *logtest.Recorder) servertest.Option {
	return func(c *server.Config) { c.Logger = log.Logger(slog.LevelInfo) }
}

// expectLog gives the next start of member i a log, and returns a function that waits for a line with the text.
func expectLog(t *testing.T, c *servertest.Cluster, i int, text string) (await func()) {
	ctx := testContext(t)
	var log logtest.Recorder
	c.Config(i).Logger = log.Logger(slog.LevelInfo)
	return func() {
		t.Helper()
		require.NoError(t, log.Await(ctx, text), "member %d", i)
	}
}

// startAll starts members beside each other, and returns when they have joined. It is for a test of listeners or of
// discovery, whose addresses servertest would replace.
func startAll(t *testing.T, configs ...server.Config) []*server.Server {
	t.Helper()
	members, errs := make([]*server.Server, len(configs)), make([]error, len(configs))
	var group sync.WaitGroup
	for i, cfg := range configs {
		group.Go(func() { members[i], errs[i] = server.Start(testContext(t), cfg) })
	}
	group.Wait()
	for i, err := range errs {
		require.NoError(t, err)
		t.Cleanup(members[i].Kill)
	}
	for _, m := range members {
		select {
		case <-m.Ready():
		case <-m.Done():
			require.NoError(t, m.Err())
		case <-testContext(t).Done():
			t.Fatal("the members did not find each other")
		}
	}
	return members
}

// bindSockets gives a member sockets that are bound already.
func bindSockets(t *testing.T, cfg *server.Config) {
	t.Helper()
	for _, s := range []struct {
		l    *net.Listener
		urls *[]string
	}{{&cfg.Sockets.Client, &cfg.ListenClientURLs}, {&cfg.Sockets.Peer, &cfg.ListenPeerURLs}} {
		l := memnet.Listen(t)
		*s.l, *s.urls = l, []string{"http://" + l.Addr().String()}
	}
}

// awaitClusterVersion writes, which makes the member apply the log, until it has reached the version.
func awaitClusterVersion(t *testing.T, c *servertest.Cluster, i, want int) {
	t.Helper()
	ctx, cl := testContext(t), c.Client()
	for n := 0; c.Member(i).ClusterVersion() != want; n++ {
		server.Pace(t, n)
		_, err := cl.Put(ctx, "k", nil)
		require.NoError(t, err)
	}
}

// catchUp returns when each running member knows the leader and has applied all that is committed.
func catchUp(t *testing.T, c *servertest.Cluster) {
	t.Helper()
	for i := range c.Endpoints() {
		if m := c.Member(i); m != nil {
			_, err := m.Client().Get(testContext(t), "any")
			require.NoError(t, err)
		}
	}
}

// loose lets a test change members that were connected a moment ago only.
func loose(c *server.Config) { c.Membership.LooseReconfigCheck = true }

// load writes distinct keys, each until it is acknowledged, and remembers them.
type load struct {
	t      *testing.T
	client *client.Client
	prefix string
	stop   chan struct{}
	wg     sync.WaitGroup

	mu    sync.Mutex // protects acked
	acked []string
	news  chan struct{} // capacity 1: there are more
}

func startLoad(t *testing.T, endpoints []string, prefix string) *load {
	cl := fixture.NewClient(t, endpoints, client.Config{RequestTimeout: 20 * time.Second})
	l := &load{t: t, client: cl, prefix: prefix, stop: make(chan struct{}), news: make(chan struct{}, 1)}
	for w := range 4 {
		l.wg.Go(func() { l.write(w) })
	}
	return l
}

func (l *load) write(w int) {
	for n := 0; ; n++ {
		server.Pace(l.t, n)
		select {
		case <-l.stop:
			return
		default:
		}
		// A put of a key and value that nobody else writes is safe to repeat.
		key := fmt.Sprintf("%s/%d/%d", l.prefix, w, n)
		ctx, cancel := context.WithTimeout(l.t.Context(), 20*time.Second)
		_, err := l.client.Put(ctx, key, []byte(key))
		for errors.Is(err, client.ErrUncertain) && ctx.Err() == nil {
			_, err = l.client.Put(ctx, key, []byte(key))
		}
		cancel()
		if err != nil {
			l.t.Errorf("put %s: %v", key, err)
			return
		}
		l.mu.Lock()
		l.acked = append(l.acked, key)
		l.mu.Unlock()
		select {
		case l.news <- struct{}{}:
		default:
		}
	}
}

func (l *load) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.acked)
}

// more waits until n further writes are acknowledged.
func (l *load) more(n int) {
	want, late := l.count()+n, time.After(20*time.Second)
	for l.count() < want {
		select {
		case <-l.news:
		case <-late:
			l.t.Fatal("nothing is acknowledged any more")
		}
	}
}

// finish ends the load and requires that a member has all that was acknowledged.
func (l *load) finish(endpoint string) {
	close(l.stop)
	l.wg.Wait()
	require.NoError(l.t, l.client.Close())
	m := dial(l.t, endpoint)
	ctx := testContext(l.t)
	all := &pb.RangeRequest{Key: []byte(l.prefix), RangeEnd: []byte(l.prefix + "0"), CountOnly: true}
	r, err := m.Range(ctx, all)
	for status.Code(err) == codes.FailedPrecondition && backoff.Sleep(ctx, 10*time.Millisecond) { // promoted, and does not know it yet
		r, err = m.Range(ctx, all)
	}
	require.NoError(l.t, err)
	require.GreaterOrEqual(l.t, r.Count, int64(len(l.acked)))
	for _, key := range l.acked {
		r, err := m.Range(testContext(l.t), &pb.RangeRequest{Key: []byte(key), Serializable: true, CountOnly: true})
		require.NoError(l.t, err)
		require.EqualValues(l.t, 1, r.Count, "%s was acknowledged and is gone", key)
	}
}

func requireEnds(t *testing.T, m *server.Server, reason error) {
	t.Helper()
	select {
	case <-m.Done():
		require.ErrorIs(t, m.Err(), reason)
	case <-time.After(20 * time.Second):
		t.Fatal("the member goes on")
	}
}

// requireWire compares what a client sees.
func requireWire(t *testing.T, want, got error, about ...any) {
	t.Helper()
	require.Equal(t, status.Convert(want).String(), status.Convert(got).String(), about...)
}

// ledByFirst starts a cluster whose member 0 leads, and which accepts membership changes at once.
func ledByFirst(t *testing.T, voters int) *servertest.Cluster {
	t.Helper()
	c := servertest.New(t, voters, servertest.WithConfig(loose))
	server.Elapse(t, time.Second) // no later entry, such as the cluster version, is to store the commit index
	_, err := dial(t, c.Endpoints()[c.Leader()]).MoveLeader(testContext(t), &pb.MoveLeaderRequest{TargetID: c.Member(0).ID()})
	require.NoError(t, err)
	return c
}

// killLeader kills the leader, and returns its index once another member leads. The new leader keeps no WAL for it. After
// the death of a follower, the leader may begin a catch-up for that follower, and then keeps its WAL for a minute.
func killLeader(c *servertest.Cluster) (killed int) {
	killed = c.Leader()
	c.Kill(killed)
	c.Leader()
	return killed
}

// identityOf returns the identity that member i tells its clients, or "".
func identityOf(t *testing.T, c *servertest.Cluster, i int) string {
	t.Helper()
	conn := server.Connect(t, c.Endpoints()[i])
	defer conn.Close()
	var header metadata.MD
	_, err := pb.NewClusterClient(conn).MemberList(testContext(t), &pb.MemberListRequest{Linearizable: true}, grpc.Header(&header))
	require.NoError(t, err)
	return strings.Join(header.Get(latchkeyv1.ClusterIdentity), ",")
}

func start(t *testing.T, c *servertest.Cluster, members ...int) {
	t.Helper()
	for _, i := range members {
		_, err := c.Start(i)
		require.NoError(t, err)
	}
}

func killAndEmpty(t *testing.T, c *servertest.Cluster, members ...int) {
	t.Helper()
	for _, i := range members {
		c.Kill(i)
		require.NoError(t, os.RemoveAll(c.Config(i).DataDir))
	}
}

// saveDir copies the directory of a stopped member, and returns a function that puts the copy back.
func saveDir(t *testing.T, c *servertest.Cluster, i int) (putBack func()) {
	t.Helper()
	saved := filepath.Join(t.TempDir(), "copy")
	require.NoError(t, os.CopyFS(saved, os.DirFS(c.Config(i).DataDir)))
	return func() {
		killAndEmpty(t, c, i)
		require.NoError(t, os.CopyFS(c.Config(i).DataDir, os.DirFS(saved)))
	}
}

// force restarts member i once with ForceNewCluster.
func force(t *testing.T, c *servertest.Cluster, i int) {
	c.Kill(i)
	passRecoveryTime(t)
	c.Config(i).Membership.ForceNewCluster = true
	c.Restart(i)
	c.Config(i).Membership.ForceNewCluster = false
}

// passRecoveryTime gives a recovery a duration in a bubble, where work takes no time: the clock must overtake the
// revisions and terms before it. In real time the recovery's own duration must be enough: a pause would hide a fault.
func passRecoveryTime(t *testing.T) {
	if bubble.Contains(t) {
		server.Elapse(t, 100*time.Millisecond)
	}
}

// requireRefusedAsEmpty checks that member i, which is started empty, ends because it has run before, and stores nothing.
func requireRefusedAsEmpty(t *testing.T, c *servertest.Cluster, i int) {
	t.Helper()
	m := c.Member(i)
	requireEnds(t, m, server.ErrStartedBefore)
	require.ErrorIs(t, m.Err(), server.ErrDataLost)
	require.ErrorContains(t, m.Err(), "latchkey member replace "+c.Config(i).Name)
	c.Kill(i)
	require.NoDirExists(t, filepath.Join(c.Config(i).DataDir, "member"))
}

// putOn writes through one member and returns the revision.
func putOn(t *testing.T, m *server.Server, key string) int64 {
	t.Helper()
	r, err := m.Client().Put(testContext(t), key, nil)
	require.NoError(t, err)
	return int64(r.Revision)
}

// restoreAll stops the members and replaces their directories by a restore of the first one's data.
func restoreAll(t *testing.T, c *servertest.Cluster) (snapshot string) {
	t.Helper()
	for i := range 3 {
		c.Stop(i)
	}
	snapshot = filepath.Join(t.TempDir(), "snapshot.db")
	_, err := server.Backup(c.Config(0).DataDir, snapshot)
	require.NoError(t, err)
	for i := range 3 {
		restoreMember(t, c.Config(i), snapshot)
	}
	startTogether(t, c, 0, 1, 2)
	return snapshot
}

func restoreMember(t *testing.T, cfg *server.Config, snapshot string) {
	t.Helper()
	passRecoveryTime(t)
	require.NoError(t, os.RemoveAll(cfg.DataDir))
	made, err := server.Restore(server.RestoreConfig{Snapshot: snapshot, Name: cfg.Name, DataDir: cfg.DataDir, InitialCluster: cfg.InitialCluster})
	require.NoError(t, err)
	require.Equal(t, cfg.ListenPeerURLs[0], made.PeerURLs)
}

func startTogether(t *testing.T, c *servertest.Cluster, members ...int) {
	t.Helper()
	for _, i := range members {
		_, err := c.Start(i)
		require.NoError(t, err)
	}
	for _, i := range members {
		c.WaitReady(i)
	}
}

// content is every file below dir by its hash.
func content(t *testing.T, dir string) map[string]uint32 {
	t.Helper()
	files := make(map[string]uint32)
	require.NoError(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		files[path] = crc32.ChecksumIEEE(b)
		return err
	}))
	return files
}

// fill writes keys with several versions, deletes, a compaction, and a lease with keys.
func fill(t *testing.T, ctx context.Context, m api) {
	t.Helper()
	_, err := m.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: 0x77, TTL: 3600})
	require.NoError(t, err)
	for i := range 300 {
		r := put(fmt.Sprintf("k/%03d", i%100), fmt.Sprint("value ", i))
		if i%7 == 0 {
			r.Lease = 0x77
		}
		_, err := m.Put(ctx, r)
		require.NoError(t, err)
		if i%11 == 0 {
			_, err := m.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: r.Key})
			require.NoError(t, err)
		}
		if i == 150 {
			_, err := m.Compact(ctx, &pb.CompactionRequest{Revision: 120})
			require.NoError(t, err)
		}
	}
}

func all(t *testing.T, ctx context.Context, m api) ([]*mvccpb.KeyValue, int64) {
	t.Helper()
	got, err := m.Range(ctx, &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}})
	require.NoError(t, err)
	return got.Kvs, got.Header.Revision
}

// backedUp returns what a member held that was killed under a backup, and the backup.
func backedUp(t *testing.T) (kvs []*mvccpb.KeyValue, revision int64, file, dataDir string) {
	t.Helper()
	ctx := testContext(t)
	c := servertest.One(t, servertest.WithConfig(func(c *server.Config) { dataDir = c.DataDir }))
	m := dial(t, c.Endpoints()[0])
	fill(t, ctx, m)
	kvs, revision = all(t, ctx, m)
	file = filepath.Join(t.TempDir(), "snapshot.db")
	_, err := server.Backup(dataDir, file)
	require.ErrorIs(t, err, server.ErrDataDirInUse)
	c.Kill(0)
	before := content(t, dataDir)
	made, err := server.Backup(dataDir, file)
	require.NoError(t, err)
	require.Equal(t, before, content(t, dataDir), "a backup only looks")
	require.Equal(t, revision, made.Snapshot.Revision)
	require.Equal(t, len(kvs), made.Snapshot.Keys)
	_, err = server.Backup(dataDir, file)
	require.ErrorIs(t, err, fs.ErrExist)
	return kvs, revision, file, dataDir
}

// backedUpFiles is backedUp for a test that is not in a bubble.
func backedUpFiles(t *testing.T) (file, dataDir string) {
	t.Helper()
	file = filepath.Join(t.TempDir(), "snapshot.db")
	dataDir = filepath.Join(t.TempDir(), "data")
	bubble.Test(t, func(t *testing.T) {
		_, _, madeFile, madeDir := backedUp(t)
		require.NoError(t, os.Rename(madeFile, file))
		require.NoError(t, os.Rename(madeDir, dataDir))
	})
	return file, dataDir
}

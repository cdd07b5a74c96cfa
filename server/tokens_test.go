package server_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/api/v3electionpb"
	"github.com/latchkey-go/latchkey/api/v3lockpb"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// tokenEvent is something that happens while the user admin has a token.
type tokenEvent struct {
	name             string
	happen           func(*tokenRig)
	revokes, expires bool
}

var tokenEvents = []tokenEvent{
	{name: "password changed", revokes: true, happen: func(r *tokenRig) { r.must(r.root.ChangePassword(r.ctx, "admin", "p")) }},
	{name: "user deleted", revokes: true, happen: func(r *tokenRig) { r.must(r.root.DeleteUser(r.ctx, "admin")) }},
	{name: "name reused", revokes: true, happen: func(r *tokenRig) {
		r.must(r.root.DeleteUser(r.ctx, "admin"))
		r.addRoot("admin")
	}},
	{name: "users switched off and on", revokes: true, happen: func(r *tokenRig) {
		r.must(r.root.DisableAuth(r.ctx))
		r.must(r.root.EnableAuth(r.ctx))
	}},
	{name: "expired", expires: true, happen: func(r *tokenRig) {
		r.member.Elapse(2 * tokenTTL)
		r.changeOthers()
	}},
	{name: "others changed", happen: (*tokenRig).changeOthers},
}

// tokenRow is a method in the table.
type tokenRow struct {
	// request is valid enough to reach the check of its token, and harmless.
	request proto.Message
	// open says that the method does not look at the token of its call.
	open bool
	// lasts begins a call that outlasts a tokenEvent, and returns a function that uses it afterwards. Every stream that is
	// not open has one.
	lasts func(r *tokenRig, method string, request proto.Message) (resume func() error)
}

var (
	watchK       = &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("k")}}}
	listServices = &reflectionv1.ServerReflectionRequest{MessageRequest: &reflectionv1.ServerReflectionRequest_ListServices{}}
	someLeader   = &v3electionpb.LeaderKey{Key: []byte("other/1"), Rev: 1}
)

var tokenRows = map[string]tokenRow{
	pb.KV_Range_FullMethodName:       {request: get("k")},
	pb.KV_RangeStream_FullMethodName: {request: prefix("bulk/"), lasts: (*tokenRig).download},
	pb.KV_Put_FullMethodName:         {request: put("p", "v")},
	pb.KV_DeleteRange_FullMethodName: {request: &pb.DeleteRangeRequest{Key: []byte("p")}},
	pb.KV_Txn_FullMethodName:         {request: &pb.TxnRequest{}},
	pb.KV_Compact_FullMethodName:     {request: &pb.CompactionRequest{Revision: 1 << 60}},

	pb.Watch_Watch_FullMethodName: {request: watchK, lasts: (*tokenRig).follow},

	pb.Lease_LeaseGrant_FullMethodName:      {request: &pb.LeaseGrantRequest{TTL: 60}},
	pb.Lease_LeaseRevoke_FullMethodName:     {request: &pb.LeaseRevokeRequest{ID: 9}},
	pb.Lease_LeaseKeepAlive_FullMethodName:  {request: &pb.LeaseKeepAliveRequest{ID: 9}, lasts: (*tokenRig).renew},
	pb.Lease_LeaseTimeToLive_FullMethodName: {request: &pb.LeaseTimeToLiveRequest{ID: 9}},
	pb.Lease_LeaseLeases_FullMethodName:     {request: &pb.LeaseLeasesRequest{}},

	pb.Cluster_MemberAdd_FullMethodName:     {request: &pb.MemberAddRequest{}},
	pb.Cluster_MemberRemove_FullMethodName:  {request: &pb.MemberRemoveRequest{}},
	pb.Cluster_MemberUpdate_FullMethodName:  {request: &pb.MemberUpdateRequest{}},
	pb.Cluster_MemberPromote_FullMethodName: {request: &pb.MemberPromoteRequest{}},
	pb.Cluster_MemberList_FullMethodName:    {request: &pb.MemberListRequest{}},

	pb.Maintenance_Alarm_FullMethodName:      {request: &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE}},
	pb.Maintenance_Status_FullMethodName:     {request: &pb.StatusRequest{}},
	pb.Maintenance_Defragment_FullMethodName: {request: &pb.DefragmentRequest{}},
	pb.Maintenance_Hash_FullMethodName:       {request: &pb.HashRequest{}},
	pb.Maintenance_HashKV_FullMethodName:     {request: &pb.HashKVRequest{}},
	pb.Maintenance_Snapshot_FullMethodName:   {request: &pb.SnapshotRequest{}, lasts: (*tokenRig).download},
	pb.Maintenance_MoveLeader_FullMethodName: {request: &pb.MoveLeaderRequest{}},
	pb.Maintenance_Downgrade_FullMethodName:  {request: &pb.DowngradeRequest{}},

	pb.Auth_AuthEnable_FullMethodName:           {request: &pb.AuthEnableRequest{}},
	pb.Auth_AuthDisable_FullMethodName:          {request: &pb.AuthDisableRequest{}},
	pb.Auth_AuthStatus_FullMethodName:           {request: &pb.AuthStatusRequest{}},
	pb.Auth_Authenticate_FullMethodName:         {request: &pb.AuthenticateRequest{Name: "root", Password: "p"}, open: true},
	pb.Auth_UserAdd_FullMethodName:              {request: &pb.AuthUserAddRequest{}},
	pb.Auth_UserGet_FullMethodName:              {request: &pb.AuthUserGetRequest{Name: "admin"}},
	pb.Auth_UserList_FullMethodName:             {request: &pb.AuthUserListRequest{}},
	pb.Auth_UserDelete_FullMethodName:           {request: &pb.AuthUserDeleteRequest{}},
	pb.Auth_UserChangePassword_FullMethodName:   {request: &pb.AuthUserChangePasswordRequest{Name: "root", Password: "p"}},
	pb.Auth_UserGrantRole_FullMethodName:        {request: &pb.AuthUserGrantRoleRequest{}},
	pb.Auth_UserRevokeRole_FullMethodName:       {request: &pb.AuthUserRevokeRoleRequest{}},
	pb.Auth_RoleAdd_FullMethodName:              {request: &pb.AuthRoleAddRequest{}},
	pb.Auth_RoleGet_FullMethodName:              {request: &pb.AuthRoleGetRequest{Role: "root"}},
	pb.Auth_RoleList_FullMethodName:             {request: &pb.AuthRoleListRequest{}},
	pb.Auth_RoleDelete_FullMethodName:           {request: &pb.AuthRoleDeleteRequest{}},
	pb.Auth_RoleGrantPermission_FullMethodName:  {request: &pb.AuthRoleGrantPermissionRequest{}},
	pb.Auth_RoleRevokePermission_FullMethodName: {request: &pb.AuthRoleRevokePermissionRequest{}},

	latchkeyv1.Quotas_Set_FullMethodName:    {request: &latchkeyv1.SetQuotaRequest{}},
	latchkeyv1.Quotas_Remove_FullMethodName: {request: &latchkeyv1.RemoveQuotaRequest{}},
	latchkeyv1.Quotas_List_FullMethodName:   {request: &latchkeyv1.ListQuotasRequest{}},
	latchkeyv1.Quotas_Usage_FullMethodName:  {request: &latchkeyv1.QuotaUsageRequest{}},

	healthpb.Health_Check_FullMethodName: {request: &healthpb.HealthCheckRequest{}, open: true},
	healthpb.Health_List_FullMethodName:  {request: &healthpb.HealthListRequest{}, open: true},
	healthpb.Health_Watch_FullMethodName: {request: &healthpb.HealthCheckRequest{}, open: true},

	"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":      {request: listServices, lasts: (*tokenRig).converse},
	"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": {request: listServices, lasts: (*tokenRig).converse},

	latchkeyv1.Pipe_Carry_FullMethodName: {request: &latchkeyv1.Requests{}, open: true}, // its requests are in pipedMethods

	v3lockpb.Lock_Lock_FullMethodName:             {request: &v3lockpb.LockRequest{Name: []byte("lock"), Lease: 1}, lasts: (*tokenRig).wait},
	v3lockpb.Lock_Unlock_FullMethodName:           {request: &v3lockpb.UnlockRequest{Key: []byte("other/1")}},
	v3electionpb.Election_Campaign_FullMethodName: {request: &v3electionpb.CampaignRequest{Name: []byte("office"), Lease: 1}, lasts: (*tokenRig).wait},
	v3electionpb.Election_Proclaim_FullMethodName: {request: &v3electionpb.ProclaimRequest{Leader: someLeader}},
	v3electionpb.Election_Leader_FullMethodName:   {request: &v3electionpb.LeaderRequest{Name: []byte("led")}},
	v3electionpb.Election_Observe_FullMethodName:  {request: &v3electionpb.LeaderRequest{Name: []byte("led")}, lasts: (*tokenRig).follow},
	v3electionpb.Election_Resign_FullMethodName:   {request: &v3electionpb.ResignRequest{Leader: someLeader}},
}

var pipedMethods = map[latchkeyv1.Method]string{
	latchkeyv1.Method_METHOD_RANGE:              pb.KV_Range_FullMethodName,
	latchkeyv1.Method_METHOD_PUT:                pb.KV_Put_FullMethodName,
	latchkeyv1.Method_METHOD_DELETE_RANGE:       pb.KV_DeleteRange_FullMethodName,
	latchkeyv1.Method_METHOD_TXN:                pb.KV_Txn_FullMethodName,
	latchkeyv1.Method_METHOD_COMPACT:            pb.KV_Compact_FullMethodName,
	latchkeyv1.Method_METHOD_LEASE_GRANT:        pb.Lease_LeaseGrant_FullMethodName,
	latchkeyv1.Method_METHOD_LEASE_REVOKE:       pb.Lease_LeaseRevoke_FullMethodName,
	latchkeyv1.Method_METHOD_LEASE_TIME_TO_LIVE: pb.Lease_LeaseTimeToLive_FullMethodName,
}

// The HTTP routes: the prefixes of the JSON gateway, below which each method has its paths, and those that need no token.
var (
	gatewayPrefixes = []string{"/v3/", "/v3beta/", "/v3alpha/"}
	openRoutes      = []string{"/health", "/livez", "/readyz", "/version", "/metrics", "/debug/vars", "/debug/pprof/"}
)

func TestTokenTableIsComplete(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		require.ElementsMatch(t, server.Methods(servertest.One(t).Member(0)), slices.Collect(maps.Keys(tokenRows)))
		for method, row := range tokenRows {
			if d := describe(t, method); d.IsStreamingServer() && !row.open {
				require.NotNil(t, row.lasts, method)
			}
		}
		require.Len(t, pipedMethods, len(latchkeyv1.Method_name)-1, "all but the zero value")

		manual, err := os.ReadFile("../docs/reference.md")
		require.NoError(t, err)
		var routes []string
		for _, cell := range regexp.MustCompile("(?m)^\\| `/[^|]*").FindAllString(string(manual), -1) {
			routes = append(routes, regexp.MustCompile("/[^`]*").FindAllString(cell, -1)...)
		}
		require.ElementsMatch(t, routes, slices.Concat(gatewayPrefixes, openRoutes))
	})
}

// Every method, by every transport, against everything that may end a token: both kinds of token, before and after an upgrade
// has raised the cluster version. The default run gives each event one of these four settings.
//
// Guarantee of server: Revoked tokens.
func TestEveryCallAgainstEveryEndOfAToken(t *testing.T) {
	t.Parallel()
	for k, kind := range []string{"simple", "jwt"} {
		for v, version := range []int{3, release.Current.ClusterVersion} {
			for e, event := range tokenEvents {
				if !testrun.AtLeast(testrun.Integration) && e%4 != k+2*(1-v) {
					continue
				}
				t.Run(fmt.Sprintf("%s/version %d/%s", kind, version, event.name), func(t *testing.T) {
					bubble.Test(t, func(t *testing.T) { newTokenRig(t, kind, version, event).run() })
				})
			}
		}
	}
}

// tokenRig is a member that needs users, and a token of the user admin, who has the role root.
type tokenRig struct {
	*testing.T
	ctx    context.Context
	event  tokenEvent
	member *fixture.Member
	root   *client.Client
	conn   *grpc.ClientConn
	web    *http.Client
	token  string
	log    logtest.Recorder // the member's
	// refusal is the error of a new call after the event; "" if the token is still valid.
	refusal string
}

func newTokenRig(t *testing.T, kind string, version int, event tokenEvent) *tokenRig {
	r := &tokenRig{T: t, ctx: t.Context(), event: event}
	r.member = fixture.Start(t, cheap, func(c *server.Config) {
		c.Membership.MaxClusterVersion = version
		c.Web.Pprof = true
		c.Logger = r.log.Logger(slog.LevelInfo)
		c.Auth.TokenTTL = tokenTTL
		if kind == "jwt" {
			c.Auth.Token = signedTokens(t, tokenTTL)
		}
	})
	switch {
	case event.revokes && kind == "jwt":
		r.refusal = rpctypes.ErrAuthOldRevision.Error()
	case event.revokes, event.expires:
		r.refusal = rpctypes.ErrInvalidAuthToken.Error()
	}
	const window = 64 << 10 // fixed, so that a download that is not read stops
	conn, err := grpc.NewClient("passthrough:///member", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return r.member.Dial(ctx) }),
		grpc.WithStaticStreamWindowSize(window))
	r.must(err)
	t.Cleanup(func() { _ = conn.Close() })
	r.conn = conn
	r.web = &http.Client{Transport: &http.Transport{
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return r.member.Dial(ctx) },
		DisableKeepAlives: true,
	}}
	r.furnish()
	return r
}

func (r *tokenRig) furnish() {
	r.root, _ = r.member.ClientWith(client.Config{Username: "root", Password: "p"})
	_, err := pb.NewLeaseClient(r.conn).LeaseGrant(r.ctx, &pb.LeaseGrantRequest{ID: 1, TTL: 3600})
	r.must(err)
	bulk := r.root.Txn()
	for i := range 127 {
		bulk = bulk.Then(client.OpPut(fmt.Sprint("bulk/", i), make([]byte, 8<<10)))
	}
	_, err = bulk.Then(client.OpPut("led/1", nil)).Commit(r.ctx)
	r.must(err)
	r.addRoot("root")
	r.addRoot("admin")
	r.must(r.root.EnableAuth(r.ctx))
	login, err := pb.NewAuthClient(r.conn).Authenticate(r.ctx, &pb.AuthenticateRequest{Name: "admin", Password: "p"})
	r.must(err)
	r.token = login.Token
}

func (r *tokenRig) must(err error) {
	r.Helper()
	require.NoError(r, err)
}

func (r *tokenRig) addRoot(name string) {
	r.must(r.root.AddUser(r.ctx, name, "p"))
	r.must(r.root.GrantRole(r.ctx, name, "root"))
}

func (r *tokenRig) changeOthers() {
	r.addRoot("other")
	r.must(r.root.ChangePassword(r.ctx, "other", "q"))
	r.must(r.root.DeleteUser(r.ctx, "other"))
	r.must(r.root.AddRole(r.ctx, "role"))
}

func (r *tokenRig) run() {
	methods := slices.Sorted(maps.Keys(tokenRows))
	resume := make(map[string]func() error)
	for _, method := range methods {
		if row := tokenRows[method]; row.lasts != nil {
			resume[method] = row.lasts(r, method, row.request)
		}
	}
	pipe, err := latchkeyv1.NewPipeClient(r.conn).Carry(r.withToken(r.ctx))
	r.must(err)
	_, err = pipe.Recv()
	r.must(err)

	r.event.happen(r)
	synctest.Wait()

	for _, method := range slices.Sorted(maps.Keys(resume)) {
		if err := resume[method](); r.event.revokes {
			assert.ErrorContains(r, err, r.refusal, "open call of %s", method)
			if describe(r.T, method).IsStreamingServer() && tokenRows[method].request != listServices { // whose next request is refused
				requireInterrupted(r.T, err, r.refusal)
			}
		} else {
			assert.NoError(r, err, "open call of %s", method)
		}
	}
	for number, method := range pipedMethods {
		r.check("pipe "+method, false, r.callOnPipe(pipe, number, tokenRows[method].request))
	}
	for _, route := range openRoutes {
		code, _ := r.fetch(http.MethodGet, route, nil)
		assert.Equal(r, http.StatusOK, code, route)
	}
	for _, method := range methods {
		r.callNew(method, tokenRows[method])
	}
}

// callNew calls a method by gRPC and by each of its HTTP paths.
func (r *tokenRig) callNew(method string, row tokenRow) {
	if method == pb.Auth_AuthDisable_FullMethodName && r.refusal == "" {
		r.Cleanup(func() { // it would end the token for the other rows
			assert.NoError(r, r.conn.Invoke(r.withToken(context.Background()), method, row.request, new(emptypb.Empty)))
		})
		return
	}
	r.check(method, row.open, r.call(method, row.request))
	body, err := protojson.Marshal(row.request)
	r.must(err)
	for _, path := range gatewayPaths(r.T, method) {
		for _, prefix := range gatewayPrefixes {
			route := prefix + strings.TrimPrefix(path, "/v3/")
			_, text := r.fetch(http.MethodPost, route, body)
			assert.NotContains(r, text, `"Not Found"`, route)
			r.check(route, row.open, text)
		}
	}
}

// check judges the text of a new call's response or error.
func (r *tokenRig) check(call string, open bool, text string) {
	if r.refusal != "" && !open {
		assert.Contains(r, text, r.refusal, call)
		return
	}
	for _, refusal := range []error{rpctypes.ErrInvalidAuthToken, rpctypes.ErrAuthOldRevision, rpctypes.ErrPermissionDenied} {
		assert.NotContains(r, text, refusal.Error(), call)
	}
}

func (r *tokenRig) withToken(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, r.token)
}

// open begins a call of any method with a request.
func (r *tokenRig) open(ctx context.Context, method string, request proto.Message) grpc.ClientStream {
	d := describe(r.T, method)
	s, err := r.conn.NewStream(r.withToken(ctx), &grpc.StreamDesc{ServerStreams: d.IsStreamingServer(), ClientStreams: d.IsStreamingClient()}, method)
	r.must(err)
	r.must(s.SendMsg(request))
	return s
}

// call returns the error of a call, or its first response in the wire format: a watch is refused by a response.
func (r *tokenRig) call(method string, request proto.Message) string {
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	response := new(emptypb.Empty)
	if err := r.open(ctx, method, request).RecvMsg(response); err != nil {
		return status.Convert(err).Message()
	}
	return string(response.ProtoReflect().GetUnknown())
}

func (r *tokenRig) callOnPipe(pipe latchkeyv1.Pipe_CarryClient, method latchkeyv1.Method, request proto.Message) string {
	body, err := proto.Marshal(request)
	r.must(err)
	r.must(pipe.Send(&latchkeyv1.Requests{Requests: []*latchkeyv1.Request{{Id: uint64(method), Method: method, Body: body, Token: r.token}}}))
	responses, err := pipe.Recv()
	r.must(err)
	return responses.Responses[0].Message
}

// fetch returns the status of an HTTP request, and the first line of its body.
func (r *tokenRig) fetch(method, route string, body []byte) (code int, text string) {
	request, err := http.NewRequestWithContext(r.ctx, method, "http://member"+route, bytes.NewReader(body))
	r.must(err)
	request.Header.Set("Authorization", r.token)
	response, err := r.web.Do(request)
	r.must(err)
	defer response.Body.Close()
	text, err = bufio.NewReader(response.Body).ReadString('\n')
	if !errors.Is(err, io.EOF) {
		r.must(err)
	}
	return response.StatusCode, text
}

// established opens a stream and takes its first response.
func (r *tokenRig) established(method string, request proto.Message) grpc.ClientStream {
	s := r.open(r.ctx, method, request)
	r.must(receiveAny(s))
	return s
}

// download begins a stream that is larger than its window, and later reads the rest.
func (r *tokenRig) download(method string, request proto.Message) func() error {
	s := r.established(method, request)
	return func() error {
		for {
			err := receiveAny(s)
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err != nil {
				return err
			}
		}
	}
}

// converse begins a stream that answers each request.
func (r *tokenRig) converse(method string, request proto.Message) func() error {
	s := r.established(method, request)
	return func() error {
		_ = s.SendMsg(request) // RecvMsg has the error
		return receiveAny(s)
	}
}

// renew is converse for a stream that a revocation ends without another request.
func (r *tokenRig) renew(method string, request proto.Message) func() error {
	if !r.event.revokes {
		return r.converse(method, request)
	}
	s := r.established(method, request)
	return func() error { return receiveAny(s) }
}

// follow begins a stream of changes. A revocation ends it without a change.
func (r *tokenRig) follow(method string, request proto.Message) func() error {
	s := r.established(method, request)
	return func() error {
		if !r.event.revokes {
			_, err := r.root.Txn().Then(client.OpPut("k", nil), client.OpPut("led/1", nil)).Commit(r.ctx)
			r.must(err)
		}
		response := new(pb.WatchResponse) // of which another message leaves Canceled unset
		err := s.RecvMsg(response)
		assert.False(r, response.Canceled, method)
		if err == nil && r.event.revokes && method == pb.Watch_Watch_FullMethodName {
			assert.Empty(r, response.Events, "only the watcher's progress precedes the end")
			return receiveAny(s)
		}
		return err
	}
}

// wait begins to wait behind a holder. A revocation removes the waiter while the holder stays.
func (r *tokenRig) wait(method string, request proto.Message) func() error {
	name := string(request.(interface{ GetName() []byte }).GetName())
	_, err := r.root.Put(r.ctx, name+"/holder", nil)
	r.must(err)
	s := r.open(r.ctx, method, request)
	synctest.Wait()
	return func() error {
		waiter, err := r.root.Get(r.ctx, name+"/1")
		r.must(err)
		assert.Equal(r, r.event.revokes, waiter.Count == 0, "the key of %s is removed", method)
		_, err = r.root.Delete(r.ctx, name+"/holder")
		r.must(err)
		return receiveAny(s)
	}
}

func describe(t *testing.T, method string) protoreflect.MethodDescriptor {
	name := protoreflect.FullName(strings.ReplaceAll(method[1:], "/", "."))
	for _, renamed := range []proto.Message{new(v3lockpb.LockRequest), new(v3electionpb.LeaderKey)} {
		if service := renamed.ProtoReflect().Descriptor().ParentFile().Services().Get(0); service.Name() == name.Parent().Name() {
			return service.Methods().ByName(name.Name())
		}
	}
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
	require.NoError(t, err, method)
	return d.(protoreflect.MethodDescriptor)
}

// gatewayPaths returns the paths of a method in the JSON gateway.
func gatewayPaths(t *testing.T, method string) []string {
	d := describe(t, method)
	if service := d.Parent(); strings.HasPrefix(method, "/v3") { // locks and elections, whose descriptors have no paths
		return []string{strings.ToLower(fmt.Sprintf("/v3/%s/%s", service.Name(), d.Name()))}
	}
	return regexp.MustCompile(`/v3/[a-z/-]+`).FindAllString(fmt.Sprint(d.Options()), -1)
}

// A waiter that loses its permissions cannot remove its key, so the member does.
func TestWaiterWithoutPermissionLeavesTheLock(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newTokenRig(t, "simple", 0, tokenEvent{revokes: true})
		resume := r.wait(v3lockpb.Lock_Lock_FullMethodName, tokenRows[v3lockpb.Lock_Lock_FullMethodName].request)
		r.must(r.root.RevokeRole(r.ctx, "admin", "root"))
		synctest.Wait()
		require.ErrorContains(t, resume(), rpctypes.ErrPermissionDenied.Error())
	})
}

// A password that is set again revokes the client's tokens. It logs in again, and keeps its session and its watch.
func TestClientOutlastsARevocation(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"simple", "jwt"} {
		bubble.Test(t, func(t *testing.T) {
			r := newTokenRig(t, kind, 0, tokenEvent{})
			c, _ := r.member.ClientWith(client.Config{Username: "admin", Password: "p", SessionTTL: 5 * time.Second})
			session, err := c.Session(r.ctx)
			r.must(err)
			watched := make(chan error)
			go func() {
				for _, err := range c.Watch(r.ctx, "k") {
					watched <- err
					return
				}
			}()
			synctest.Wait()
			r.must(r.root.ChangePassword(r.ctx, "admin", "p"))
			_, err = r.root.Put(r.ctx, "k", nil)
			r.must(err)
			r.must(<-watched)
			r.member.Elapse(time.Minute)
			r.must(session.Err())
		})
	}
}

// A member without a quorum cannot tell whether it has missed a grant, so it must not deny a watch.
func TestWatchIsNotDeniedWithoutAQuorum(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.Three(t, servertest.WithConfig(cheap)))
		s.cluster.Kill(1)
		s.cluster.Kill(2)
		w, err := s.members[0].Watch(s.user)
		require.NoError(t, err)
		require.NoError(t, w.Send(watchK))
		_, err = w.Recv()
		requireInterrupted(t, err, "")
	})
}

// The member's own client has no password, so none revokes it.
func TestOwnClientOutlastsRootsPassword(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.One(t, servertest.WithConfig(cheap)))
		own := s.cluster.Member(0).Client()
		require.NoError(t, own.ChangePassword(s.ctx, "root", "new"))
		require.NoError(t, putWith(s.ctx, own, "z", "own"))
	})
}

// A member knows whose tokens are revoked after replaying its log, and after loading its checkpoint.
func TestRevocationOutlastsARestart(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		tokens := signedTokens(t, time.Hour)
		s := secure(t, servertest.One(t, servertest.WithConfig(func(c *server.Config) {
			cheap(c)
			c.Auth.Token = tokens
		})))
		_, err := s.auths[0].UserChangePassword(s.root, &pb.AuthUserChangePasswordRequest{Name: "root", Password: "new"})
		require.NoError(t, err)
		for _, end := range []func(int){s.cluster.Kill, s.cluster.Stop} {
			end(0)
			s.cluster.Restart(0)
			s.dial(0)
			_, err = s.members[0].Put(s.user, put("a", ""))
			require.NoError(t, err)
			_, err = s.auths[0].AuthDisable(s.root, &pb.AuthDisableRequest{})
			require.ErrorIs(t, err, rpctypes.ErrGRPCAuthOldRevision)
		}
	})
}

// A member that was down applies the logins that it has missed. A token gets only what is left of its TTL.
func TestMemberThatCatchesUpRevivesNoToken(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.Three(t, servertest.WithConfig(func(c *server.Config) {
			cheap(c)
			c.Auth.TokenTTL = tokenTTL
		})))
		s.cluster.Stop(2)
		expired := s.as(0, "u", userPassword)
		require.True(t, backoff.Sleep(s.ctx, tokenTTL+time.Second))
		valid := s.as(0, "u", userPassword)
		s.cluster.Restart(2)
		s.dial(2)

		_, err := s.members[2].Put(valid, put("a", ""))
		require.NoError(t, err)
		_, err = s.members[2].Put(expired, put("a", ""))
		require.ErrorIs(t, err, rpctypes.ErrGRPCInvalidAuthToken)
	})
}

// An operator needs a snapshot most when the majority is lost.
func TestRootSavesASnapshotWithoutAQuorum(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.Three(t, servertest.WithConfig(cheap)))
		s.cluster.Kill(1)
		s.cluster.Kill(2)
		snapshot, err := s.members[0].Snapshot(s.root, &pb.SnapshotRequest{})
		require.NoError(t, err)
		_, err = snapshot.Recv()
		require.NoError(t, err)
	})
}

// etcd's clients add each watch to the stream that they have, however long it has been idle.
func TestIdleStreamTakesAnotherWatch(t *testing.T) {
	t.Parallel()
	for kind, refused := range map[string]bool{"simple": false, "jwt": true} {
		bubble.Test(t, func(t *testing.T) {
			r := newTokenRig(t, kind, 0, tokenEvent{})
			s := r.established(pb.Watch_Watch_FullMethodName, watchK)
			r.member.Elapse(2 * tokenTTL)
			r.must(s.SendMsg(watchK))
			var response pb.WatchResponse
			r.must(s.RecvMsg(&response))
			require.Equal(t, refused, response.Canceled, kind)

			r.must(r.root.ChangePassword(r.ctx, "admin", "q"))
			watchers := 2
			if refused {
				watchers = 1
			}
			require.Error(t, endAfterProgress(t, s, watchers))
		})
	}
}

// Clients open their pipes before they log in.
func TestStartingFleetIsNotReportedAsRefused(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newTokenRig(t, "simple", 0, tokenEvent{})
		var last error
		for range 20 {
			pipe, err := latchkeyv1.NewPipeClient(r.conn).Carry(r.ctx)
			r.must(err)
			_, last = pipe.Recv()
		}
		require.ErrorContains(t, last, "without a login")
		require.NotContains(t, r.log.String(), "refused a client")
	})
}

func TestDenialsAreLoggedOnceAMinute(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newTokenRig(t, "simple", 0, tokenEvent{})
		r.must(r.root.AddUser(r.ctx, "ann", "p"))
		r.must(r.root.AddRole(r.ctx, "shop"))
		r.must(r.root.GrantPermission(r.ctx, "shop", client.ReadWrite, "mine"))
		r.must(r.root.GrantRole(r.ctx, "ann", "shop"))
		ann, _ := r.member.ClientWith(client.Config{Username: "ann", Password: "p"})
		for _, pause := range []time.Duration{0, time.Second, time.Minute} {
			r.member.Elapse(pause)
			_, err := ann.Txn().Then(client.OpPut("mine", nil), client.OpPut("theirs", []byte("hunter2"))).Commit(r.ctx)
			require.ErrorIs(t, err, client.ErrPermissionDenied)
			for _, name := range []string{"ann", "hunter2"} {
				_, err = pb.NewAuthClient(r.conn).Authenticate(r.ctx, &pb.AuthenticateRequest{Name: name, Password: "hunter2"})
				require.Error(t, err)
			}
		}
		log := r.log.String()
		require.Equal(t, 2, strings.Count(log, `request=TxnRequest needs="write on theirs"`), log)
		require.Equal(t, 4, strings.Count(log, "refused a login"), log)
		require.NotContains(t, log, "hunter2")
	})
}

// Opening a queue or a topic looks for the keys of Kubernetes, and expects a denial.
func TestDeniedReadIsNotLogged(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newTokenRig(t, "simple", 0, tokenEvent{})
		r.must(r.root.AddUser(r.ctx, "ann", "p"))
		ann, _ := r.member.ClientWith(client.Config{Username: "ann", Password: "p"})
		_, err := ann.Get(r.ctx, "/registry/", client.Prefix())
		require.ErrorIs(t, err, client.ErrPermissionDenied)
		require.NotContains(t, r.log.String(), "denied a request")

		_, err = ann.Put(r.ctx, "theirs", nil)
		require.ErrorIs(t, err, client.ErrPermissionDenied)
		require.Regexp(t, "level=INFO .*write on theirs", r.log.String())
	})
}

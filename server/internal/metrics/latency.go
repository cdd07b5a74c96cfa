package metrics

import (
	"reflect"
	"slices"
	"strconv"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpc"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/web"
)

// etcdOperations has etcd's label for each request and command that it times.
var etcdOperations = map[reflect.Type]string{
	reflect.TypeFor[*pb.RangeRequest]():                    "Range",
	reflect.TypeFor[*pb.PutRequest]():                      "Put",
	reflect.TypeFor[*pb.DeleteRangeRequest]():              "DeleteRange",
	reflect.TypeFor[*pb.TxnRequest]():                      "Txn",
	reflect.TypeFor[*pb.CompactionRequest]():               "Compaction",
	reflect.TypeFor[*pb.LeaseGrantRequest]():               "LeaseGrant",
	reflect.TypeFor[*pb.LeaseRevokeRequest]():              "LeaseRevoke",
	reflect.TypeFor[*state.ExpireLeases]():                 "LeaseRevoke",
	reflect.TypeFor[*pb.AlarmRequest]():                    "Alarm",
	reflect.TypeFor[*pb.AuthenticateRequest]():             "Authenticate",
	reflect.TypeFor[*pb.InternalAuthenticateRequest]():     "Authenticate",
	reflect.TypeFor[*pb.AuthEnableRequest]():               "AuthEnable",
	reflect.TypeFor[*pb.AuthDisableRequest]():              "AuthDisable",
	reflect.TypeFor[*pb.AuthStatusRequest]():               "AuthStatus",
	reflect.TypeFor[*pb.AuthUserAddRequest]():              "AuthUserAdd",
	reflect.TypeFor[*pb.AuthUserDeleteRequest]():           "AuthUserDelete",
	reflect.TypeFor[*pb.AuthUserChangePasswordRequest]():   "AuthUserChangePassword",
	reflect.TypeFor[*pb.AuthUserGrantRoleRequest]():        "AuthUserGrantRole",
	reflect.TypeFor[*pb.AuthUserRevokeRoleRequest]():       "AuthUserRevokeRole",
	reflect.TypeFor[*pb.AuthUserGetRequest]():              "AuthUserGet",
	reflect.TypeFor[*pb.AuthUserListRequest]():             "AuthUserList",
	reflect.TypeFor[*pb.AuthRoleAddRequest]():              "AuthRoleAdd",
	reflect.TypeFor[*pb.AuthRoleDeleteRequest]():           "AuthRoleDelete",
	reflect.TypeFor[*pb.AuthRoleGrantPermissionRequest]():  "AuthRoleGrantPermission",
	reflect.TypeFor[*pb.AuthRoleRevokePermissionRequest](): "AuthRoleRevokePermission",
	reflect.TypeFor[*pb.AuthRoleGetRequest]():              "AuthRoleGet",
	reflect.TypeFor[*pb.AuthRoleListRequest]():             "AuthRoleList",
	reflect.TypeFor[*pb.DowngradeRequest]():                "DowngradeInfoSet",
	reflect.TypeFor[*state.Member]():                       "ClusterMemberAttrSet",
	reflect.TypeFor[state.ClusterVersion]():                "ClusterVersionSet",
}

// Latencies are etcd's histograms of requests and of their application. The maps are immutable.
type Latencies struct {
	requests, commands map[reflect.Type]rpc.Timing
	readOnlyTxn        rpc.Timing
}

func newLatencies(m *web.Metrics) Latencies {
	requests := m.Histograms("etcd_server_request_duration_seconds", "Duration of requests, by type.",
		web.Doubling(0.001, 14), "type", "success")
	commands := m.Histograms("etcd_server_apply_duration_seconds", "Duration of applying one request to the store.",
		web.Doubling(0.0001, 20), "version", "op", "success")
	l := Latencies{
		requests: make(map[reflect.Type]rpc.Timing), commands: make(map[reflect.Type]rpc.Timing),
		readOnlyTxn: timing(requests, "ReadonlyTxn"),
	}
	for request, name := range etcdOperations {
		l.requests[request] = timing(requests, name)
		l.commands[request] = timing(commands, "v3", name)
	}
	return l
}

// timing observes the series with the given labels and "success". As in etcd, a series appears with its first value.
func timing(family func(labels ...string) web.Histogram, labels ...string) rpc.Timing {
	series := func(success bool) func() web.Histogram {
		return sync.OnceValue(func() web.Histogram { return family(slices.Concat(labels, []string{strconv.FormatBool(success)})...) })
	}
	succeeded, failed := series(true), series(false)
	return func(took time.Duration, err error) {
		if err == nil {
			succeeded().Observe(took.Seconds())
		} else {
			failed().Observe(took.Seconds())
		}
	}
}

// OfRequest implements rpc.Timings.
func (l Latencies) OfRequest(request any) rpc.Timing {
	if txn, ok := request.(*pb.TxnRequest); ok && state.IsReadOnly(txn) {
		return l.readOnlyTxn
	}
	return l.requests[reflect.TypeOf(request)]
}

// Apply is node.Apply that times each command, with one reading of the clock.
func (l Latencies) Apply(m *state.Machine, e *replica.Entry, commands []state.Command) []state.Result {
	began := time.Now()
	var before time.Duration
	return m.ApplyEach(e.Index, e.Term, commands, func(c state.Command, err error) {
		after := time.Since(began)
		if observe := l.commands[reflect.TypeOf(c.Request)]; observe != nil {
			observe(after-before, err)
		}
		before = after
	})
}

package auth

import (
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/api/v3electionpb"
	"github.com/latchkey-go/latchkey/api/v3lockpb"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Row says what a method needs of its caller, while users are needed.
type Row struct {
	// Open has the method served to everybody, whatever token he shows.
	Open bool
	// WithoutQuorum marks administration that a member serves also when it cannot reach the others.
	WithoutQuorum bool
	// administers says that some requests need root.
	administers bool
	// needs calls visit for what a request needs, as the client sent it, until visit returns an error.
	needs func(r proto.Message, visit func(state.Need) error) error
}

// Visit calls visit for what the request needs, until visit returns an error, and returns that. A request of a type that
// the method does not have needs root.
func (r Row) Visit(m proto.Message, visit func(state.Need) error) error {
	if r.needs == nil {
		return nil
	}
	return r.needs(m, visit)
}

// Administers reports whether the request needs root.
func (r Row) Administers(m proto.Message) (needsRoot bool) {
	if !r.administers {
		return false
	}
	_ = r.Visit(m, func(n state.Need) error { // which returns only this function's errors
		needsRoot = needsRoot || n.Right == state.RightRoot
		return nil
	})
	return needsRoot
}

// RowOf returns the row of a method, by its full name. A method without a row is not to be served.
func RowOf(method string) (Row, bool) {
	row, ok := rights[method]
	return row, ok
}

// CheckMethods returns an error that names a method without a row.
func CheckMethods(methods []string) error {
	for _, m := range methods {
		if _, ok := rights[m]; !ok {
			return fmt.Errorf("method %s is missing from the permission table", m)
		}
	}
	return nil
}

// The rows that many methods share.
var (
	open      = Row{Open: true}
	known     = Row{} // anybody, but not with a token that is not valid
	user      = fixed(state.Need{Right: state.RightUser})
	root      = Row{administers: true, needs: fixed(state.Need{Right: state.RightRoot}).needs}
	localRoot = Row{administers: true, needs: root.needs, WithoutQuorum: true}
	keys      = Row{needs: func(r proto.Message, visit func(state.Need) error) error { return state.VisitNeeds(r, visit) }}
	leases    = fixed(state.Need{Right: state.RightUser}, state.Need{Right: state.RightReadAllLeased})
)

// rights is the table: who may do what is decided by it and by nothing else.
var rights = map[string]Row{
	pb.KV_Range_FullMethodName:       keys,
	pb.KV_RangeStream_FullMethodName: keys,
	pb.KV_Put_FullMethodName:         keys,
	pb.KV_DeleteRange_FullMethodName: keys,
	pb.KV_Txn_FullMethodName:         keys,
	pb.KV_Compact_FullMethodName:     root,

	pb.Watch_Watch_FullMethodName: of(watch),

	pb.Lease_LeaseGrant_FullMethodName:      user,
	pb.Lease_LeaseRevoke_FullMethodName:     of(leaseOwner[*pb.LeaseRevokeRequest]),
	pb.Lease_LeaseKeepAlive_FullMethodName:  of(leaseOwner[*pb.LeaseKeepAliveRequest]),
	pb.Lease_LeaseTimeToLive_FullMethodName: of(leaseTimeToLive),
	pb.Lease_LeaseLeases_FullMethodName:     leases,

	pb.Cluster_MemberAdd_FullMethodName:     root,
	pb.Cluster_MemberRemove_FullMethodName:  root,
	pb.Cluster_MemberUpdate_FullMethodName:  root,
	pb.Cluster_MemberPromote_FullMethodName: root,
	pb.Cluster_MemberList_FullMethodName:    user,

	pb.Maintenance_Alarm_FullMethodName:      {administers: true, needs: of(alarm).needs},
	pb.Maintenance_Status_FullMethodName:     user,
	pb.Maintenance_Defragment_FullMethodName: localRoot,
	pb.Maintenance_Hash_FullMethodName:       localRoot,
	pb.Maintenance_HashKV_FullMethodName:     localRoot,
	pb.Maintenance_Snapshot_FullMethodName:   localRoot,
	pb.Maintenance_MoveLeader_FullMethodName: localRoot,
	pb.Maintenance_Downgrade_FullMethodName:  root,

	pb.Auth_AuthEnable_FullMethodName:           root,
	pb.Auth_AuthDisable_FullMethodName:          root,
	pb.Auth_AuthStatus_FullMethodName:           known,
	pb.Auth_Authenticate_FullMethodName:         open,
	pb.Auth_UserAdd_FullMethodName:              root,
	pb.Auth_UserGet_FullMethodName:              of(userGet),
	pb.Auth_UserList_FullMethodName:             root,
	pb.Auth_UserDelete_FullMethodName:           root,
	pb.Auth_UserChangePassword_FullMethodName:   root,
	pb.Auth_UserGrantRole_FullMethodName:        root,
	pb.Auth_UserRevokeRole_FullMethodName:       root,
	pb.Auth_RoleAdd_FullMethodName:              root,
	pb.Auth_RoleGet_FullMethodName:              of(roleGet),
	pb.Auth_RoleList_FullMethodName:             root,
	pb.Auth_RoleDelete_FullMethodName:           root,
	pb.Auth_RoleGrantPermission_FullMethodName:  root,
	pb.Auth_RoleRevokePermission_FullMethodName: root,

	latchkeyv1.Quotas_Set_FullMethodName:    root,
	latchkeyv1.Quotas_Remove_FullMethodName: root,
	latchkeyv1.Quotas_List_FullMethodName:   root,
	latchkeyv1.Quotas_Usage_FullMethodName:  user,

	healthpb.Health_Check_FullMethodName: open,
	healthpb.Health_List_FullMethodName:  open,
	healthpb.Health_Watch_FullMethodName: open,

	// Reflection describes the API, not the data.
	"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":      user,
	"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": user,

	// Each request on it is looked at as a call of its own method.
	"/latchkey.v1.Pipe/Carry": open,

	// What these do they do as the same user, so it is checked again, key by key. Their keys are below the name.
	v3lockpb.Lock_Lock_FullMethodName:             below((*v3lockpb.LockRequest).GetName, state.RightRead, state.RightWrite),
	v3lockpb.Lock_Unlock_FullMethodName:           of(unlock),
	v3electionpb.Election_Campaign_FullMethodName: below((*v3electionpb.CampaignRequest).GetName, state.RightRead, state.RightWrite),
	v3electionpb.Election_Proclaim_FullMethodName: leaderKey((*v3electionpb.ProclaimRequest).GetLeader),
	v3electionpb.Election_Leader_FullMethodName:   below((*v3electionpb.LeaderRequest).GetName, state.RightRead),
	v3electionpb.Election_Observe_FullMethodName:  below((*v3electionpb.LeaderRequest).GetName, state.RightRead),
	v3electionpb.Election_Resign_FullMethodName:   leaderKey((*v3electionpb.ResignRequest).GetLeader),
}

// fixed is a row whose needs do not depend on the request.
func fixed(needs ...state.Need) Row {
	return Row{needs: func(_ proto.Message, visit func(state.Need) error) error {
		return visitAll(needs, visit)
	}}
}

func visitAll(needs []state.Need, visit func(state.Need) error) error {
	for _, n := range needs {
		if err := visit(n); err != nil {
			return err
		}
	}
	return nil
}

// of is a row for requests of type M.
func of[M proto.Message](needs func(M) []state.Need) Row {
	return Row{needs: func(r proto.Message, visit func(state.Need) error) error {
		m, ok := r.(M)
		if !ok {
			return visit(state.Need{Right: state.RightRoot})
		}
		return visitAll(needs(m), visit)
	}}
}

// watch: only a request to create a watcher needs anything. No key is the least key, as etcd has it.
func watch(r *pb.WatchRequest) []state.Need {
	c := r.GetCreateRequest()
	if c == nil {
		return nil
	}
	key := c.GetKey()
	if len(key) == 0 {
		key = []byte{0}
	}
	return []state.Need{{Right: state.RightRead, Key: key, End: c.GetRangeEnd()}}
}

// leaseOwner: revoking and renewing need write permission on all keys of the lease.
func leaseOwner[M interface{ GetID() int64 }](r M) []state.Need {
	return []state.Need{{Right: state.RightUser}, {Right: state.RightWriteLeased, Lease: r.GetID()}}
}

func leaseTimeToLive(r *pb.LeaseTimeToLiveRequest) []state.Need {
	needs := []state.Need{{Right: state.RightUser}}
	if r.GetKeys() {
		needs = append(needs, state.Need{Right: state.RightReadLeased, Lease: r.GetID()})
	}
	return needs
}

func alarm(r *pb.AlarmRequest) []state.Need {
	if r.GetAction() == pb.AlarmRequest_GET {
		return []state.Need{{Right: state.RightUser}}
	}
	return []state.Need{{Right: state.RightRoot}}
}

func userGet(r *pb.AuthUserGetRequest) []state.Need {
	return []state.Need{{Right: state.RightSelf, Name: r.GetName()}}
}

func roleGet(r *pb.AuthRoleGetRequest) []state.Need {
	return []state.Need{{Right: state.RightRole, Name: r.GetRole()}}
}

func unlock(r *v3lockpb.UnlockRequest) []state.Need {
	return userWith(r.GetKey(), nil, state.RightWrite)
}

// below is the row of a request about the keys below a name.
func below[M proto.Message](name func(M) []byte, rights ...state.Right) Row {
	return of(func(r M) []state.Need {
		return userWith(slices.Concat(name(r), []byte{'/'}), slices.Concat(name(r), []byte{'/' + 1}), rights...)
	})
}

// leaderKey is the row of a request that reads and writes the key of a leader.
func leaderKey[M proto.Message](leader func(M) *v3electionpb.LeaderKey) Row {
	return of(func(r M) []state.Need { return userWith(leader(r).GetKey(), nil, state.RightRead, state.RightWrite) })
}

// userWith needs a user who has the rights on a range.
func userWith(key, end []byte, rights ...state.Right) []state.Need {
	needs := []state.Need{{Right: state.RightUser}}
	for _, right := range rights {
		needs = append(needs, state.Need{Right: right, Key: key, End: end})
	}
	return needs
}

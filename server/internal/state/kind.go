package state

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
)

// Kind says what a command is. The numbers are in every log ever written: they never change and are never reused.
type Kind uint8

// The kinds in the order of their numbers, each with the type of its Request, and the cluster version that it needs if
// that is not the first. Each also has a row in kinds.
const (
	KindPut          Kind = 1 // *etcdserverpb.PutRequest
	KindDeleteRange  Kind = 2 // *etcdserverpb.DeleteRangeRequest
	KindTxn          Kind = 3 // *etcdserverpb.TxnRequest
	KindCompact      Kind = 4 // *etcdserverpb.CompactionRequest
	KindLeaseGrant   Kind = 5 // *etcdserverpb.LeaseGrantRequest
	KindLeaseRevoke  Kind = 6 // *etcdserverpb.LeaseRevokeRequest
	KindExpireLeases Kind = 7 // *ExpireLeases
	KindMember       Kind = 8 // *Member, or Identify

	// 16 to 23 are reserved for membership changes. The first three are in an entry that is also Raft's configuration
	// change. Both are applied at the same index. If the machine refuses the command, the caller cancels Raft's change.

	KindMemberAdd     Kind = 16 // *MemberChange: ID, PeerURLs, Learner, MaxLearners
	KindMemberRemove  Kind = 17 // *MemberChange: ID
	KindMemberPromote Kind = 18 // *MemberChange: ID
	KindMemberUpdate  Kind = 19 // *MemberChange: ID, PeerURLs
	// KindMemberReset makes ID the only member, a voter. It is never in a log: one survivor of a lost cluster applies it
	// to itself.
	KindMemberReset Kind = 20 // *MemberChange: ID

	KindAlarm       Kind = 24 // *etcdserverpb.AlarmRequest, an operator's
	KindRaise       Kind = 25 // *etcdserverpb.AlarmRequest, a member's own: see Alarm.Raised
	KindFingerprint Kind = 26 // *etcdserverpb.HashKVRequest, whose Revision is the FingerprintVersion
	KindDowngrade   Kind = 27 // *etcdserverpb.DowngradeRequest
	KindDivergence  Kind = 28 // *Divergence
	// KindClusterVersion raises the cluster's version. The leader proposes it when every member supports that version.
	KindClusterVersion Kind = 29 // ClusterVersion; needs ClusterVersion2
	// KindAdvance raises the revision and compacts all history.
	KindAdvance Kind = 30 // Advance; needs ClusterVersion3

	// Passwords come hashed: a password in plain text never enters the log.

	KindAuthEnable           Kind = 32 // *etcdserverpb.AuthEnableRequest
	KindAuthDisable          Kind = 33 // *etcdserverpb.AuthDisableRequest
	KindAuthenticate         Kind = 34 // *etcdserverpb.InternalAuthenticateRequest
	KindUserAdd              Kind = 35 // *etcdserverpb.AuthUserAddRequest
	KindUserDelete           Kind = 36 // *etcdserverpb.AuthUserDeleteRequest
	KindUserChangePassword   Kind = 37 // *etcdserverpb.AuthUserChangePasswordRequest
	KindUserGrantRole        Kind = 38 // *etcdserverpb.AuthUserGrantRoleRequest
	KindUserRevokeRole       Kind = 39 // *etcdserverpb.AuthUserRevokeRoleRequest
	KindRoleAdd              Kind = 40 // *etcdserverpb.AuthRoleAddRequest
	KindRoleDelete           Kind = 41 // *etcdserverpb.AuthRoleDeleteRequest
	KindRoleGrantPermission  Kind = 42 // *etcdserverpb.AuthRoleGrantPermissionRequest
	KindRoleRevokePermission Kind = 43 // *etcdserverpb.AuthRoleRevokePermissionRequest

	KindQuotaSet    Kind = 44 // *latchkeyv1.SetQuotaRequest; needs ClusterVersion5
	KindQuotaRemove Kind = 45 // *latchkeyv1.RemoveQuotaRequest; needs ClusterVersion5
)

// The prefixes of an encoded command. They take their numbers from the same range as the kinds.
const (
	// kindCalled is in front of a command that has a Caller: its user and auth revision, then the command itself.
	kindCalled Kind = 50
	// kindReserve is the first byte of a command that has Reserve set. Its Caller and its own kind follow.
	kindReserve Kind = 51
	// kindPrefixReserve is the same for PrefixReserve. It follows kindReserve if both are set.
	kindPrefixReserve Kind = 52
	// kindHalfReserve follows kindPrefixReserve if HalfReserve is set too.
	kindHalfReserve Kind = 53
)

// kindInfo is what follows from a command's kind alone.
type kindInfo struct {
	// message returns an empty request, if that is a message of the API. The other requests are types of this package,
	// and each has a case in Command.Encode and DecodeCommand.
	message func() proto.Message
	// frequent exempts the kind from NeedsDurableCommit.
	frequent bool
	// forRoot makes Apply require the role root while authentication is enabled. Other requests that need root, such as
	// a compaction, are checked before they enter the log, as in etcd, because members propose them too.
	forRoot bool
	// changesMembers says that the request is a MemberChange.
	changesMembers bool
}

// kinds is indexed by Kind. A number that is not in use has the zero value.
var kinds = [256]kindInfo{
	KindPut:          {message: empty[pb.PutRequest], frequent: true},
	KindDeleteRange:  {message: empty[pb.DeleteRangeRequest], frequent: true},
	KindTxn:          {message: empty[pb.TxnRequest], frequent: true},
	KindCompact:      {message: empty[pb.CompactionRequest]},
	KindLeaseGrant:   {message: empty[pb.LeaseGrantRequest], frequent: true},
	KindLeaseRevoke:  {message: empty[pb.LeaseRevokeRequest], frequent: true},
	KindExpireLeases: {frequent: true},
	KindMember:       {},

	KindMemberAdd:     {changesMembers: true},
	KindMemberRemove:  {changesMembers: true},
	KindMemberPromote: {changesMembers: true},
	KindMemberUpdate:  {changesMembers: true},
	KindMemberReset:   {changesMembers: true},

	KindAlarm:          {message: empty[pb.AlarmRequest]},
	KindRaise:          {message: empty[pb.AlarmRequest]},
	KindFingerprint:    {message: empty[pb.HashKVRequest], frequent: true},
	KindDowngrade:      {message: empty[pb.DowngradeRequest]},
	KindDivergence:     {},
	KindClusterVersion: {},
	KindAdvance:        {},

	KindAuthEnable:           {message: empty[pb.AuthEnableRequest], forRoot: true},
	KindAuthDisable:          {message: empty[pb.AuthDisableRequest], forRoot: true},
	KindAuthenticate:         {message: empty[pb.InternalAuthenticateRequest], frequent: true},
	KindUserAdd:              {message: empty[pb.AuthUserAddRequest], forRoot: true},
	KindUserDelete:           {message: empty[pb.AuthUserDeleteRequest], forRoot: true},
	KindUserChangePassword:   {message: empty[pb.AuthUserChangePasswordRequest], forRoot: true},
	KindUserGrantRole:        {message: empty[pb.AuthUserGrantRoleRequest], forRoot: true},
	KindUserRevokeRole:       {message: empty[pb.AuthUserRevokeRoleRequest], forRoot: true},
	KindRoleAdd:              {message: empty[pb.AuthRoleAddRequest], forRoot: true},
	KindRoleDelete:           {message: empty[pb.AuthRoleDeleteRequest], forRoot: true},
	KindRoleGrantPermission:  {message: empty[pb.AuthRoleGrantPermissionRequest], forRoot: true},
	KindRoleRevokePermission: {message: empty[pb.AuthRoleRevokePermissionRequest], forRoot: true},

	KindQuotaSet:    {message: empty[latchkeyv1.SetQuotaRequest], forRoot: true},
	KindQuotaRemove: {message: empty[latchkeyv1.RemoveQuotaRequest], forRoot: true},
}

func empty[T any]() proto.Message { return any(new(T)).(proto.Message) }

// ChangesMembers tells whether a command of this kind is a MemberChange.
func (k Kind) ChangesMembers() bool { return kinds[k].changesMembers }

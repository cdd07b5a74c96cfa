package state

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
)

// Kind says what a command is. The numbers are in every log ever written: they never change and are never reused.
type Kind uint8

// The commands, each with the type of its Request.
const (
	KindPut          Kind = 1 // *etcdserverpb.PutRequest
	KindDeleteRange  Kind = 2 // *etcdserverpb.DeleteRangeRequest
	KindTxn          Kind = 3 // *etcdserverpb.TxnRequest
	KindCompact      Kind = 4 // *etcdserverpb.CompactionRequest
	KindLeaseGrant   Kind = 5 // *etcdserverpb.LeaseGrantRequest
	KindLeaseRevoke  Kind = 6 // *etcdserverpb.LeaseRevokeRequest
	KindExpireLeases Kind = 7 // *ExpireLeases
	KindMember       Kind = 8 // *Member, or Identify

	KindAlarm       Kind = 24 // *etcdserverpb.AlarmRequest, an operator's
	KindRaise       Kind = 25 // *etcdserverpb.AlarmRequest, a member's own: see Alarm.Raised
	KindFingerprint Kind = 26 // *etcdserverpb.HashKVRequest, whose Revision is the FingerprintVersion
	KindDowngrade   Kind = 27 // *etcdserverpb.DowngradeRequest
	KindDivergence  Kind = 28 // *Divergence

	// kindReserve is the first byte of a command that has Reserve set. Its Caller and its own kind follow.
	kindReserve Kind = 51
	// kindPrefixReserve is the same for PrefixReserve. It follows kindReserve if both are set.
	kindPrefixReserve Kind = 52
	// kindHalfReserve follows kindPrefixReserve if HalfReserve is set too.
	kindHalfReserve Kind = 53
)

// The commands that change who the members are; 16 to 23 are theirs. Those of the first three travel in an entry that is
// also raft's own change of configuration: both are applied at the same index, and if the machine refuses the one, the
// caller sees to it that raft does not carry out the other.
const (
	KindMemberAdd     Kind = 16 // *MemberChange: ID, PeerURLs, Learner, MaxLearners
	KindMemberRemove  Kind = 17 // *MemberChange: ID
	KindMemberPromote Kind = 18 // *MemberChange: ID
	KindMemberUpdate  Kind = 19 // *MemberChange: ID, PeerURLs
	// KindMemberReset makes ID the only member, a voter. It is never in a log: one survivor of a lost cluster applies it
	// to itself.
	KindMemberReset Kind = 20 // *MemberChange: ID
)

// KindClusterVersion raises the cluster's version. Its Request is a ClusterVersion. The leader proposes it when every
// member supports that version.
const KindClusterVersion Kind = 29

// KindAdvance raises the revision to its Request, an Advance, and compacts all history. It needs ClusterVersion3.
const KindAdvance Kind = 30

// The commands about users and roles, each with the type of its Request. Passwords come hashed: a password in plain text
// never enters the log.
const (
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

	// kindCalled is in front of a command that has a Caller: its user and auth revision, then the command itself.
	kindCalled Kind = 50
)

// The commands about the quotas of prefixes, each with the type of its Request. They need ClusterVersion5.
const (
	KindQuotaSet    Kind = 44 // *latchkeyv1.SetQuotaRequest
	KindQuotaRemove Kind = 45 // *latchkeyv1.RemoveQuotaRequest
)

// requestTypes makes an empty request for each kind that carries a message of the API; it is nil for the others.
var requestTypes = [256]func() proto.Message{
	KindPut:                  empty[pb.PutRequest],
	KindDeleteRange:          empty[pb.DeleteRangeRequest],
	KindTxn:                  empty[pb.TxnRequest],
	KindCompact:              empty[pb.CompactionRequest],
	KindLeaseGrant:           empty[pb.LeaseGrantRequest],
	KindLeaseRevoke:          empty[pb.LeaseRevokeRequest],
	KindAlarm:                empty[pb.AlarmRequest],
	KindRaise:                empty[pb.AlarmRequest],
	KindFingerprint:          empty[pb.HashKVRequest],
	KindDowngrade:            empty[pb.DowngradeRequest],
	KindAuthEnable:           empty[pb.AuthEnableRequest],
	KindAuthDisable:          empty[pb.AuthDisableRequest],
	KindAuthenticate:         empty[pb.InternalAuthenticateRequest],
	KindUserAdd:              empty[pb.AuthUserAddRequest],
	KindUserDelete:           empty[pb.AuthUserDeleteRequest],
	KindUserChangePassword:   empty[pb.AuthUserChangePasswordRequest],
	KindUserGrantRole:        empty[pb.AuthUserGrantRoleRequest],
	KindUserRevokeRole:       empty[pb.AuthUserRevokeRoleRequest],
	KindRoleAdd:              empty[pb.AuthRoleAddRequest],
	KindRoleDelete:           empty[pb.AuthRoleDeleteRequest],
	KindRoleGrantPermission:  empty[pb.AuthRoleGrantPermissionRequest],
	KindRoleRevokePermission: empty[pb.AuthRoleRevokePermissionRequest],
	KindQuotaSet:             empty[latchkeyv1.SetQuotaRequest],
	KindQuotaRemove:          empty[latchkeyv1.RemoveQuotaRequest],
}

func empty[T any]() proto.Message { return any(new(T)).(proto.Message) }

// ChangesMembers tells whether a command of this kind is a MemberChange.
func (k Kind) ChangesMembers() bool { return k >= KindMemberAdd && k <= KindMemberReset }

// forRoot reports whether only root may have a command of the kind, while users are needed. What else needs root, such
// as a compaction, is refused before it enters the log and not here, as in etcd: members propose it as well.
func (k Kind) forRoot() bool {
	if k == KindQuotaSet || k == KindQuotaRemove {
		return true
	}
	return k >= KindAuthEnable && k <= KindRoleRevokePermission && k != KindAuthenticate
}

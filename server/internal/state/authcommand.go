package state

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
)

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

// forRoot reports whether only root may have a command of the kind, while users are needed. What else needs root, such
// as a compaction, is refused before it enters the log and not here, as in etcd: members propose it as well.
func (k Kind) forRoot() bool {
	if k == KindQuotaSet || k == KindQuotaRemove {
		return true
	}
	return k >= KindAuthEnable && k <= KindRoleRevokePermission && k != KindAuthenticate
}

// appendTo appends nothing for the zero Caller, so that a log of a cluster without users has none.
func (c Caller) appendTo(b []byte) []byte {
	if c == (Caller{}) {
		return b
	}
	b = append(b, byte(kindCalled))
	b = protowire.AppendVarint(b, c.AuthRevision)
	return protowire.AppendString(b, c.User)
}

// cutCaller takes the fields of the Caller off a command's encoding. The user shares memory with b.
func cutCaller(b []byte) (user []byte, authRevision uint64, rest []byte, err error) {
	if len(b) == 0 || Kind(b[0]) != kindCalled {
		return nil, 0, b, nil
	}
	authRevision, n := protowire.ConsumeVarint(b[1:])
	if n < 0 {
		return nil, 0, nil, fmt.Errorf("decode auth revision: %w", ErrCommand)
	}
	b = b[1+n:]
	user, n = protowire.ConsumeBytes(b)
	if n < 0 {
		return nil, 0, nil, fmt.Errorf("decode user: %w", ErrCommand)
	}
	return user, authRevision, b[n:], nil
}

package client

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Sentinel errors of the user and role calls, for use with errors.Is.
var (
	// ErrUserExists means that the user already exists.
	ErrUserExists = errors.New("user already exists")
	// ErrUserNotFound means that the user does not exist.
	ErrUserNotFound = errors.New("user does not exist")
	// ErrRoleExists means that the role already exists.
	ErrRoleExists = errors.New("role already exists")
	// ErrRoleNotFound means that the role does not exist.
	ErrRoleNotFound = errors.New("role does not exist")
	// ErrRoleNotGranted means that the user does not have the role to be revoked.
	ErrRoleNotGranted = errors.New("user does not have the role")
	// ErrPermissionNotGranted means that the role does not have the permission to be revoked.
	ErrPermissionNotGranted = errors.New("role does not have the permission")
	// ErrAuthNotEnabled means that the cluster has authentication disabled.
	ErrAuthNotEnabled = errors.New("authentication is not enabled")
	// ErrNoRoot means that authentication cannot be enabled without a user root that has the role root.
	ErrNoRoot = errors.New("user root with the role root is required")
	// ErrRootNeeded means that the root user or role cannot be removed while authentication is enabled.
	ErrRootNeeded = errors.New("root cannot be removed while authentication is enabled")
)

// userAnswers are the server's texts for these conditions. It gives them before anything changes.
var userAnswers = []answer{
	{"etcdserver: user name already exists", refused, ErrUserExists},
	{"etcdserver: user name not found", refused, ErrUserNotFound},
	{"etcdserver: role name already exists", refused, ErrRoleExists},
	{"etcdserver: role name not found", refused, ErrRoleNotFound},
	{"etcdserver: role is not granted to the user", refused, ErrRoleNotGranted},
	{"etcdserver: permission is not granted to the role", refused, ErrPermissionNotGranted},
	{"etcdserver: authentication is not enabled", refused, ErrAuthNotEnabled},
	{"etcdserver: root user does not exist", refused, ErrNoRoot},
	{"etcdserver: root user does not have root role", refused, ErrNoRoot},
	{"etcdserver: invalid auth management", refused, ErrRootNeeded},
	{"bcrypt: password length exceeds", refused, ErrInvalid},
}

// The calls about users and roles. A change is not repeated after an uncertain outcome: it could undo what another
// administrator has done in between, or take an existing user for the one that it was to create.
var (
	methodAuthEnable       = method{full: pb.Auth_AuthEnable_FullMethodName, name: "enable authentication"}
	methodAuthDisable      = method{full: pb.Auth_AuthDisable_FullMethodName, name: "disable authentication"}
	methodAuthStatus       = method{full: pb.Auth_AuthStatus_FullMethodName, name: "authentication status", read: true}
	methodUserAdd          = method{full: pb.Auth_UserAdd_FullMethodName, name: "add user"}
	methodUserDelete       = method{full: pb.Auth_UserDelete_FullMethodName, name: "delete user"}
	methodUserGet          = method{full: pb.Auth_UserGet_FullMethodName, name: "roles of user", read: true}
	methodUserList         = method{full: pb.Auth_UserList_FullMethodName, name: "list users", read: true}
	methodUserPassword     = method{full: pb.Auth_UserChangePassword_FullMethodName, name: "change password"}
	methodUserGrant        = method{full: pb.Auth_UserGrantRole_FullMethodName, name: "grant role"}
	methodUserRevoke       = method{full: pb.Auth_UserRevokeRole_FullMethodName, name: "revoke role"}
	methodRoleAdd          = method{full: pb.Auth_RoleAdd_FullMethodName, name: "add role"}
	methodRoleDelete       = method{full: pb.Auth_RoleDelete_FullMethodName, name: "delete role"}
	methodRoleGet          = method{full: pb.Auth_RoleGet_FullMethodName, name: "permissions of role", read: true}
	methodRoleList         = method{full: pb.Auth_RoleList_FullMethodName, name: "list roles", read: true}
	methodPermissionGrant  = method{full: pb.Auth_RoleGrantPermission_FullMethodName, name: "grant permission"}
	methodPermissionRevoke = method{full: pb.Auth_RoleRevokePermission_FullMethodName, name: "revoke permission"}
)

// Access is the kind of access that a permission grants.
type Access int32

// The kinds of access.
const (
	Read Access = iota
	Write
	ReadWrite
)

// String returns "read", "write" or "readwrite".
func (a Access) String() string {
	switch a {
	case Read:
		return "read"
	case Write:
		return "write"
	default:
		return "readwrite"
	}
}

// Permission grants a role access to a key or a range.
type Permission struct {
	Access Access
	// Key and End are the range [Key, End). An empty End means Key alone, and "\x00" means all keys from Key on.
	Key, End string
}

// AuthStatus is the cluster's authentication state.
type AuthStatus struct {
	Enabled  bool
	Revision uint64 // counts the changes of users, roles and permissions
}

// EnableAuth enables authentication. It returns [ErrNoRoot] unless a user root has the role root. It is a request.
func (c *Client) EnableAuth(ctx context.Context) error {
	return c.core.call(ctx, methodAuthEnable, &pb.AuthEnableRequest{}, &pb.AuthEnableResponse{})
}

// DisableAuth disables authentication, which gives every client full access. It is a request.
func (c *Client) DisableAuth(ctx context.Context) error {
	return c.core.call(ctx, methodAuthDisable, &pb.AuthDisableRequest{}, &pb.AuthDisableResponse{})
}

// AuthStatus reports whether authentication is enabled. It is a request.
func (c *Client) AuthStatus(ctx context.Context) (AuthStatus, error) {
	var resp pb.AuthStatusResponse
	err := c.core.call(ctx, methodAuthStatus, &pb.AuthStatusRequest{}, &resp)
	return AuthStatus{Enabled: resp.Enabled, Revision: resp.AuthRevision}, err
}

// AddUser creates a user with a password and no roles, or returns [ErrUserExists]. It is a request.
func (c *Client) AddUser(ctx context.Context, name, password string) error {
	req := &pb.AuthUserAddRequest{Name: name, Password: password, Options: &authpb.UserAddOptions{}}
	return c.core.call(ctx, methodUserAdd, req, &pb.AuthUserAddResponse{})
}

// AddUserWithoutPassword creates a user who cannot log in with a password, for example one who uses a client
// certificate. It is a request.
func (c *Client) AddUserWithoutPassword(ctx context.Context, name string) error {
	req := &pb.AuthUserAddRequest{Name: name, Options: &authpb.UserAddOptions{NoPassword: true}}
	return c.core.call(ctx, methodUserAdd, req, &pb.AuthUserAddResponse{})
}

// DeleteUser deletes a user, whose access ends at once, or returns [ErrUserNotFound]. It is a request.
func (c *Client) DeleteUser(ctx context.Context, name string) error {
	req := &pb.AuthUserDeleteRequest{Name: name}
	return c.core.call(ctx, methodUserDelete, req, &pb.AuthUserDeleteResponse{})
}

// ChangePassword sets a user's password, or returns [ErrUserNotFound]. It is a request.
func (c *Client) ChangePassword(ctx context.Context, name, password string) error {
	req := &pb.AuthUserChangePasswordRequest{Name: name, Password: password}
	return c.core.call(ctx, methodUserPassword, req, &pb.AuthUserChangePasswordResponse{})
}

// Users lists the names of all users. It is a request.
func (c *Client) Users(ctx context.Context) ([]string, error) {
	var resp pb.AuthUserListResponse
	err := c.core.call(ctx, methodUserList, &pb.AuthUserListRequest{}, &resp)
	return resp.Users, err
}

// UserRoles lists a user's roles, or returns [ErrUserNotFound]. It is a request.
func (c *Client) UserRoles(ctx context.Context, name string) ([]string, error) {
	var resp pb.AuthUserGetResponse
	err := c.core.call(ctx, methodUserGet, &pb.AuthUserGetRequest{Name: name}, &resp)
	return resp.Roles, err
}

// GrantRole grants a role to a user. Errors include [ErrUserNotFound] and [ErrRoleNotFound]. It is a request.
func (c *Client) GrantRole(ctx context.Context, user, role string) error {
	req := &pb.AuthUserGrantRoleRequest{User: user, Role: role}
	return c.core.call(ctx, methodUserGrant, req, &pb.AuthUserGrantRoleResponse{})
}

// RevokeRole revokes a role from a user. Errors include [ErrUserNotFound] and [ErrRoleNotGranted]. It is a request.
func (c *Client) RevokeRole(ctx context.Context, user, role string) error {
	req := &pb.AuthUserRevokeRoleRequest{Name: user, Role: role}
	return c.core.call(ctx, methodUserRevoke, req, &pb.AuthUserRevokeRoleResponse{})
}

// AddRole creates a role without permissions, or returns [ErrRoleExists]. It is a request.
func (c *Client) AddRole(ctx context.Context, name string) error {
	return c.core.call(ctx, methodRoleAdd, &pb.AuthRoleAddRequest{Name: name}, &pb.AuthRoleAddResponse{})
}

// DeleteRole deletes a role and revokes it from all users, or returns [ErrRoleNotFound]. It is a request.
func (c *Client) DeleteRole(ctx context.Context, name string) error {
	req := &pb.AuthRoleDeleteRequest{Role: name}
	return c.core.call(ctx, methodRoleDelete, req, &pb.AuthRoleDeleteResponse{})
}

// Roles lists the names of all roles. It is a request.
func (c *Client) Roles(ctx context.Context) ([]string, error) {
	var resp pb.AuthRoleListResponse
	err := c.core.call(ctx, methodRoleList, &pb.AuthRoleListRequest{}, &resp)
	return resp.Roles, err
}

// Permissions lists a role's permissions, or returns [ErrRoleNotFound]. The keys are absolute: the client's namespace
// is not removed. It is a request.
func (c *Client) Permissions(ctx context.Context, role string) ([]Permission, error) {
	var resp pb.AuthRoleGetResponse
	if err := c.core.call(ctx, methodRoleGet, &pb.AuthRoleGetRequest{Role: role}, &resp); err != nil {
		return nil, err
	}
	out := make([]Permission, len(resp.Perm))
	for i, p := range resp.Perm {
		out[i] = Permission{Access: Access(p.PermType), Key: string(p.Key), End: string(p.RangeEnd)}
	}
	return out, nil
}

// GrantPermission gives a role access to a key, or to a range if an option selects one, in the client's namespace. It
// replaces the role's access to exactly the same keys. It returns [ErrRoleNotFound] if the role does not exist.
// It is a request.
func (c *Client) GrantPermission(ctx context.Context, role string, access Access, key string, over ...RangeOption) error {
	keys := keysOf(key, over).in(c.ns)
	req := &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: &authpb.Permission{
		PermType: authpb.Permission_Type(access), Key: []byte(keys.key), RangeEnd: []byte(keys.end),
	}}
	return c.core.call(ctx, methodPermissionGrant, req, &pb.AuthRoleGrantPermissionResponse{})
}

// RevokePermission revokes a role's permission for exactly these keys. Errors include [ErrRoleNotFound] and
// [ErrPermissionNotGranted]. It is a request.
func (c *Client) RevokePermission(ctx context.Context, role, key string, over ...RangeOption) error {
	keys := keysOf(key, over).in(c.ns)
	req := &pb.AuthRoleRevokePermissionRequest{Role: role, Key: []byte(keys.key), RangeEnd: []byte(keys.end)}
	return c.core.call(ctx, methodPermissionRevoke, req, &pb.AuthRoleRevokePermissionResponse{})
}

func keysOf(key string, over []RangeOption) keyRange {
	keys := keyRange{key: key}
	for _, o := range over {
		keys = o.rangeFrom(keys.key)
	}
	return keys
}

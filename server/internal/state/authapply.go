package state

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"slices"
	"strconv"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// authority is the machine's users and roles, and what changed of them.
type authority struct {
	state   *Auth
	shared  *Auth // a copy of state, nil when that was written to since
	pending authPending
}

// authPending is what TakeChanges and TakeAuthEvents will return.
type authPending struct {
	touched      bool
	users, roles []string // their names, in order, repeated
	events       []AuthEvent
}

// AuthEvent tells that a simple token, which no member keeps on disk, was given to a user at a revision of users and roles.
type AuthEvent struct {
	User, Token string
	Revision    uint64
}

// Auth returns users and roles as they are now.
func (m *Machine) Auth() *Auth {
	if m.auth.shared == nil {
		m.auth.shared = m.auth.state.copy()
	}
	return m.auth.shared
}

// Auth returns users and roles as they were at the view.
func (v *View) Auth() *Auth { return v.auth }

// TakeAuthEvents returns the tokens that were given since the last call, in order. It waits in memory until it is taken.
func (m *Machine) TakeAuthEvents() []AuthEvent {
	events := m.auth.pending.events
	m.auth.pending.events = nil
	return events
}

// writing returns the state to write to.
func (m *Machine) writing() *Auth {
	m.auth.shared, m.auth.pending.touched = nil, true
	return m.auth.state
}

// revising is writing for a change that counts as a revision. A command calls it at most once.
func (m *Machine) revising() *Auth {
	m.auth.state.revision++
	return m.writing()
}

func (m *Machine) setUser(u *authpb.User) {
	m.revising().users.Set(string(u.GetName()), u)
	m.auth.pending.users = append(m.auth.pending.users, string(u.GetName()))
}

func (m *Machine) setRole(r *authpb.Role) {
	m.revising().setRole(r)
	m.auth.pending.roles = append(m.auth.pending.roles, string(r.GetName()))
}

// applyAuth carries out a command about users and roles. Any other request is ErrCommand.
func (m *Machine) applyAuth(c *Command) (proto.Message, error) {
	switch r := c.Request.(type) {
	case *pb.AuthEnableRequest:
		return result(&pb.AuthEnableResponse{Header: m.header()}, m.authEnable())
	case *pb.AuthDisableRequest:
		m.authDisable()
		return &pb.AuthDisableResponse{Header: m.header()}, nil
	case *pb.InternalAuthenticateRequest:
		token, err := m.authenticate(r, c.AuthRevision)
		return result(&pb.AuthenticateResponse{Header: m.header(), Token: token}, err)
	case *pb.AuthUserAddRequest:
		return result(&pb.AuthUserAddResponse{Header: m.header()}, m.userAdd(r))
	case *pb.AuthUserDeleteRequest:
		return result(&pb.AuthUserDeleteResponse{Header: m.header()}, m.userDelete(r.GetName()))
	case *pb.AuthUserChangePasswordRequest:
		return result(&pb.AuthUserChangePasswordResponse{Header: m.header()}, m.userChangePassword(r))
	case *pb.AuthUserGrantRoleRequest:
		return result(&pb.AuthUserGrantRoleResponse{Header: m.header()}, m.userGrantRole(r.GetUser(), r.GetRole()))
	case *pb.AuthUserRevokeRoleRequest:
		return result(&pb.AuthUserRevokeRoleResponse{Header: m.header()}, m.userRevokeRole(r.GetName(), r.GetRole()))
	case *pb.AuthRoleAddRequest:
		return result(&pb.AuthRoleAddResponse{Header: m.header()}, m.roleAdd(r.GetName()))
	case *pb.AuthRoleDeleteRequest:
		return result(&pb.AuthRoleDeleteResponse{Header: m.header()}, m.roleDelete(r.GetRole()))
	case *pb.AuthRoleGrantPermissionRequest:
		return result(&pb.AuthRoleGrantPermissionResponse{Header: m.header()}, m.roleGrant(r))
	case *pb.AuthRoleRevokePermissionRequest:
		return result(&pb.AuthRoleRevokePermissionResponse{Header: m.header()}, m.roleRevoke(r))
	default:
		return nil, fmt.Errorf("apply %T: %w", c.Request, ErrCommand)
	}
}

func (m *Machine) authEnable() error {
	a := m.auth.state
	root := a.User(rootName)
	switch {
	case a.enabled:
		return nil
	case root == nil:
		return ErrRootUserNotExist
	case !hasRole(root, rootName):
		return ErrRootRoleNotExist
	}
	m.writing().enabled = true
	return nil
}

func (m *Machine) authDisable() {
	if !m.auth.state.enabled {
		return
	}
	m.revising().enabled = false
	m.revokeLogins(m.auth.state.Users()...)
}

// authenticate gives a token to a user whose password was found right at the revision given. The password is not in the
// log; that the user and his password are still the same is what the revision tells.
func (m *Machine) authenticate(r *pb.InternalAuthenticateRequest, revision uint64) (string, error) {
	a := m.auth.state
	if !a.enabled {
		return "", ErrAuthNotEnabled
	}
	u := a.User(r.GetName())
	switch {
	case u == nil, u.GetOptions().GetNoPassword():
		return "", ErrAuthFailed
	case revision != a.revision:
		return "", ErrAuthOldRevision
	}
	token := r.GetSimpleToken() + "." + strconv.FormatUint(m.index, 10)
	m.auth.pending.events = append(m.auth.pending.events, AuthEvent{User: r.GetName(), Token: token, Revision: revision})
	return token, nil
}

func (m *Machine) userAdd(r *pb.AuthUserAddRequest) error {
	switch {
	case r.GetName() == "":
		return ErrUserEmpty
	case m.auth.state.User(r.GetName()) != nil:
		return ErrUserAlreadyExist
	}
	options := &authpb.UserAddOptions{NoPassword: r.GetOptions().GetNoPassword()}
	return m.setUserWithPassword(&authpb.User{Name: []byte(r.GetName()), Options: options}, r.GetHashedPassword())
}

// setUserWithPassword is setUser for a new message, which gets the hash unless the user is one without a password. It
// revokes the earlier logins of that name.
func (m *Machine) setUserWithPassword(u *authpb.User, hash string) (err error) {
	if !u.GetOptions().GetNoPassword() {
		if u.Password, err = base64.StdEncoding.DecodeString(hash); err != nil {
			return ErrNoPasswordUser
		}
	}
	m.setUser(u)
	m.revokeLogins(string(u.GetName()))
	return nil
}

func (m *Machine) userDelete(name string) error {
	switch {
	case m.auth.state.enabled && name == rootName:
		return ErrInvalidAuthMgmt
	case m.auth.state.User(name) == nil:
		return ErrUserNotFound
	}
	a := m.revising()
	a.users.Delete(name)
	a.since.Delete(name)
	m.auth.pending.users = append(m.auth.pending.users, name)
	return nil
}

func (m *Machine) userChangePassword(r *pb.AuthUserChangePasswordRequest) error {
	old := m.auth.state.User(r.GetName())
	if old == nil {
		return ErrUserNotFound
	}
	u := &authpb.User{Name: []byte(r.GetName()), Roles: old.GetRoles(), Options: old.Options}
	return m.setUserWithPassword(u, r.GetHashedPassword())
}

// withRoles returns the user with other roles.
func withRoles(u *authpb.User, roles []string) *authpb.User {
	return &authpb.User{Name: u.GetName(), Password: u.GetPassword(), Roles: roles, Options: u.GetOptions()}
}

func (m *Machine) userGrantRole(name, role string) error {
	u := m.auth.state.User(name)
	switch {
	case u == nil:
		return ErrUserNotFound
	case role != rootName && m.auth.state.Role(role) == nil:
		return ErrRoleNotFound
	case hasRole(u, role):
		return nil
	}
	roles := append(slices.Clone(u.GetRoles()), role)
	slices.Sort(roles)
	m.setUser(withRoles(u, roles))
	return nil
}

func (m *Machine) userRevokeRole(name, role string) error {
	if m.auth.state.enabled && name == rootName && role == rootName {
		return ErrInvalidAuthMgmt
	}
	u := m.auth.state.User(name)
	switch {
	case u == nil:
		return ErrUserNotFound
	case !hasRole(u, role):
		return ErrRoleNotGranted
	}
	m.setUser(withoutRole(u, role))
	return nil
}

func withoutRole(u *authpb.User, role string) *authpb.User {
	return withRoles(u, slices.DeleteFunc(slices.Clone(u.GetRoles()), func(r string) bool { return r == role }))
}

func (m *Machine) roleAdd(name string) error {
	switch {
	case name == "":
		return ErrRoleEmpty
	case m.auth.state.Role(name) != nil:
		return ErrRoleAlreadyExist
	}
	m.setRole(&authpb.Role{Name: []byte(name)})
	return nil
}

func (m *Machine) roleDelete(name string) error {
	switch {
	case m.auth.state.enabled && name == rootName:
		return ErrInvalidAuthMgmt
	case m.auth.state.Role(name) == nil:
		return ErrRoleNotFound
	}
	a := m.revising()
	a.roles.Delete(name)
	m.auth.pending.roles = append(m.auth.pending.roles, name)
	for _, u := range a.users.Values() {
		if hasRole(u, name) {
			a.users.Set(string(u.GetName()), withoutRole(u, name))
			m.auth.pending.users = append(m.auth.pending.users, string(u.GetName()))
		}
	}
	return nil
}

// roleGrant adds a permission to a role, or changes the type of the one that is the first of its key. A second one of
// the same key is not looked for, as in etcd, so a range may be named twice.
func (m *Machine) roleGrant(r *pb.AuthRoleGrantPermissionRequest) error {
	p := r.GetPerm()
	switch {
	case p == nil:
		return ErrPermissionNotGiven
	case !validPermission(p.GetKey(), p.GetRangeEnd()):
		return ErrInvalidAuthMgmt
	}
	old := m.auth.state.Role(r.GetName())
	if old == nil {
		return ErrRoleNotFound
	}
	granted := &authpb.Permission{PermType: p.GetPermType(), Key: p.GetKey(), RangeEnd: p.GetRangeEnd()}
	permissions := slices.Clone(old.GetKeyPermission())
	at, _ := slices.BinarySearchFunc(permissions, granted, comparePermissions)
	if at < len(permissions) && sameRange(permissions[at], granted.Key, granted.RangeEnd) {
		permissions[at] = granted
	} else {
		permissions = append(permissions, granted)
		slices.SortStableFunc(permissions, comparePermissions)
	}
	m.setRole(&authpb.Role{Name: old.GetName(), KeyPermission: permissions})
	return nil
}

func sameRange(p *authpb.Permission, key, end []byte) bool {
	return bytes.Equal(p.GetKey(), key) && bytes.Equal(p.GetRangeEnd(), end)
}

func (m *Machine) roleRevoke(r *pb.AuthRoleRevokePermissionRequest) error {
	old := m.auth.state.Role(r.GetRole())
	if old == nil {
		return ErrRoleNotFound
	}
	rest := slices.DeleteFunc(slices.Clone(old.GetKeyPermission()), func(p *authpb.Permission) bool {
		return sameRange(p, r.GetKey(), r.GetRangeEnd())
	})
	if len(rest) == len(old.GetKeyPermission()) {
		return ErrPermissionNotGranted
	}
	m.setRole(&authpb.Role{Name: old.GetName(), KeyPermission: rest})
	return nil
}

func comparePermissions(a, b *authpb.Permission) int { return bytes.Compare(a.GetKey(), b.GetKey()) }

package state

import (
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
)

// AuthChanges is what changed of users and roles; the messages must not be written to.
type AuthChanges struct {
	// Touched is false when nothing changed: then all other fields are zero.
	Touched      bool
	Enabled      bool
	Revision     uint64
	Users        []*authpb.User // ascending by name, as all of these
	DeletedUsers []string
	Roles        []*authpb.Role
	DeletedRoles []string
	// Since has, for each of Users, the revision from which its logins are valid. It is nil below ClusterVersion4.
	Since map[string]uint64
}

// take returns the changes since the last call.
func (y *authority) take() AuthChanges {
	p := &y.pending
	if !p.touched {
		return AuthChanges{}
	}
	a := y.state
	c := AuthChanges{Touched: true, Enabled: a.enabled, Revision: a.revision}
	c.Users, c.DeletedUsers = lookUp(p.users, a.users.Get)
	c.Roles, c.DeletedRoles = lookUp(p.roles, func(name string) (*authpb.Role, bool) { return a.Role(name), a.Role(name) != nil })
	c.Since = a.sinceOf(c.Users)
	*p = authPending{events: p.events}
	return c
}

// sinceOf returns AuthChanges.Since for users.
func (a *Auth) sinceOf(users []*authpb.User) map[string]uint64 {
	if !a.replicatesSince() {
		return nil
	}
	since := make(map[string]uint64, len(users))
	for _, u := range users {
		name := string(u.GetName())
		since[name] = a.replicatedSince(name)
	}
	return since
}

// Auth sets whether users are needed, and the revision of users and roles.
func (l *Loader) Auth(enabled bool, revision uint64) {
	l.m.auth.state.enabled = enabled
	l.m.auth.state.revision = max(revision, firstAuthRevision)
}

// User adds a user. The loader keeps the message.
func (l *Loader) User(u *authpb.User) error {
	if len(u.GetName()) == 0 || !slices.IsSorted(u.GetRoles()) {
		return fmt.Errorf("load user %q with roles %q: %w", u.GetName(), u.GetRoles(), errLoad)
	}
	l.m.auth.state.users.Set(string(u.GetName()), u)
	return nil
}

// Role adds a role. The loader keeps the message.
func (l *Loader) Role(r *authpb.Role) error {
	if len(r.GetName()) == 0 || !slices.IsSortedFunc(r.GetKeyPermission(), comparePermissions) {
		return fmt.Errorf("load role %q: its permissions do not ascend: %w", r.GetName(), errLoad)
	}
	l.m.auth.state.setRole(r)
	return nil
}

// checkAuth checks users and roles.
func (m *Machine) checkAuth() error {
	a := m.auth.state
	if a.revision < firstAuthRevision {
		return broken("the auth revision is at least 1", "%d", a.revision)
	}
	if a.enabled && !hasRole(a.User(rootName), rootName) {
		return broken("while users are needed there is a root with the role root", "%q", a.Users())
	}
	if s := m.auth.shared; s != nil && (s.enabled != a.enabled || s.revision != a.revision) {
		return broken("what is shared of users and roles shows the present", "revision %d, not %d", s.revision, a.revision)
	}
	for name, u := range a.users.Scan {
		if err := a.checkUserRow(name, u); err != nil {
			return err
		}
	}
	for name, r := range a.roles.Scan {
		switch {
		case string(r.message.GetName()) != name || name == "":
			return broken("a role stands under its own name", "%q", name)
		case !slices.IsSortedFunc(r.message.GetKeyPermission(), comparePermissions):
			return broken("the permissions of a role ascend", "%q", name)
		}
	}
	return nil
}

func (a *Auth) checkUserRow(name string, u *authpb.User) error {
	roles := u.GetRoles()
	switch {
	case a.Revoked(name, a.revision):
		return broken("a user's login at the present revision is valid", "%q", name)
	case string(u.GetName()) != name || name == "":
		return broken("a user stands under his own name", "%q", name)
	case !slices.IsSorted(roles) || len(slices.Compact(slices.Clone(roles))) != len(roles):
		return broken("the roles of a user ascend, each once", "%q: %q", name, roles)
	case u.GetOptions().GetNoPassword() && len(u.GetPassword()) > 0:
		return broken("a user without password has none", "%q", name)
	}
	for _, r := range roles {
		if r != rootName && a.Role(r) == nil {
			return broken("a user has only roles that exist", "%q: %q", name, r)
		}
	}
	return nil
}

// digest adds users and roles to a hash of the state.
func (a *Auth) digest(d *digester) {
	d.flag(a.enabled)
	d.numbers(int64(a.revision), int64(a.users.Len()), int64(a.roles.Len()))
	for name, u := range a.users.Scan {
		d.text(name)
		d.text(string(u.GetPassword()))
		d.flag(u.GetOptions().GetNoPassword())
		d.texts(u.GetRoles())
		if a.replicatesSince() {
			d.numbers(int64(a.replicatedSince(name)))
		}
	}
	for name, r := range a.roles.Scan {
		d.text(name)
		d.numbers(int64(len(r.message.GetKeyPermission())))
		for _, p := range r.message.GetKeyPermission() {
			d.numbers(int64(p.GetPermType()))
			d.text(string(p.GetKey()))
			d.text(string(p.GetRangeEnd()))
		}
	}
}

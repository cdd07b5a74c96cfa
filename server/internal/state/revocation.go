package state

// Each user has a revision, since: that of users and roles when the user was added, its password was changed, or
// authentication was last disabled. A login before that revision is revoked.
//
// Checkpoints have since from ClusterVersion4 on. A machine that loads an older one takes the checkpoint's revision for every
// user, which may revoke too much but never too little. So members differ in the values from before that version, and only
// Auth.Revoked uses those. Apply, checkpoints and fingerprints use replicatedSince, which is the same on all members.

// Revoked reports whether a login of the user at a revision of users and roles has ended. A login at a revision that is yet
// to come counts as ended: it is of a history that a restore has replaced, or this member is behind.
func (a *Auth) Revoked(user string, revision uint64) bool {
	since, exists := a.since.Get(user)
	return !exists || revision < since || revision > a.revision
}

// replicatesSince reports whether the cluster has reached ClusterVersion4.
func (a *Auth) replicatesSince() bool { return a.sinceFloor != 0 }

// replicatedSince is a user's since as all members have it. It needs replicatesSince.
func (a *Auth) replicatedSince(user string) uint64 {
	since, _ := a.since.Get(user)
	return max(since, a.sinceFloor)
}

// checkLogin refuses a command whose caller's login has ended since the proposing member checked it.
func (a *Auth) checkLogin(c *Command) error {
	switch {
	case c.User == "" || !a.replicatesSince():
		return nil
	case c.Kind.ChangesMembers(): // its encoding has no Caller, so only the proposing member would refuse it
		return nil
	case a.User(c.User) == nil:
		return ErrPermissionDenied
	case c.AuthRevision < a.replicatedSince(c.User):
		return ErrAuthOldRevision
	default:
		return nil
	}
}

// revokeLogins ends the logins of users from before the present revision.
func (m *Machine) revokeLogins(users ...string) {
	a := m.writing()
	for _, name := range users {
		a.since.Set(name, a.revision)
	}
	m.auth.pending.users = append(m.auth.pending.users, users...)
}

// replicateSince is called when the cluster reaches ClusterVersion4. The next checkpoint writes every user again.
func (m *Machine) replicateSince() {
	a := m.auth.state
	a.sinceFloor = a.revision
	m.auth.shared = nil
	if a.UserCount() > 0 {
		m.auth.pending.touched = true
		m.auth.pending.users = append(m.auth.pending.users, a.Users()...)
	}
}

// UserSince sets the revision from which a user's logins are valid. Below ClusterVersion4 it is ignored: the row may have
// come through etcd or a cluster of a lower version, which change passwords without updating it.
func (l *Loader) UserSince(user string, revision uint64) { l.m.auth.state.since.Set(user, revision) }

// finishSince gives the loaded revision to each user whose since is not known.
func (l *Loader) finishSince() {
	a := l.m.auth.state
	if l.m.ClusterVersion() >= ClusterVersion4 {
		a.sinceFloor = firstAuthRevision // the stored values include it
	}
	for _, name := range a.Users() {
		if since, _ := a.since.Get(name); since == 0 || !a.replicatesSince() {
			a.since.Set(name, a.revision)
		}
	}
}

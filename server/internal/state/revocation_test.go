package state

import (
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// withUsers returns a machine at a cluster version that needs users, and has root, admin and other with the role root.
func withUsers(t *testing.T, v ClusterVersion) *fixture {
	f := newFixture(t)
	f.apply(Command{Kind: KindClusterVersion, Request: v})
	f.administer("user root", "give root root", "user admin", "give admin root", "user other", "give other root", "enable")
	return f
}

func (f *fixture) administer(commands ...string) {
	f.Helper()
	for _, c := range commands {
		require.NoError(f, f.auth(c), c)
	}
}

// restarted returns a fixture whose machine was loaded from the users of f. A stored since is given to the loader at every
// version, as by a file that has come through a restore.
func (f *fixture) restarted(stored map[string]uint64) *fixture {
	f.Helper()
	a, l := f.m.Auth(), NewLoader(Config{})
	l.ClusterVersion(f.m.ClusterVersion())
	l.Auth(a.Enabled(), a.Revision())
	for _, name := range a.Users() {
		require.NoError(f, l.User(a.User(name)))
		l.UserSince(name, stored[name])
	}
	m, err := l.Finish(f.m.index, f.m.term, f.m.revision, f.m.compact)
	require.NoError(f, err)
	return &fixture{T: f.T, m: m, index: f.index}
}

// tryAs applies a put, a lease grant and a change of roles as a caller, and returns their errors.
func (f *fixture) tryAs(c Caller) (errs []error) {
	for _, r := range f.apply(
		Command{Kind: KindPut, Request: &pb.PutRequest{Key: []byte("k")}, Caller: c},
		Command{Kind: KindLeaseGrant, Request: &pb.LeaseGrantRequest{ID: int64(f.index), TTL: 60}, Caller: c},
		Command{Kind: KindUserGrantRole, Request: &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}, Caller: c},
	) {
		errs = append(errs, r.Err)
	}
	return errs
}

func TestWhatRevokesALogin(t *testing.T) {
	old, denied := ErrAuthOldRevision, ErrPermissionDenied
	for name, c := range map[string]struct {
		changes  []string
		revoked  bool
		at3, at4 []error // the results of Apply at the cluster versions 3 and 4
	}{
		"changes to others":  {[]string{"user new", "password other", "leave other", "role r"}, false, []error{old, nil, nil}, []error{nil, nil, nil}},
		"another role":       {[]string{"role r", "give admin r"}, false, []error{old, nil, nil}, []error{nil, nil, nil}},
		"a new password":     {[]string{"password admin"}, true, []error{old, nil, nil}, []error{old, old, old}},
		"deletion":           {[]string{"leave admin"}, true, []error{old, nil, ErrUserNotFound}, []error{denied, denied, denied}},
		"the name reused":    {[]string{"leave admin", "user admin", "give admin root"}, true, []error{old, nil, nil}, []error{old, old, old}},
		"users switched off": {[]string{"disable", "enable"}, true, []error{old, nil, nil}, []error{old, old, old}},
	} {
		t.Run(name, func(t *testing.T) {
			for v, want := range map[ClusterVersion][]error{ClusterVersion3: c.at3, ClusterVersion4: c.at4} {
				f := withUsers(t, v)
				login := Caller{User: "admin", AuthRevision: f.m.Auth().Revision()}
				f.administer(c.changes...)
				require.Equal(t, c.revoked, f.m.Auth().Revoked(login.User, login.AuthRevision), "version %d", v)
				require.Equal(t, want, f.tryAs(login), "version %d", v)
			}
		})
	}
}

func TestLoginOfALaterHistoryIsRevoked(t *testing.T) {
	a := withUsers(t, ClusterVersion4).m.Auth()
	require.True(t, a.Revoked("admin", a.Revision()+1))
}

// One member knows when each password was set, and one that was restarted does not.
func TestMembersAgreeOnLoginsFromVersion4(t *testing.T) {
	running := withUsers(t, ClusterVersion3)
	early := Caller{User: "admin", AuthRevision: running.m.Auth().Revision()}
	running.administer("password other")
	require.Nil(t, running.m.TakeChanges().Auth.Since)
	restarted := running.restarted(map[string]uint64{"other": firstAuthRevision})
	require.True(t, restarted.m.Auth().Revoked("other", early.AuthRevision), "a stored value is not trusted below version 4")
	require.Equal(t, running.m.Digest(), restarted.m.Digest())

	for _, f := range []*fixture{running, restarted} {
		f.apply(Command{Kind: KindClusterVersion, Request: ClusterVersion4})
	}
	require.False(t, running.m.Auth().Revoked(early.User, early.AuthRevision), "the new version ends no stream")
	stored := running.m.TakeChanges().Auth.Since
	require.Len(t, stored, 3)
	require.Equal(t, stored, restarted.m.TakeChanges().Auth.Since)

	again := running.restarted(stored)
	want := running.tryAs(early)
	for _, f := range []*fixture{restarted, again} {
		require.Equal(t, want, f.tryAs(early))
		require.Equal(t, running.m.Digest(), f.m.Digest())
	}
}

// The proposing member applies the command that it has, and the others the one that they decode.
func TestCallerOfAMemberChangeDoesNotCount(t *testing.T) {
	f := withUsers(t, ClusterVersion4)
	login := Caller{User: "admin", AuthRevision: f.m.Auth().Revision()}
	f.administer("password admin")
	proposed := Command{Kind: KindMemberRemove, Request: &MemberChange{}, Caller: login}
	encoded, err := proposed.Encode()
	require.NoError(t, err)
	decoded, err := DecodeCommand(encoded)
	require.NoError(t, err)
	require.Equal(t, f.m.permit(&decoded), f.m.permit(&proposed))
}

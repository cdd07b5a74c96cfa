package server_test

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// A token works on every member as soon as it is given, by either name of its metadata, and keys need what etcd says
// that they need.
func TestUsersOnThreeMembers(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.Three(t, servertest.WithConfig(cheap)))
		for i, m := range s.members {
			_, err := m.Put(s.user, put("a", "1"))
			require.NoError(t, err)
			_, err = m.Put(s.root, put("c", "2"))
			require.NoError(t, err)
			_, err = m.Put(s.root, put("z", "2"))
			require.NoError(t, err)
			got, err := m.Range(s.user, get("c"))
			require.NoError(t, err)
			require.Len(t, got.Kvs, 1)
			fresh := s.as(i, "u", userPassword)
			_, err = s.members[(i+1)%len(s.members)].Put(fresh, put("aa", "1"))
			require.NoError(t, err, "a token that another member has given just now")

			_, err = m.Put(s.user, put("c", "2"))
			require.ErrorIs(t, err, rpctypes.ErrGRPCPermissionDenied)
			_, err = m.Range(s.user, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("d")})
			require.ErrorIs(t, err, rpctypes.ErrGRPCPermissionDenied, "b is in between")
			_, err = m.Range(s.user, &pb.RangeRequest{Key: []byte("z"), Serializable: true})
			require.ErrorIs(t, err, rpctypes.ErrGRPCPermissionDenied)
			_, err = m.Range(s.ctx, get("a"))
			require.ErrorIs(t, err, rpctypes.ErrGRPCUserEmpty)
			_, err = m.Put(s.ctx, put("a", ""))
			require.ErrorIs(t, err, rpctypes.ErrGRPCUserEmpty)
			_, err = m.Put(s.ctx, put("", ""))
			require.ErrorIs(t, err, rpctypes.ErrGRPCEmptyKey, "which comes first")
			for _, token := range []string{"wrong", "wrong.1", "wrong.999999999", "local.guess"} {
				_, err = m.Put(metadata.AppendToOutgoingContext(s.ctx, "token", token), put("a", ""))
				require.ErrorIs(t, err, rpctypes.ErrGRPCInvalidAuthToken, "%q", token)
			}
			md, _ := metadata.FromOutgoingContext(s.user)
			_, err = m.Put(metadata.AppendToOutgoingContext(s.ctx, "authorization", md["token"][0]), put("a", "3"))
			require.NoError(t, err)
			// The member's own client is root.
			require.NoError(t, putWith(s.ctx, s.cluster.Member(i).Client(), "z", "own"))
		}
	})
}

// What is not about keys needs a user or root.
func TestUsersAndTheirAdministration(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.One(t, servertest.WithConfig(cheap)))
		m, a := s.members[0], s.auths[0]
		_, err := m.Txn(s.ctx, &pb.TxnRequest{})
		require.NoError(t, err, "as in etcd: it needs nothing")
		_, err = m.Status(s.ctx, &pb.StatusRequest{})
		require.ErrorIs(t, err, rpctypes.ErrGRPCUserEmpty)
		_, err = m.Status(s.user, &pb.StatusRequest{})
		require.NoError(t, err)
		_, err = m.Compact(s.user, &pb.CompactionRequest{Revision: 2})
		require.ErrorIs(t, err, rpctypes.ErrGRPCPermissionDenied)
		_, err = m.MemberList(s.ctx, &pb.MemberListRequest{})
		require.ErrorIs(t, err, rpctypes.ErrGRPCUserEmpty)
		_, err = m.LeaseGrant(s.ctx, &pb.LeaseGrantRequest{TTL: 60})
		require.ErrorIs(t, err, rpctypes.ErrGRPCUserEmpty)
		_, err = a.UserGet(s.user, &pb.AuthUserGetRequest{Name: "u"})
		require.NoError(t, err)
		_, err = a.UserGet(s.user, &pb.AuthUserGetRequest{Name: "root"})
		require.ErrorIs(t, err, rpctypes.ErrGRPCPermissionDenied)
		_, err = a.RoleGet(s.user, &pb.AuthRoleGetRequest{Role: "r"})
		require.NoError(t, err)
		_, err = a.RoleGet(s.user, &pb.AuthRoleGetRequest{Role: "root"})
		require.ErrorIs(t, err, rpctypes.ErrGRPCPermissionDenied)
		_, err = a.UserList(s.user, &pb.AuthUserListRequest{})
		require.ErrorIs(t, err, rpctypes.ErrGRPCPermissionDenied)
		status, err := a.AuthStatus(s.ctx, &pb.AuthStatusRequest{})
		require.NoError(t, err)
		require.True(t, status.Enabled)
		for _, bad := range []*pb.AuthenticateRequest{{Name: "u", Password: "x"}, {Name: "nobody", Password: "x"}, {Name: "u"}} {
			_, err = a.Authenticate(s.ctx, bad)
			require.ErrorIs(t, err, rpctypes.ErrGRPCAuthFailed)
		}
		_, err = a.UserAdd(s.root, &pb.AuthUserAddRequest{Name: "tls", Options: &authpb.UserAddOptions{NoPassword: true}})
		require.NoError(t, err)
		_, err = a.Authenticate(s.ctx, &pb.AuthenticateRequest{Name: "tls", Password: "x"})
		require.EqualError(t, err, "rpc error: code = Unknown desc = auth: authentication failed, password was given for no password user")
		_, err = a.UserDelete(s.root, &pb.AuthUserDeleteRequest{Name: "root"})
		require.ErrorIs(t, err, rpctypes.ErrGRPCInvalidAuthMgmt)
	})
}

// A lease's keys decide who may end, renew or list it.
func TestUsersAndLeases(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.One(t, servertest.WithConfig(cheap)))
		m := s.members[0]
		for _, id := range []int64{1, 2} {
			_, err := m.LeaseGrant(s.user, &pb.LeaseGrantRequest{ID: id, TTL: 600})
			require.NoError(t, err)
		}
		_, err := m.Put(s.root, &pb.PutRequest{Key: []byte("z"), Lease: 2})
		require.NoError(t, err)
		renew := func(ctx context.Context, id int64) error {
			stream, err := m.LeaseKeepAlive(ctx)
			require.NoError(t, err)
			require.NoError(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: id}))
			_, err = stream.Recv()
			return err
		}
		require.NoError(t, renew(s.user, 1))
		require.ErrorIs(t, renew(s.user, 2), rpctypes.ErrGRPCPermissionDenied)
		require.ErrorIs(t, renew(s.ctx, 1), rpctypes.ErrGRPCUserEmpty)
		_, err = m.Put(s.user, &pb.PutRequest{Key: []byte("a"), Lease: 2})
		require.ErrorIs(t, err, rpctypes.ErrGRPCPermissionDenied, "its end would delete a key that he can not")
		_, err = m.LeaseTimeToLive(s.user, &pb.LeaseTimeToLiveRequest{ID: 2})
		require.NoError(t, err)
		_, err = m.LeaseTimeToLive(s.user, &pb.LeaseTimeToLiveRequest{ID: 2, Keys: true})
		require.ErrorIs(t, err, rpctypes.ErrGRPCPermissionDenied)
		_, err = m.LeaseLeases(s.user, &pb.LeaseLeasesRequest{})
		require.ErrorIs(t, err, rpctypes.ErrGRPCPermissionDenied)
		_, err = m.LeaseRevoke(s.user, &pb.LeaseRevokeRequest{ID: 2})
		require.ErrorIs(t, err, rpctypes.ErrGRPCPermissionDenied)
		_, err = m.LeaseRevoke(s.user, &pb.LeaseRevokeRequest{ID: 1})
		require.NoError(t, err)
	})
}

// What is changed through one member counts on all of them at once.
func TestUsersChange(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.Three(t, servertest.WithConfig(cheap)))
		for _, m := range s.members {
			s.grant(s.root, authpb.Permission_WRITE, "new", "")
			_, err := m.Put(s.user, put("new", ""))
			require.NoError(t, err)
			s.revoke(s.root, "new", "")
			_, err = m.Put(s.user, put("new", ""))
			require.ErrorIs(t, err, rpctypes.ErrGRPCPermissionDenied)
		}
		_, err := s.auths[1].UserChangePassword(s.root, &pb.AuthUserChangePasswordRequest{Name: "u", Password: "other"})
		require.NoError(t, err)
		for _, m := range s.members {
			_, err = m.Range(s.user, get("a"))
			require.ErrorIs(t, err, rpctypes.ErrGRPCInvalidAuthToken, "the password was changed")
			_, err = m.Put(s.user, put("a", ""))
			require.ErrorIs(t, err, rpctypes.ErrGRPCInvalidAuthToken)
		}
		_, err = s.auths[2].AuthDisable(s.root, &pb.AuthDisableRequest{})
		require.NoError(t, err)
		for _, m := range s.members {
			_, err = m.Range(s.ctx, get("z"))
			require.NoError(t, err)
		}
	})
}

// A watch is refused by an answer that says why. A lost permission interrupts its stream.
func TestUsersAndWatches(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.Three(t, servertest.WithConfig(cheap)))
		m := s.members[1]
		create := func(w pb.Watch_WatchClient, key string) *pb.WatchResponse {
			require.NoError(t, w.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
				CreateRequest: &pb.WatchCreateRequest{Key: []byte(key)}}}))
			r, err := w.Recv()
			require.NoError(t, err)
			require.True(t, r.Created)
			return r
		}
		_, err := m.Range(s.user, get("a")) // by then this member knows that users are needed
		require.NoError(t, err)
		nobody, err := m.Watch(s.ctx)
		require.NoError(t, err)
		r := create(nobody, "c")
		require.True(t, r.Canceled)
		require.Equal(t, rpctypes.ErrGRPCUserEmpty.Error(), r.CancelReason)

		w, err := m.Watch(s.user)
		require.NoError(t, err)
		r = create(w, "z")
		require.True(t, r.Canceled)
		require.Equal(t, rpctypes.ErrGRPCPermissionDenied.Error(), r.CancelReason)
		require.False(t, create(w, "a").Canceled)
		require.False(t, create(w, "c").Canceled)

		s.revoke(s.root, "c", "d")
		_, err = s.members[0].Put(s.root, put("c", "secret"))
		require.NoError(t, err)
		requireInterrupted(t, endAfterProgress(t, w, 2), rpctypes.ErrPermissionDenied.Error())

		w, err = m.Watch(s.user)
		require.NoError(t, err)
		a := create(w, "a")
		require.Equal(t, rpctypes.ErrGRPCPermissionDenied.Error(), create(w, "c").CancelReason)

		_, err = s.members[0].Put(s.root, put("a", "seen"))
		require.NoError(t, err)
		r, err = w.Recv()
		require.NoError(t, err)
		require.Equal(t, a.WatchId, r.WatchId, "the other watch goes on")
		require.Len(t, r.Events, 1)
	})
}

// Users are there after a restart, and on a member that was given a checkpoint.
func TestUsersOutliveAMember(t *testing.T) {
	testrun.SkipBelow(t, testrun.Integration, "it writes 20 MiB on three members")
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.Three(t, servertest.WithConfig(cheap)))
		c := s.cluster
		behind := killLeader(c)
		other := s.members[(behind+1)%3]
		// Each round writes 4 MiB and a checkpoint. The fourth exceeds what the WAL keeps for followers. The WAL is cut
		// only by an append after that checkpoint, so a fifth round follows.
		for i := range 5 {
			for range 64 {
				_, err := other.Put(s.root, put("big", string(make([]byte, 64<<10))))
				require.NoError(t, err)
			}
			_, err := s.members[c.Leader()].Compact(s.root, &pb.CompactionRequest{Revision: int64(10 + i), Physical: true})
			require.NoError(t, err)
		}
		c.Restart(behind)
		require.NotZero(t, c.Member(behind).InstalledCheckpoints(), "it caught up from the log: nothing was tested")
		for range 2 {
			s.dial(behind)
			m := s.members[behind]
			_, err := m.Range(s.ctx, get("a"))
			require.ErrorIs(t, err, rpctypes.ErrGRPCUserEmpty)
			u := s.as(behind, "u", userPassword)
			_, err = m.Put(u, put("a", "1"))
			require.NoError(t, err)
			_, err = m.Put(u, put("z", "1"))
			require.ErrorIs(t, err, rpctypes.ErrGRPCPermissionDenied)
			c.Kill(behind)
			c.Restart(behind)
		}
	})
}

// The permission check of a renewal needs the lease's keys, and does not wait for the applier to get them.
//
// Guarantee of client: Slow members.
func TestUserRenewsDuringLongApply(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.Three(t, servertest.WithConfig(cheap)))
		for id, key := range map[int64]string{1: "a", 2: "z"} {
			_, err := s.members[0].LeaseGrant(s.root, &pb.LeaseGrantRequest{ID: id, TTL: 60})
			require.NoError(t, err)
			_, err = s.members[0].Put(s.root, &pb.PutRequest{Key: []byte(key), Lease: id})
			require.NoError(t, err)
		}
		for i, m := range s.members {
			_, err := m.Range(s.user, &pb.RangeRequest{Key: []byte("a")}) // the member has applied the keys
			require.NoError(t, err)
			stream, err := m.LeaseKeepAlive(s.user)
			require.NoError(t, err)
			server.DuringApply(s.cluster.Member(i), func() {
				require.NoError(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: 1}))
				renewed, err := stream.Recv()
				require.NoError(t, err)
				require.EqualValues(t, 60, renewed.TTL)
			})
			require.NoError(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: 2}))
			_, err = stream.Recv()
			require.ErrorIs(t, err, rpctypes.ErrGRPCPermissionDenied)
		}
	})
}

// A member that has not yet applied an acknowledged AuthEnable serves no administration without a login.
func TestAdministrationWaitsForAuthEnable(t *testing.T) {
	t.Parallel()
	for name, call := range map[string]func(context.Context, api) error{
		"unary": func(ctx context.Context, m api) error {
			_, err := m.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: 1})
			return err
		},
		"stream": func(ctx context.Context, m api) error {
			snapshot, err := m.Snapshot(ctx, &pb.SnapshotRequest{})
			if err == nil {
				_, err = snapshot.Recv()
			}
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := servertest.Three(t, servertest.WithConfig(cheap))
				server.PauseApplier(c.Member(1), time.After(500*time.Millisecond))
				s := secure(t, c)
				require.ErrorIs(t, call(s.ctx, s.members[1]), rpctypes.ErrGRPCUserEmpty)
			})
		})
	}
}

func TestSlowLeaderHandsOverAtOnceWithoutUsers(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := ledByFirst(t, 3)
		leader := dial(t, c.Endpoints()[0])
		const pause = 500 * time.Millisecond
		began := time.Now()
		server.PauseApplier(c.Member(0), time.After(pause))
		putOn(t, c.Member(1), "k")
		_, err := leader.MoveLeader(testContext(t), &pb.MoveLeaderRequest{TargetID: c.Member(1).ID()})
		require.NoError(t, err)
		require.Less(t, time.Since(began), pause)
		time.Sleep(pause)
	})
}

// A client that has a name and a password works while users are not needed, when they are, when its token ends in the
// middle, and when users change. So do its session and its watch.
func TestClientWithPassword(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) {
			cheap(c)
			c.Auth.TokenTTL = time.Second
		}))
		ctx := testContext(t)
		as := func(name, password string) *client.Client {
			return fixture.NewClient(t, c.Endpoints(), client.Config{Username: name, Password: password, SessionTTL: 4 * time.Second})
		}
		u := as("u", userPassword)
		require.NoError(t, putWith(ctx, u, "a/1", "before"))
		events := make(chan string, 100)
		done := make(chan error, 1)
		go func() {
			for e, err := range u.Watch(ctx, "a/", client.Prefix(), client.FromRevision(1)) {
				if err != nil {
					done <- err
					return
				}
				events <- e.KV.Key
			}
		}()
		require.Equal(t, "a/1", <-events)
		session, err := u.NewSession(ctx)
		require.NoError(t, err)

		s := secure(t, c)
		require.NoError(t, putWith(ctx, u, "a/2", "after"))
		require.Equal(t, "a/2", <-events)
		require.ErrorIs(t, putWith(ctx, u, "z", ""), client.ErrPermissionDenied)
		require.ErrorIs(t, putWith(ctx, as("u", "wrong"), "a", ""), client.ErrUnauthenticated)
		require.ErrorIs(t, putWith(ctx, as("tls", "x"), "a", ""), client.ErrUnauthenticated)
		require.ErrorIs(t, putWith(ctx, as("", ""), "a", ""), client.ErrUnauthenticated)

		root := as("root", rootPassword)
		for _, key := range []string{"a/3", "a/4"} {
			// Longer than a token lives, and renewals may use another than calls do.
			time.Sleep(2100 * time.Millisecond)
			s.grant(s.as(1, "root", rootPassword), authpb.Permission_READ, key, "")
			require.NoError(t, putWith(ctx, u, key, ""))
			require.Equal(t, key, <-events)
			require.NoError(t, putWith(ctx, root, "z", ""))
		}
		require.NoError(t, session.Context().Err(), "the session is renewed with every token")
		_, err = s.auths[0].RoleRevokePermission(s.as(0, "root", rootPassword),
			&pb.AuthRoleRevokePermissionRequest{Role: "r", Key: []byte("a"), RangeEnd: []byte("b")})
		require.NoError(t, err)
		require.ErrorIs(t, <-done, client.ErrPermissionDenied)
	})
}

// The watcher of a deleted key is told which key is first now, if it may read the wait queue.
func TestSuccessor(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.Three(t, servertest.WithConfig(cheap))
		ctx, s := testContext(t), secure(t, c)
		as := func(name, password string) *client.Client {
			return fixture.NewClient(t, c.Endpoints()[:1], client.Config{Username: name, Password: password})
		}
		s.grant(s.as(0, "root", rootPassword), authpb.Permission_READ, "z/holder", "")
		root := as("root", rootPassword)
		session, err := root.Session(ctx)
		require.NoError(t, err)
		require.NoError(t, putWith(ctx, root, "z/holder", ""))
		next, err := root.Put(ctx, "z/"+session.ID().String(), nil, client.WithLease(session.ID()))
		require.NoError(t, err)
		_, err = root.Delete(ctx, "z/holder")
		require.NoError(t, err)
		for cl, want := range map[*client.Client]client.Revision{root: next.Revision, as("u", userPassword): 0} {
			for b, err := range cl.WatchBatches(ctx, "z/holder", client.FromRevision(next.Revision), client.WithoutPuts()) {
				require.NoError(t, err)
				if len(b.Events) > 0 {
					require.Equal(t, want, b.Successor)
					break
				}
			}
		}
	})
}

// Passwords and tokens are neither in any log nor in any file of a member.
func TestSecretsAreKept(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		logs, dirs, audit := new(logtest.Recorder), []string{}, ""
		s := secure(t, servertest.Three(t, servertest.WithConfig(func(c *server.Config) {
			cheap(c)
			c.Logger = logs.Logger(slog.LevelDebug)
			dirs = append(dirs, c.DataDir)
			if len(dirs) == 2 { // of the one that is asked below; the others serve without
				audit = filepath.Join(t.TempDir(), "audit")
				c.Audit = server.Audit{File: audit, Reads: true}
			}
		})))
		secrets := []string{rootPassword, userPassword, "a wrong planted password", "another planted password", "planted.1"}
		for _, ctx := range []context.Context{s.root, s.user} {
			md, _ := metadata.FromOutgoingContext(ctx)
			secrets = append(secrets, md["token"][0])
		}
		a := s.auths[1]
		_, err := a.Authenticate(s.ctx, &pb.AuthenticateRequest{Name: "u", Password: "a wrong planted password"})
		require.ErrorIs(t, err, rpctypes.ErrGRPCAuthFailed)
		_, err = a.UserChangePassword(s.root, &pb.AuthUserChangePasswordRequest{Name: "u", Password: "another planted password"})
		require.NoError(t, err)
		_, err = s.members[1].Put(metadata.AppendToOutgoingContext(s.ctx, "token", "planted.1"), put("a", ""))
		require.ErrorIs(t, err, rpctypes.ErrGRPCInvalidAuthToken)
		_, err = s.members[1].Put(s.user, put("a", ""))
		require.ErrorIs(t, err, rpctypes.ErrGRPCInvalidAuthToken)
		require.NoError(t, putWith(s.ctx, s.cluster.Member(0).Client(), "planted", ""))
		_, err = s.members[s.cluster.Leader()].Compact(s.root, &pb.CompactionRequest{Revision: 2, Physical: true})
		require.NoError(t, err, "so that there is a checkpoint")
		for i := range s.members {
			s.cluster.Stop(i)
		}
		audited, err := os.ReadFile(audit)
		require.NoError(t, err)
		require.Contains(t, string(audited), "UserChangePassword")
		logged := logs.String() + string(audited)
		require.Contains(t, logged, "leader", "nothing was logged: nothing was tested")
		require.NotContains(t, logged, "local.", "the token of the member's own client")
		for _, secret := range secrets {
			require.NotContains(t, logged, secret)
		}
		var found bool
		for _, dir := range dirs {
			require.NoError(t, filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
				if err != nil || d.IsDir() {
					return err
				}
				content, err := os.ReadFile(path)
				found = found || bytes.Contains(content, []byte("planted"))
				for _, secret := range secrets {
					require.False(t, bytes.Contains(content, []byte(secret)), "%s: %s", path, secret)
				}
				return err
			}))
		}
		require.True(t, found, "the key is not found: nothing was tested")
	})
}

// Signed tokens work on all members without the log, until their user's password changes.
func TestSignedTokensOnThreeMembers(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		tokens := signedTokens(t, time.Hour)
		s := secure(t, servertest.Three(t, servertest.WithConfig(func(c *server.Config) {
			cheap(c)
			c.Auth.Token = tokens
		})))
		for _, m := range s.members {
			_, err := m.Put(s.user, put("a", "1"))
			require.NoError(t, err)
			_, err = m.Range(s.user, get("a"))
			require.NoError(t, err)
			_, err = m.Put(s.user, put("z", "1"))
			require.ErrorIs(t, err, rpctypes.ErrGRPCPermissionDenied)
		}
		_, err := s.auths[0].RoleAdd(s.root, &pb.AuthRoleAddRequest{Name: "other"})
		require.NoError(t, err)
		for _, m := range s.members {
			_, err = m.Put(s.user, put("a", "1"))
			require.NoError(t, err)
		}
		_, err = s.auths[0].UserChangePassword(s.root, &pb.AuthUserChangePasswordRequest{Name: "u", Password: userPassword})
		require.NoError(t, err)
		for i, m := range s.members {
			_, err = m.Range(s.user, get("a"))
			require.ErrorIs(t, err, rpctypes.ErrGRPCAuthOldRevision)
			_, err = m.Put(s.user, put("a", "1"))
			require.ErrorIs(t, err, rpctypes.ErrGRPCAuthOldRevision)
			_, err = m.Put(s.as(i, "u", userPassword), put("a", "1"))
			require.NoError(t, err)
		}
	})
}

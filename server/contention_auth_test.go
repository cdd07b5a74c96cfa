package server_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/api/v3electionpb"
	"github.com/latchkey-go/latchkey/api/v3lockpb"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// The lock and election services do nothing for a user that he could not do
// himself, and nothing more once he may not any more.
func TestContentionRights(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.One(t, servertest.WithConfig(cheap)))
		conn := server.Connect(t, s.cluster.Endpoints()[0])
		defer conn.Close()
		locks, elections := v3lockpb.NewLockClient(conn), v3electionpb.NewElectionClient(conn)
		denied := func(err error) {
			t.Helper()
			require.Equal(t, "etcdserver: permission denied", status.Convert(err).Message())
		}

		held, err := locks.Lock(s.user, &v3lockpb.LockRequest{Name: []byte("a-lock")})
		require.NoError(t, err)
		_, err = locks.Unlock(s.user, &v3lockpb.UnlockRequest{Key: held.Key})
		require.NoError(t, err)
		_, err = locks.Lock(s.user, &v3lockpb.LockRequest{Name: []byte("c-lock")})
		denied(err)
		_, err = locks.Unlock(s.user, &v3lockpb.UnlockRequest{Key: []byte("c-lock/1")})
		denied(err)
		_, err = locks.Lock(s.ctx, &v3lockpb.LockRequest{Name: []byte("a-lock")})
		require.Error(t, err, "nobody in particular")

		led, err := elections.Campaign(s.user, &v3electionpb.CampaignRequest{Name: []byte("a-leader"), Value: []byte("u")})
		require.NoError(t, err)
		_, err = elections.Campaign(s.user, &v3electionpb.CampaignRequest{Name: []byte("c-leader")})
		denied(err)
		_, err = elections.Leader(s.user, &v3electionpb.LeaderRequest{Name: []byte("e-leader")})
		denied(err)
		_, err = elections.Proclaim(s.user, &v3electionpb.ProclaimRequest{Leader: &v3electionpb.LeaderKey{Key: []byte("c-leader/1"), Rev: 1}})
		denied(err)

		observed, err := elections.Observe(s.user, &v3electionpb.LeaderRequest{Name: []byte("a-leader")})
		require.NoError(t, err)
		got, err := observed.Recv()
		require.NoError(t, err)
		require.Equal(t, "u", string(got.Kv.Value))
		s.revoke(s.root, "a", "b")
		_, err = elections.Proclaim(s.root, &v3electionpb.ProclaimRequest{Leader: led.Leader, Value: []byte("secret")})
		require.NoError(t, err)
		_, err = observed.Recv()
		requireInterrupted(t, err, "etcdserver: permission denied")
		s.grant(s.root, authpb.Permission_READ, "a", "b")
		_, err = elections.Leader(s.user, &v3electionpb.LeaderRequest{Name: []byte("a-leader")})
		require.NoError(t, err)
	})
}

// A wait ends after root has attached a key of its own to the lease that the member made for it, or has not.
func TestCleanupDeletesOnlyWhatTheCallerMay(t *testing.T) {
	t.Parallel()
	waits := map[string]func(context.Context, *grpc.ClientConn){
		"lock": func(ctx context.Context, conn *grpc.ClientConn) {
			_, _ = v3lockpb.NewLockClient(conn).Lock(ctx, &v3lockpb.LockRequest{Name: []byte("a")})
		},
		"campaign": func(ctx context.Context, conn *grpc.ClientConn) {
			_, _ = v3electionpb.NewElectionClient(conn).Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte("a")})
		},
	}
	nothing := func(*secured) {}
	forbid := func(s *secured) { s.revoke(s.root, "a", "b") }
	deleteUser := func(s *secured) {
		_, err := s.auths[0].UserDelete(s.root, &pb.AuthUserDeleteRequest{Name: "u"})
		require.NoError(s, err)
	}
	for _, c := range []struct {
		name          string
		event         func(*secured)
		attach, reuse bool // root attaches its key; root overwrites the waiter's, without a lease
		expire        bool
		leases        int
	}{
		{name: "canceled", event: nothing},
		{name: "token expired", event: nothing, expire: true},
		{name: "foreign key", event: nothing, attach: true, leases: 1},
		{name: "foreign key, token expired", event: nothing, expire: true, attach: true, leases: 1},
		{name: "foreign key, permission lost", event: forbid, attach: true, leases: 1},
		{name: "foreign key, user deleted", event: deleteUser, attach: true, leases: 1},
		{name: "key reused, user deleted", event: deleteUser, reuse: true, leases: 1},
	} {
		for name, wait := range waits {
			t.Run(name+"/"+c.name, func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					s := secure(t, servertest.One(t, servertest.WithConfig(func(c *server.Config) {
						cheap(c)
						c.Auth.TokenTTL = tokenTTL
					})))
					m := s.members[0]
					_, err := m.Put(s.root, put("a/holder", ""))
					require.NoError(t, err)
					ctx, cancel := context.WithCancel(s.user)
					defer cancel()
					go wait(ctx, server.Connect(t, s.cluster.Endpoints()[0]))
					synctest.Wait()
					waiters, err := m.Range(s.root, &pb.RangeRequest{Key: []byte("a/"), RangeEnd: []byte("a/holder")})
					require.NoError(t, err)
					require.Len(t, waiters.Kvs, 1)
					waiter := waiters.Kvs[0]
					switch {
					case c.attach:
						_, err = m.Put(s.root, &pb.PutRequest{Key: []byte("private"), Lease: waiter.Lease})
					case c.reuse:
						_, err = m.Put(s.root, &pb.PutRequest{Key: waiter.Key})
					}
					require.NoError(t, err)

					if c.expire {
						time.Sleep(2 * tokenTTL)
						s.root = s.as(0, "root", rootPassword)
					}
					c.event(s)
					cancel()
					synctest.Wait()
					for key, stays := range map[string]bool{"private": c.attach, string(waiter.Key): c.reuse} {
						got, err := m.Range(s.root, get(key))
						require.NoError(t, err)
						require.Equal(t, stays, got.Count == 1, key)
					}
					leases, err := m.LeaseLeases(s.root, &pb.LeaseLeasesRequest{})
					require.NoError(t, err)
					require.Len(t, leases.Leases, c.leases)
				})
			})
		}
	}
}

package server_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestOutdatedPasswordDoesNotBlockItsUser(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		s := secure(t, servertest.One(t, servertest.WithConfig(func(c *server.Config) { cheap(c); server.CountLoopback(c) })))
		logIn := func(password string) error {
			_, err := s.auths[0].Authenticate(s.ctx, &pb.AuthenticateRequest{Name: "u", Password: password})
			return err
		}
		for range 30 {
			require.ErrorIs(t, logIn("outdated"), rpctypes.ErrGRPCAuthFailed)
		}
		require.NoError(t, logIn(userPassword))

		_, err := s.auths[0].UserChangePassword(s.root, &pb.AuthUserChangePasswordRequest{Name: "u", Password: "outdated"})
		require.NoError(t, err)
		require.NoError(t, logIn("outdated"), "it is the user's password again")

		for i := 0; i < 1000 && status.Code(err) != codes.Unavailable; i++ {
			err = logIn(fmt.Sprint("guess ", i))
		}
		require.ErrorContains(t, err, "etcdserver: too many requests: too many wrong passwords from this address")
		require.Equal(t, codes.Unavailable, status.Code(err), "etcd's client keeps the watch for which it logs in")
	})
}

// A member that starts has no record of what users have taken. That frees their shares, but not the common half.
func TestRestartDoesNotRenewTheCommonReserve(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t, servertest.WithConfig(func(cfg *server.Config) { cheap(cfg); cfg.QuotaBytes = testQuota }))
		s := secure(t, cluster)
		until(t, s.ctx, "the cluster version rises", func() bool { return cluster.Member(0).ClusterVersion() >= 2 })
		reserve := client.WithReserve(s.ctx)
		putUntilFull(reserve, t, cluster.Member(0).Client(), "data/")
		putUntilFull(reserve, t, cluster.Member(0).Client(), "more/")
		cluster.Stop(0)
		cluster.Restart(0)
		cluster.WaitReady(0)
		const share = 4 << 20 / 2 / 2
		require.LessOrEqual(t, putUntilFull(reserve, t, cluster.Member(0).Client(), "again/"), share)
	})
}

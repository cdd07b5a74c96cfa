//go:build integration

package server_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// Who floods a member with passwords is refused beyond a bound, and puts go on meanwhile.
func TestPasswordFlood(t *testing.T) {
	s := secure(t, servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.Auth.BcryptCost = 6 })))
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	var refused, asked atomic.Int64
	var flood sync.WaitGroup
	for i := range 300 {
		flood.Go(func() {
			for ctx.Err() == nil {
				_, err := s.auths[0].Authenticate(ctx, &pb.AuthenticateRequest{Name: fmt.Sprint("nobody", i), Password: "x"})
				asked.Add(1)
				if strings.Contains(fmt.Sprint(err), "too many logins wait") {
					refused.Add(1)
				}
			}
		})
	}
	for refused.Load() == 0 {
		require.NoError(t, s.ctx.Err())
		_, err := s.members[0].Put(s.user, put("a", "during"))
		require.NoError(t, err)
	}
	for range 100 {
		_, err := s.members[0].Put(s.user, put("a", "during"))
		require.NoError(t, err)
	}
	cancel()
	flood.Wait()
	t.Logf("%d of %d refused", refused.Load(), asked.Load())
}

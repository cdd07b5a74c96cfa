package server_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestOneCAForUsersAndMembersIsLogged(t *testing.T) {
	t.Parallel()
	const warning = "have the same CA"
	members, other := certtest.New(t), certtest.New(t)
	peer := mutual(members, members.Issue("member"))
	limited := peer
	limited.AllowedCN = []string{"member"}
	for name, tc := range map[string]struct {
		clients, peers server.TLS
		warnings       int
	}{
		"one CA":        {peer, peer, 1},
		"two CAs":       {mutual(other, other.Issue("server")), peer, 0},
		"allowed names": {peer, limited, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				var log logBuffer
				cluster := servertest.One(t, servertest.WithConfig(func(c *server.Config) {
					c.ClientTLS = tc.clients
					c.PeerTLS = tc.peers
					c.Logger = slog.New(slog.NewTextHandler(&log, nil))
				}))
				require.NotContains(t, log.String(), warning, "without users, every client has full access anyway")

				ctx, root := testContext(t), cluster.Member(0).Client()
				require.NoError(t, root.AddUserWithoutPassword(ctx, "root"))
				require.NoError(t, root.GrantRole(ctx, "root", "root"))
				require.NoError(t, root.EnableAuth(ctx))
				cluster.Stop(0)
				cluster.Restart(0)
				require.Equal(t, tc.warnings, strings.Count(log.String(), warning))
			})
		})
	}
}

//go:build integration

package server_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// A request above the 16 MiB of version 1's messages is replicated, or refused while a
// member may be of that version.
func TestWhateverIsAcceptedIsReplicated(t *testing.T) {
	for name, version := range map[string]int{"version 1": 1, "version 2": 2} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := testContext(t)
			c := servertest.Three(t, servertest.WithConfig(func(cfg *server.Config) {
				cfg.MaxRequestBytes, cfg.Membership.MaxClusterVersion = 32<<20, version
				cfg.ElectionTimeout = time.Second
			}))
			require.NoError(t, server.AwaitClusterVersion(ctx, c.Member(0), version))
			_, err := dial(t, c.Endpoints()[0]).Put(ctx, put("large", strings.Repeat("x", 16<<20)))
			if version == 1 {
				require.ErrorIs(t, err, rpctypes.ErrGRPCRequestTooLarge)
			} else {
				require.NoError(t, err)
			}
			for _, endpoint := range c.Endpoints() {
				_, err := dial(t, endpoint).Put(ctx, put("small", "x"))
				require.NoError(t, err)
			}
		})
	}
}

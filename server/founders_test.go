package server_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// Guarantee of server: Founding.
func TestFoundingWaitsForAllFounders(t *testing.T) {
	t.Parallel()
	for name, m := range map[string]server.Membership{
		"by default":              {},
		"the stricter field wins": {FoundWithMajority: true, WaitForAllFounders: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := servertest.Three(t, func(c *server.Config) { c.Membership = m })
				killAndEmpty(t, c, 0, 1, 2)
				missing := "responds as member m2 at " + c.Config(2).ListenPeerURLs[0] + ";"
				logged := expectLog(t, c, 0, missing)
				c.Restart(0)
				c.Restart(1)
				logged()
				require.False(t, c.Member(0).HasLeader())
				for path, request := range map[string]string{"/readyz": "", "/health": "", "/v3/kv/range": `{"key": "aw=="}`} {
					code, response := requestHTTP(t, false, c.Config(0).ListenClientURLs[0]+path, request)
					require.Equal(t, http.StatusServiceUnavailable, code, path)
					require.Contains(t, response, missing, path)
					require.Contains(t, response, "--wait-for-all-founders=false", path)
				}

				c.Restart(2)
				code, response := requestHTTP(t, false, c.Config(0).ListenClientURLs[0]+"/health", "")
				require.Equal(t, http.StatusOK, code, response)
			})
		})
	}
}

// Guarantee of server: Founding.
func TestRestoredMembersWaitForAllFounders(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		server.PassRevisionEpoch(t)
		c := servertest.Three(t)
		putOn(t, c.Member(0), "kept")
		snapshot := backUp(t, c)
		for i := range 3 {
			restoreMember(t, c.Config(i), snapshot)
		}
		missing := "responds as member m2 at"
		logged := expectLog(t, c, 0, missing)
		c.Restart(0)
		c.Restart(1)
		logged()
		_, err := dial(t, c.Endpoints()[0]).Range(testContext(t), get("kept"))
		require.ErrorContains(t, err, missing)

		c.Restart(2)
		_, err = c.Member(0).Client().GetOne(testContext(t), "kept")
		require.NoError(t, err)
	})
}

func TestMajorityFoundsOnRequest(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.Three(t)
		killAndEmpty(t, c, 0, 1, 2)
		for i := range 2 {
			byMajority(c.Config(i))
			c.Restart(i)
		}
		putOn(t, c.Member(0), "kept")

		c.Restart(2) // the last founder needs no setting
		_, err := c.Member(2).Client().GetOne(testContext(t), "kept")
		require.NoError(t, err)
	})
}

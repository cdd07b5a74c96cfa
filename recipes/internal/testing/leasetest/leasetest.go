// Package leasetest stages a change of the leader for tests of windows, which a member in virtual time cannot have.
package leasetest

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// ChangeLeader does to the windows whose deadlines have a prefix what a new leader does: their leases start again, and
// were granted in an earlier term.
func ChangeLeader(t *testing.T, c *client.Client, prefix string) {
	t.Helper()
	res, err := c.Get(t.Context(), prefix, client.Prefix())
	require.NoError(t, err)
	require.NotEmpty(t, res.KVs)
	for _, kv := range res.KVs {
		var deadline map[string]int64
		require.NoError(t, json.Unmarshal(kv.Value, &deadline))
		deadline["term"]--
		value, err := json.Marshal(deadline)
		require.NoError(t, err)
		_, err = c.Put(t.Context(), kv.Key, value, client.WithLease(kv.Lease))
		require.NoError(t, err)
		_, err = c.KeepAliveOnce(t.Context(), kv.Lease)
		require.NoError(t, err)
	}
}

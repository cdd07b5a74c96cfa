package outbox_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/interop/internal/database"
)

// The permissions are those of docs/security.md.
func TestARelayWaitsForPermissionToItsReceipt(t *testing.T) {
	t.Parallel()
	r := newRig(t, database.PostgreSQL).withNamespace("").withCluster(harness.Latchkey)
	require.NoError(r, errors.Join(
		r.client.AddUser(r.ctx, "root", "secret"),
		r.client.GrantRole(r.ctx, "root", "root"),
		r.client.AddUser(r.ctx, "relay", "secret"),
		r.client.AddRole(r.ctx, "relay"),
		r.client.GrantRole(r.ctx, "relay", "relay"),
		r.client.GrantPermission(r.ctx, "relay", client.ReadWrite, "q/mail.eu/", client.Prefix()),
		r.client.EnableAuth(r.ctx),
	))
	login := func(user string) *client.Client {
		c, err := client.New(client.Config{Endpoints: r.cluster.Endpoints(), Username: user, Password: "secret", Logger: r.client.Logger()})
		require.NoError(r, err)
		r.Cleanup(func() { _ = c.Close() })
		return c
	}
	root := login("root")
	r.client = login("relay")

	b := r.queue("mail.eu")
	want := r.commit(b, "row")
	r.start(b.Run)
	r.awaitLog("permission denied")
	require.NoError(r, root.GrantPermission(r.ctx, "relay", client.ReadWrite, "outbox/queue+mail=2Eeu/", client.Prefix()))
	r.awaitWaiting(0)
	r.requireStored(b, want...)
}

package stored_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/counter"
)

func logIn(t *testing.T, m *member) {
	ctx := within(t, time.Minute)
	users, err := m.client.Users(ctx)
	require.NoError(t, err)
	require.Equal(t, []string{"ann", "bob", "root"}, users)
	for user, access := range map[string]client.Access{"ann": client.Read, "bob": client.ReadWrite} {
		roles, err := m.client.UserRoles(ctx, user)
		require.NoError(t, err)
		require.Equal(t, []string{user}, roles)
		permissions, err := m.client.Permissions(ctx, user)
		require.NoError(t, err)
		require.Equal(t, []client.Permission{{Access: access, Key: "plain/", End: "plain0"}}, permissions)
	}

	ann, bob := m.connect(t, "ann", "ann-password"), m.connect(t, "bob", "bob-password")
	kv, err := ann.GetOne(ctx, "plain/checkpoint/1")
	require.NoError(t, err)
	require.Equal(t, []byte{0, 0xff, 10}, kv.Value)
	_, err = ann.Put(ctx, "plain/new", nil)
	require.ErrorIs(t, err, client.ErrPermissionDenied)
	_, err = bob.Put(ctx, "plain/new", nil)
	require.NoError(t, err)
	_, err = bob.Get(ctx, "visits")
	require.ErrorIs(t, err, client.ErrPermissionDenied)
	for user, password := range map[string]string{"ann": "wrong", "": ""} {
		_, err = m.connect(t, user, password).Get(ctx, "plain/new")
		require.ErrorIs(t, err, client.ErrUnauthenticated, "user %q", user)
	}
}

// A start gives each lease its full TTL.
func expireLeases(t *testing.T, m *member) {
	bubble.Sleep(89 * time.Second)
	require.Equal(t, []string{"leased/checkpoint", "leased/wal"}, m.keys(t, "leased/"))
	bubble.Sleep(3 * time.Second)
	require.Empty(t, m.keys(t, "leased/"))
}

func (m *member) keys(t *testing.T, prefix string) (keys []string) {
	result, err := m.client.Get(t.Context(), prefix, client.Prefix())
	require.NoError(t, err)
	for _, kv := range result.KVs {
		keys = append(keys, kv.Key)
	}
	return keys
}

func count(t *testing.T, m *member) {
	visits, err := counter.NewInt64(m.client, "visits").Add(t.Context(), 1)
	require.NoError(t, err)
	require.EqualValues(t, 42, visits)
	invoice, err := counter.NewSequence(m.client, "invoices", 10).Next(t.Context())
	require.NoError(t, err)
	if m.form == "restored" && !older(t, m.version, "0.3.0") {
		require.Greater(t, invoice, int64(1e12), "a restore makes a sequence jump")
	} else {
		require.EqualValues(t, 11, invoice, "the writer has taken the first block")
	}
	if older(t, m.version, "0.9.0") { // the key of a counter.Value is a plain key
		colors, err := client.NewTyped[[]string](m.client, "").Get(t.Context(), "colors")
		require.NoError(t, err)
		require.Equal(t, []string{"red", "green"}, colors.Value)
	}
}

func exceedQuota(t *testing.T, m *member) {
	quotas, err := m.client.Quotas(t.Context())
	require.NoError(t, err)
	require.Equal(t, []client.Quota{{Prefix: "tenant/", Limit: 1 << 20}}, quotas)
	_, err = m.client.Put(t.Context(), "tenant/large", make([]byte, 1<<20))
	require.ErrorIs(t, err, client.ErrNoSpace)
}

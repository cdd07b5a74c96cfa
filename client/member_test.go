package client_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestMembersAreAskedWithoutEndpointOrQuorum(t *testing.T) {
	t.Parallel()
	client.WithoutDialer(t, func(t *testing.T, dial []grpc.DialOption) {
		cl := servertest.Three(t)
		first := cl.Endpoints()[:1]
		ctx, c := connect(t, client.Config{Endpoints: first, DialOptions: dial})
		members, err := c.Members(ctx)
		require.NoError(t, err)
		named := func(name string) client.Member {
			return members[slices.IndexFunc(members, func(m client.Member) bool { return m.Name == name })]
		}
		for _, m := range members {
			st, err := c.MemberStatus(ctx, m)
			require.NoError(t, err)
			require.Equal(t, m.ID, st.MemberID)
		}
		require.Equal(t, first, c.Endpoints())

		moved := named("m1")
		moved.ClientURLs = named("m2").ClientURLs
		_, err = c.MemberStatus(ctx, moved)
		require.ErrorIs(t, err, client.ErrNotSupported)
		require.ErrorContains(t, err, "leads to member")
		moved.ClientURLs = slices.Concat(moved.ClientURLs, named("m1").ClientURLs)
		_, err = c.MemberStatus(ctx, moved)
		require.NoError(t, err, "one of its URLs is enough")
		_, err = c.MemberStatus(ctx, client.Member{ID: 1})
		require.ErrorIs(t, err, client.ErrNotSupported)

		_, restricted := connect(t, client.Config{Endpoints: first, DisableFallback: true, DialOptions: dial})
		_, err = restricted.MemberStatus(ctx, named("m0"))
		require.NoError(t, err)
		_, err = restricted.MemberStatus(ctx, named("m1"))
		require.ErrorIs(t, err, client.ErrNotSupported)
		_, secure := connect(t, client.Config{Endpoints: []string{"https://" + first[0]}, DialOptions: dial})
		_, err = secure.MemberStatus(ctx, named("m1"))
		require.ErrorIs(t, err, client.ErrNotSupported, "credentials for TLS are not sent without it")

		cl.Kill(1)
		cl.Kill(2)
		_, late := connect(t, client.Config{Endpoints: first, DialOptions: dial})
		known, err := late.KnownMembers(ctx, first[0])
		require.NoError(t, err)
		require.ElementsMatch(t, members, known)
		_, err = late.MemberStatus(ctx, named("m1"))
		require.ErrorIs(t, err, client.ErrUnavailable)
	})
}

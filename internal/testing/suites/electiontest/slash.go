package electiontest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/election"
)

// The election "job/" has the keys that etcd's clients give that name. All of its keys are below "job/", and
// none of them disturbs the election "job".
func testSlash(t *testing.T, h *harness) {
	slashed := func(opts ...election.Option) *elections {
		return election.New[string](h.NewClient(client.Config{}), "job/", opts...)
	}
	stand := func(id string, n int) *conformance.Task[*leadership] {
		e := slashed(election.WithIdentity(id))
		task := conformance.Start(h.Env, func() (*leadership, error) { return e.Campaign(h.Ctx, id) })
		h.AwaitKeys("job//", n)
		return task
	}
	plain := h.observe(h.Ctx, h.node())
	plain.vacant()

	etcd := h.NewSession(h.Client).ID()
	h.Put("job//"+etcd.String(), "etcd", client.WithLease(etcd))
	first, skipped, named := stand("first", 2), stand("skipped", 3), stand("named", 4)
	o := h.observe(h.Ctx, slashed())
	require.Equal(t, "etcd", o.next().Value)
	first.MustBePending()
	require.NoError(t, h.Client.Revoke(h.Ctx, etcd))
	l := first.MustSucceed()
	o.leads(l, "first")

	beside := h.campaign(h.node(), "beside")
	plain.leads(beside, "beside")
	require.NoError(t, l.HandOver(h.Ctx, "named"))
	l = named.MustSucceed()
	skipped.MustBePending()
	line, err := h.node().Candidates(h.Ctx)
	require.NoError(t, err)
	require.Len(t, line, 1)
	h.resign(beside)
	plain.vacant()
	h.resign(l)
	h.resign(skipped.MustSucceed())
	h.nothingLeft()
}

// Package membershiptest holds what package membership promises on top of any
// server that speaks the etcd v3 API. It is test support: the tests of Latchkey's
// server run it against their members, and the interop tests against etcd.
//
// Like package membership, it is an extra. See [Core and extras].
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
package membershiptest

import (
	"iter"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/membership"
)

// caseTimeout bounds one case, so that what would wait for ever fails.
const caseTimeout = 60 * time.Second

// Run runs all cases against the cluster at endpoints. Each case uses keys of its
// own, named after it, and leaves other keys alone; history is compacted on the
// way. Those under Peers repeat what is wrong elsewhere.
func Run(t *testing.T, endpoints []string) {
	suite.Run(t, endpoints)
}

var suite = conformance.Suite[harness]{
	Name:    "membershiptest",
	Timeout: caseTimeout,
	Serial: []conformance.Case[harness]{
		{Name: "Members/Life", Run: testLife},
		{Name: "Members/Names", Run: testNames},
		{Name: "Members/Views", Run: testViews},
		{Name: "Members/EveryRevision", Run: testEveryRevision},
		{Name: "Members/Compacted", Run: testCompacted},
		{Name: "Members/Heal", Run: testHeal},
		{Name: "Members/Session", Run: testSession},
		{Name: "Members/HelperKeys", Run: testHelperKeys},
		{Name: "Shares/Spread", Run: testSpread},
		{Name: "Shares/ReleaseBeforeAcquire", Run: testReleaseBeforeAcquire},
		{Name: "Shares/Crash", Run: testCrash},
		{Name: "Shares/StaleHolder", Run: testStaleHolder},
		{Name: "Shares/Churn", Run: testChurn},
		{Name: "Shares/Ends", Run: testEnds},
		{Name: "Shares/Items", Run: testItems},
		{Name: "Shares/TwoPartitioners", Run: testTwoPartitioners},
		{Name: "Shares/StoreFull", Run: testStoreFull},
		{Name: "Shares/FunctionMisbehaves", Run: testFunctionMisbehaves},
		{Name: "Deploy/WithdrawsFirst", Run: testWithdrawsFirst},
		{Name: "Deploy/OtherMeta", Run: testOtherMeta},
		{Name: "Deploy/ItemsDiffer", Run: testItemsDiffer},
		{Name: "Deploy/UnlistedItems", Run: testUnlistedItems},
		{Name: "Deploy/ModesDiffer", Run: testModesDiffer},
		{Name: "Peers/CuratorUniqueIDUnenforced", Run: testDuplicate},
	},
}

// tags is what the members of the tests tell the others.
type tags struct {
	Rack int
}

type (
	member = membership.Member[tags]
	view   = membership.View[tags]
)

// harness adds this suite's helpers to the environment of a case.
type harness struct{ *conformance.Env }

func (h *harness) join(c *client.Client, id string, opts ...membership.Option) *member {
	h.T.Helper()
	m, err := membership.Join(h.Ctx, c, "team", id, tags{}, opts...)
	require.NoError(h.T, err)
	return m
}

func (h *harness) leave(m *member) {
	h.T.Helper()
	require.NoError(h.T, m.Leave(h.Ctx))
}

// watching is a loop over Members that a case steps through.
type watching struct {
	h    *harness
	next func() (view, error, bool)
}

func (h *harness) watch(c *client.Client) *watching {
	next, stop := iter.Pull2(membership.Members[tags](h.Ctx, c, "team"))
	h.T.Cleanup(stop)
	return &watching{h, next}
}

func (w *watching) step() view {
	w.h.T.Helper()
	return conformance.Next(w.h.Env, w.next)
}

// untilIDs returns the first view with these members, and checks on the way that
// none goes back.
func (w *watching) untilIDs(ids string) view {
	w.h.T.Helper()
	var last client.Revision
	for {
		v := w.step()
		require.GreaterOrEqual(w.h.T, v.Revision, last)
		last = v.Revision
		if idsOf(v.Members) == ids {
			return v
		}
	}
}

func idsOf(members []membership.Peer[tags]) string {
	var ids []string
	for _, m := range members {
		ids = append(ids, m.ID)
	}
	return strings.Join(ids, " ")
}

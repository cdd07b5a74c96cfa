// Package discoverytest holds what package discovery promises on top of any server
// that speaks the etcd v3 API. It is test support: the tests of Latchkey's server
// run it against their members, and the interop tests against etcd.
//
// Like package discovery, it is part of the core. See [Core and extras].
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
package discoverytest

import (
	"iter"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/discovery"
)

// caseTimeout bounds one case, so that what would wait for ever fails.
const caseTimeout = 60 * time.Second

// Run runs all cases against the cluster at endpoints. Each case uses keys of its
// own, named after it, and leaves other keys alone; history is compacted on the
// way. Those under Peers repeat what is wrong elsewhere.
//
// With only, it runs the cases of these names and no others.
func Run(t *testing.T, endpoints []string, only ...string) {
	suite.Run(t, endpoints, only...)
}

var suite = conformance.Suite[harness]{
	Name:    "discoverytest",
	Timeout: caseTimeout,
	Serial: []conformance.Case[harness]{
		{Name: "Register/Life", Run: testLife},
		{Name: "Register/Format", Run: testFormat},
		{Name: "Register/Names", Run: testNames},
		{Name: "Register/Services", Run: testServices},
		{Name: "Register/Update", Run: testUpdate},
		{Name: "Register/Duplicate", Run: testDuplicate},
		{Name: "Register/Wait", Run: testWait},
		{Name: "Register/Health", Run: testHealth},
		{Name: "Register/Drain", Run: testDrain},
		{Name: "Register/RemoteDrain", Run: testRemoteDrain},
		{Name: "Heal/KeyDeleted", Run: testKeyDeleted},
		{Name: "Heal/LeaseRevoked", Run: testLeaseRevoked},
		{Name: "Heal/EditedByOthers", Run: testEdited},
		{Name: "Heal/DeletionUnseen", Run: testDeletionUnseen},
		{Name: "Loss/IDTaken", Run: testIDTaken},
		{Name: "Loss/SessionClosed", Run: testSessionClosed},
		{Name: "Answers/UpdateRefused", Run: testUpdateRefused},
		{Name: "Watch/Snapshots", Run: testSnapshots},
		{Name: "Watch/GoodbyeUnseen", Run: testGoodbyeUnseen},
		{Name: "Watch/Invalid", Run: testInvalid},
		{Name: "Watch/Cut", Run: testWatchCut},
		{Name: "Watch/EveryRevision", Run: testEveryRevision},
		{Name: "Watch/Ends", Run: testWatchEnds},
		{Name: "Provider/Balances", Run: testBalances},
		{Name: "Provider/ByKeyAndEjected", Run: testByKey},
		{Name: "Provider/ClusterUnreachable", Run: testUnreachable},
		{Name: "Provider/AllLost", Run: testAllLost},
		{Name: "Provider/Closed", Run: testProviderClosed},
		{Name: "Trouble/StoreFull", Run: testStoreFull},
		{Name: "Trouble/Undecodable", Run: testUndecodable},
		{Name: "Callbacks/Update", Run: testUpdateMisbehaves},
		{Name: "Callbacks/HealthHangs", Run: testHealthHangs},
		{Name: "GRPC/Calls", Run: testGRPC},
		{Name: "GRPC/Unreachable", Run: testResolverUnreachable},
		{Name: "GRPC/Weights", Run: testGRPCWeights},
		{Name: "GRPC/IdleInOutage", Run: testResolverIdle},
		{Name: "GRPC/IdleKeepsLost", Run: testResolverIdleKeepsLost},
		{Name: "GRPC/KeepsLost", Run: testResolverKeepsLost},
		{Name: "Peers/EtcdResolverEmptyUnsortedBare", Run: testResolverStates},
		{Name: "Peers/EtcdResolverFrozenByCompaction", Run: testResolverCompaction},
		{Name: "Peers/EtcdLateCreate", Run: testCreateLate},
		{Name: "Peers/EtcdStaleUnlock22082", Run: testCloseLate},
		{Name: "Peers/EtcdNamingStopsAtCompaction", Run: testCompactedUnseen},
		{Name: "Peers/CuratorUniqueIDUnenforced", Run: testDuplicateSameSession},
		{Name: "Peers/ConsulNestedNames", Run: testNestedNames},
	},
	Concurrent: []conformance.Case[harness]{
		{Name: "Loss/WithinTTL", Run: testLossWithinTTL},
		{Name: "Heal/Unwatched", Run: testUnwatched},
		{Name: "Trouble/Outage", Run: testOutage},
		{Name: "Trouble/KeepLostExpires", Run: testKeepLostExpires},
		{Name: "Peers/EtcdNamingDiesWithLease", Run: testBackAfterOutage},
		{Name: "Loss/ClosedWhileUnreachable", Run: testClosedWhileUnreachable},
		{Name: "Peers/EtcdOrphanOnCancel", Run: testCancelInFlight},
		{Name: "Callbacks/OnTrouble", Run: testOnTroubleMisbehaves},
	},
}

// tags is what the instances of the tests tell their clients.
type tags struct {
	Color string
}

type (
	instance     = discovery.Instance[tags]
	snapshot     = discovery.Snapshot[tags]
	registration = discovery.Registration[tags]
)

// harness adds this suite's helpers to the environment of a case.
type harness struct{ *conformance.Env }

// at returns an instance of the service "api".
func at(id, addr string) instance { return instance{Service: "api", ID: id, Addr: addr} }

func (h *harness) register(c *client.Client, in instance, opts ...discovery.RegisterOption) *registration {
	h.T.Helper()
	r, err := discovery.Register(h.Ctx, c, in, opts...)
	require.NoError(h.T, err)
	return r
}

func (h *harness) close(r *registration) {
	h.T.Helper()
	require.NoError(h.T, r.Close(h.Ctx))
}

// watching is a Watch that a case steps through.
type watching struct {
	h    *harness
	next func() (snapshot, error, bool)
}

func (h *harness) watch(c *client.Client, opts ...discovery.WatchOption) *watching {
	next, stop := iter.Pull2(discovery.Watch[tags](h.Ctx, c, "api", opts...))
	h.T.Cleanup(stop)
	return &watching{h, next}
}

// step returns the next snapshot.
func (w *watching) step() snapshot {
	w.h.T.Helper()
	return conformance.Next(w.h.Env, w.next)
}

// until returns the first snapshot that satisfies ok, and checks on the way that
// none goes back.
func (w *watching) until(ok func(snapshot) bool) snapshot {
	w.h.T.Helper()
	var last client.Revision
	for {
		s := w.step()
		require.GreaterOrEqual(w.h.T, s.Revision, last, "no snapshot is older than the one before")
		last = s.Revision
		if ok(s) {
			return s
		}
	}
}

// untilIDs returns the first snapshot with these instances.
func (w *watching) untilIDs(ids string) snapshot {
	w.h.T.Helper()
	return w.until(func(s snapshot) bool { return idsOf(s.Instances) == ids })
}

// idsOf joins the ids with spaces.
func idsOf(instances []instance) string {
	var ids []string
	for _, in := range instances {
		ids = append(ids, in.ID)
	}
	return strings.Join(ids, " ")
}

// ids lists the service as it is now.
func (h *harness) ids() string {
	h.T.Helper()
	s, err := discovery.List[tags](h.Ctx, h.Client, "api")
	require.NoError(h.T, err)
	return idsOf(s.Instances)
}

// revoke ends a session's lease on the server, as that does when renewals stay out,
// and returns the key as it is put back.
func (h *harness) revoke(s *client.Session, key string) client.KV {
	h.T.Helper()
	before, err := h.Client.GetOne(h.Ctx, key)
	require.NoError(h.T, err)
	require.Equal(h.T, s.ID(), before.Lease)
	require.NoError(h.T, h.Client.Revoke(h.Ctx, s.ID()))
	back := h.AwaitPut(key, before.ModRevision)
	require.NotEqual(h.T, s.ID(), back.Lease)
	return back
}

// Package clienttest holds the behaviour that package client promises on top of any server that speaks the etcd v3 API.
// It is test support: the tests of Latchkey's server run it against their members, and the interop tests against etcd.
//
// Like package client, it is part of the core. See [Core and extras].
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
package clienttest

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
)

// caseTimeout bounds one case. The longest waits for a lease of two seconds, the shortest that etcd grants, to end.
const caseTimeout = 30 * time.Second

// Run runs all cases against the cluster at endpoints. Each case uses keys of its own, named after it, and leaves other
// keys alone; history is compacted on the way.
func Run(t *testing.T, endpoints []string) {
	suite.Run(t, endpoints)
}

var suite = conformance.Suite[harness]{
	Name:    "clienttest",
	Timeout: caseTimeout,
	Serial: []conformance.Case[harness]{
		{Name: "KV/PutGetDelete", Run: testPutGetDelete},
		{Name: "KV/Ranges", Run: testRanges},
		{Name: "KV/Order", Run: testOrder},
		{Name: "KV/History", Run: testHistory},
		{Name: "KV/Errors", Run: testKVErrors},
		{Name: "KV/Namespace", Run: testNamespace},
		{Name: "Txn/Compares", Run: testCompares},
		{Name: "Txn/Nested", Run: testNested},
		{Name: "Txn/PastReads", Run: testPastReads},
		{Name: "Txn/NestedPastReads", Run: testNestedPastReads},
		{Name: "Txn/Guarded", Run: testGuarded},
		{Name: "Txn/Errors", Run: testTxnErrors},
		{Name: "Lease/Life", Run: testLeaseLife},
		{Name: "Lease/Errors", Run: testLeaseErrors},
		{Name: "Session/KeysEndWithIt", Run: testSessionKeys},
		{Name: "Session/RevokedByOthers", Run: testSessionRevoked},
		{Name: "Session/OutlivesItsTTL", Run: testSessionOutlivesTTL},
		{Name: "Watch/Order", Run: testWatchOrder},
		{Name: "Watch/FromRevision", Run: testWatchFromRevision},
		{Name: "Watch/Options", Run: testWatchOptions},
		{Name: "Watch/Compacted", Run: testWatchCompacted},
		{Name: "Watch/Many", Run: testWatchMany},
		{Name: "Watch/SlowLoop", Run: testWatchSlowLoop},
		{Name: "Watch/Ends", Run: testWatchEnds},
		{Name: "Watch/Reconnect", Run: testWatchReconnect},
		{Name: "Update/Counter", Run: testUpdateCounter},
		{Name: "Update/Phantoms", Run: testUpdatePhantoms},
		{Name: "Update/OwnWrites", Run: testUpdateOwnWrites},
		{Name: "Update/Hooks", Run: testUpdateHooks},
		{Name: "Update/FullStore", Run: testUpdateFullStore},
		{Name: "Update/Begin", Run: testBegin},
		{Name: "Update/LikeDirectCalls", Run: testTxLikeDirectCalls},
		{Name: "Update/WriteAfterCommit", Run: testWriteAfterCommit},
		{Name: "Typed/ListAtRevision", Run: testTypedListAtRevision},
		{Name: "Typed/CodecOwnsItsInput", Run: testCodecOwnsItsInput},
		{Name: "Typed/LongNumbers", Run: testUpdateKeepsLongNumbers},
		{Name: "Typed/Values", Run: testTyped},
		{Name: "Typed/Watch", Run: testTypedWatch},
		{Name: "Cluster/Status", Run: testCluster},
		{Name: "Maintenance/Hash", Run: testHash},
		{Name: "Maintenance/Snapshot", Run: testSnapshot},
		{Name: "Maintenance/Alarms", Run: testAlarms},
	},
}

// harness adds this suite's helpers to the environment of a case.
type harness struct{ *conformance.Env }

// keys reads the keys that a Get finds, separated by spaces.
func (h *harness) keys(key string, opts ...client.GetOption) string {
	h.T.Helper()
	res, err := h.Client.Get(h.Ctx, key, opts...)
	require.NoError(h.T, err)
	var out []string
	for _, kv := range res.KVs {
		out = append(out, kv.Key)
	}
	return strings.Join(out, " ")
}

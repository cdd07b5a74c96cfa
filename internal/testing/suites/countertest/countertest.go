// Package countertest holds what package counter promises on top of any server that
// speaks the etcd v3 API. It is test support: the tests of Latchkey's server run it
// against their members, and the interop tests against etcd.
//
// Like package counter, it is an extra. See [Core and extras].
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
package countertest

import (
	"testing"
	"time"

	"github.com/latchkey-go/latchkey/internal/testing/conformance"
)

// caseTimeout bounds one case, so that what would wait for ever fails.
const caseTimeout = 2 * time.Minute

// Run runs all cases against the cluster at endpoints. Each case uses keys of its own,
// named after it, and leaves other keys alone; history is compacted on the way.
//
// With only, it runs the cases of these names and no others.
func Run(t *testing.T, endpoints []string, only ...string) {
	suite.Run(t, endpoints, only...)
}

var suite = conformance.Suite[harness]{
	Name:    "countertest",
	Timeout: caseTimeout,
	Serial: []conformance.Case[harness]{
		{Name: "Int64/Operations", Run: testOperations},
		{Name: "KeepsItsLease", Run: testKeepsItsLease},
		{Name: "Sequence/OutlastsALease", Run: testSequenceOutlastsALease},
		{Name: "Int64/Overflow", Run: testOverflow},
		{Name: "Int64/NotNumber", Run: testNotNumber},
		{Name: "Int64/Concurrent", Run: testConcurrent},
		{Name: "Int64/Shared", Run: testShared},
		{Name: "Int64/StaleGuess", Run: testStaleGuess},
		{Name: "Int64/ExactSumP28", Run: testExactSum},
		{Name: "Int64/LateAddition", Run: testLateAddition},
		{Name: "Int64/Watch", Run: testWatch},
		{Name: "Int64/WatchCompacted", Run: testWatchCompacted},
		{Name: "Sequence/Unique", Run: testSequence},
		{Name: "Sequence/KeyDeleted", Run: testSequenceKeyDeleted},
		{Name: "Sequence/Errors", Run: testSequenceErrors},
	},
}

// harness adds this suite's helpers to the environment of a case.
type harness struct{ *conformance.Env }

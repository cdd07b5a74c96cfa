// Package electiontest holds what package election promises on top of any server
// that speaks the etcd v3 API. It is test support: the tests of Latchkey's server
// run it against their members, and the interop tests against etcd.
//
// Like package election, it is part of the core. See [Core and extras].
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
package electiontest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/election"
)

// caseTimeout bounds one case, so that what would wait for ever fails.
const caseTimeout = 2 * time.Minute

// Run runs all cases against the cluster at endpoints. Each case uses keys of
// its own, named after it, and leaves other keys alone; history is compacted on
// the way. A case that repeats a bug of another implementation has its name.
//
// With only, it runs the cases of these names and no others.
func Run(t *testing.T, endpoints []string, only ...string) {
	suite.Run(t, endpoints, only...)
}

var suite = conformance.Suite[harness]{
	Name:    "electiontest",
	Timeout: caseTimeout,
	Serial: []conformance.Case[harness]{
		{Name: "Line/Order", Run: testOrder},
		{Name: "Line/Goroutines", Run: testGoroutines},
		{Name: "Line/MiddleLeaves", Run: testMiddleLeaves},
		{Name: "Line/Costs", Run: testCosts},
		{Name: "Handle", Run: testHandle},
		{Name: "Handle/OutlivesCampaign", Run: testOutlivesCampaign},
		{Name: "Handle/GuardedTransactions", Run: testGuarded},
		{Name: "Handle/Proclaim", Run: testProclaim},
		{Name: "Handle/ResignTwice", Run: testResignTwice},
		{Name: "Handle/Values", Run: testValues},
		{Name: "Loss/KeyDeleted", Run: testKeyDeleted},
		{Name: "Loss/RecordDeleted", Run: testRecordDeleted},
		{Name: "Loss/SessionClosed", Run: testSessionClosed},
		{Name: "Phantom/charts-326", Run: testPhantom},
		{Name: "Phantom/CURATOR-644", Run: testLostWhileCampaigning},
		{Name: "Phantom/CURATOR-696", Run: testForeignKey},
		{Name: "Phantom/BothGoneUnseen", Run: testBothGoneUnseen},
		{Name: "Orphan/etcd-6681", Run: testResignWhileCampaigning},
		{Name: "Observe/trillian-1387", Run: testObserveVacancy},
		{Name: "Observe/etcd-18163", Run: testObserveBatch},
		{Name: "Observe/etcd-7815", Run: testObserveCompacted},
		{Name: "Observe/Terms", Run: testObserveTerms},
		{Name: "Observe/Undecodable", Run: testObserveUndecodable},
		{Name: "Observe/EtcdCandidate", Run: testEtcdCandidate},
		{Name: "Observe/Leader", Run: testLeader},
		{Name: "IsLeader/Campaign", Run: testIsLeaderAfterCampaign},
		{Name: "IsLeader/Run", Run: testIsLeaderUnderRun},
		{Name: "Run/Requeue", Run: testRunRequeue},
		{Name: "Run/client-go-728", Run: testRunWaits},
		{Name: "Run/Results", Run: testRunResults},
		{Name: "Run/Loss", Run: testRunLoss},
		{Name: "Run/Session", Run: testRunSession},
		{Name: "Run/Panic", Run: testRunPanic},
		{Name: "Run/GoexitAndResign", Run: testRunGoexitAndResign},
		{Name: "Run/StoreFull", Run: testRunStoreFull},
		{Name: "Run/LossSeenFirstByFunction", Run: testRunLossSeenFirst},
		{Name: "StepDown/Request", Run: testStepDown},
		{Name: "StepDown/Withdrawn", Run: testStepDownWithdrawn},
		{Name: "StepDown/NotHeard", Run: testStepDownNotHeard},
		{Name: "StepDown/LaterTerm", Run: testStepDownLaterTerm},
		{Name: "StepDown/Compacted", Run: testStepDownCompacted},
		{Name: "HandOver/Named", Run: testHandOver},
		{Name: "HandOver/Request", Run: testHandOverRequest},
		{Name: "HandOver/Gone", Run: testHandOverGone},
		{Name: "HandOver/StoreFull", Run: testHandOverStoreFull},
		{Name: "HandOver/Skipped", Run: testHandOverSkipped},
		{Name: "HandOver/SkippedRestarts", Run: testHandOverSkippedRestarts},
		{Name: "HandOver/BriefTerm", Run: testHandOverBriefTerm},
		{Name: "HandOver/SuccessorLeaves", Run: testHandOverSuccessorLeaves},
		{Name: "HandOver/Evicted", Run: testHandOverEvicted},
		{Name: "HandOver/PastEtcd", Run: testHandOverPastEtcd},
		{Name: "Priority/Converges", Run: testPriority},
		{Name: "Priority/Preempts", Run: testPreempt},
		{Name: "Priority/NamedIsNotPreempted", Run: testNamedIsNotPreempted},
		{Name: "Priority/Observed", Run: testPriorityObserved},
		{Name: "Priority/AfterRestart", Run: testPreemptAfterRestart},
		{Name: "Priority/AfterStepDown", Run: testPreemptAfterStepDown},
		{Name: "Priority/AmongMany", Run: testPriorityAmongMany},
		{Name: "Priority/PreemptsAmongMany", Run: testPreemptAmongMany},
		{Name: "Identity/OtherSpelling", Run: testRestartAfterOtherSpelling},
		{Name: "Identity/OtherOptions", Run: testRestartWithOtherOptions},
		{Name: "Line/CostOfJoining", Run: testCostOfJoining},
		{Name: "Health/Gate", Run: testHealth},
		{Name: "Identity/Long", Run: testLongIdentities},
		{Name: "Identity/Restart", Run: testRestart},
		{Name: "Identity/Twice", Run: testIdentityTwice},
		{Name: "Answers/CreateLate", Run: testCreateLate},
		{Name: "Answers/ResignLate", Run: testResignLate},
		{Name: "Answers/ProclaimRefused", Run: testProclaimRefused},
		{Name: "History/Compacted", Run: testCompacted},
		{Name: "Chaos", Run: testChaos},
		{Name: "Names/Invalid", Run: testInvalidNames},
		{Name: "Names/Data", Run: testDataIsNoCandidate},
		{Name: "Names/Nested", Run: testNested},
		{Name: "Names/Slash", Run: testSlash},
		{Name: "Names/Conflicts", Run: testConflicts},
	},
	Concurrent: []conformance.Case[harness]{
		{Name: "Loss/ProcessDies", Run: testProcessDies},
		{Name: "Health/Misbehaves", Run: testHealthMisbehaves},
		{Name: "Orphan/CURATOR-79", Run: testCancelInFlight},
		{Name: "Observe/Network", Run: testObserveNetwork},
	},
}

// Short forms of the types that cases use most.
type (
	elections  = election.Election[string]
	leadership = election.Leadership[string]
	leader     = election.Leader[string]
)

// harness adds this suite's helpers to the environment of a case.
type harness struct{ *conformance.Env }

// node is another process that stands for the election "job".
func (h *harness) node(opts ...election.Option) *elections {
	return election.New[string](h.NewClient(client.Config{}), "job", opts...)
}

func (h *harness) campaign(e *elections, value string) *leadership {
	h.T.Helper()
	l, err := e.Campaign(h.Ctx, value)
	require.NoError(h.T, err)
	require.True(h.T, l.Valid())
	return l
}

func (h *harness) resign(l *leadership) {
	h.T.Helper()
	require.NoError(h.T, l.Resign(h.Ctx))
	require.False(h.T, l.Valid())
}

// stand campaigns, and returns when it waits in the line as the n-th key.
func (h *harness) stand(ctx context.Context, e *elections, value string, n int) *conformance.Task[*leadership] {
	h.T.Helper()
	a := conformance.Start(h.Env, func() (*leadership, error) { return e.Campaign(ctx, value) })
	h.AwaitKeys("job/", n)
	return a
}

// nothingLeft waits until no key of the election is left, of whatever kind.
func (h *harness) nothingLeft() {
	h.T.Helper()
	h.AwaitKeys("job", 0)
}

func (h *harness) lostReason(err error) error {
	h.T.Helper()
	require.ErrorIs(h.T, err, election.ErrLost)
	var lost *election.LostError
	require.ErrorAs(h.T, err, &lost)
	return lost.Reason
}

// observed is a loop over Observe that hands its steps out one by one.
type observed struct {
	h     *harness
	steps chan leader
	end   chan error
}

func (h *harness) observe(ctx context.Context, e *elections) *observed {
	o := &observed{h: h, steps: make(chan leader), end: make(chan error, 1)}
	go func() {
		for step, err := range e.Observe(ctx) {
			if err != nil {
				o.end <- err
				return
			}
			select {
			case o.steps <- step:
			case <-h.Ctx.Done():
				return
			}
		}
	}()
	return o
}

func (o *observed) next() leader {
	o.h.T.Helper()
	select {
	case step := <-o.steps:
		return step
	case err := <-o.end:
		o.h.T.Fatalf("Observe ended: %v", err)
	case <-o.h.Ctx.Done():
		o.h.T.Fatal("nothing was observed")
	}
	return leader{}
}

// leads expects the next step to be the leadership, with the value.
func (o *observed) leads(l *leadership, value string) leader {
	o.h.T.Helper()
	step := o.next()
	require.False(o.h.T, step.Vacant)
	require.Equal(o.h.T, value, step.Value)
	require.Equal(o.h.T, l.Term(), step.Term)
	require.Equal(o.h.T, l.Key(), step.Key)
	return step
}

func (o *observed) vacant() {
	o.h.T.Helper()
	step := o.next()
	require.True(o.h.T, step.Vacant, "%v", step)
	require.Zero(o.h.T, step.Term)
}

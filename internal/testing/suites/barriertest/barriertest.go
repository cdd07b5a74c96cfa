// Package barriertest holds what package barrier promises on top of any server that
// speaks the etcd v3 API. It is test support: the tests of Latchkey's server run it
// against their members, and the interop tests against etcd.
//
// Like package barrier, it is part of the core. See [Core and extras].
//
// [Core and extras]: https://github.com/latchkey-go/latchkey/blob/main/docs/recipes/README.md#core-and-extras
package barriertest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/barrier"
)

// caseTimeout bounds one case, so that what would wait for ever fails. It is far more than the longest one takes,
// which is some seconds, as the machine may be busy with other things.
var caseTimeout = testrun.Size(2*time.Minute, 2*time.Minute, 30*time.Minute)

// Run runs all cases against the cluster at endpoints. Each case uses keys of its own,
// named after it, and leaves other keys alone; history is compacted on the way.
//
// With only, it runs the cases of these names and no others.
func Run(t *testing.T, endpoints []string, only ...string) {
	suite.Run(t, endpoints, only...)
}

var suite = conformance.Suite[harness]{
	Name:    "barriertest",
	Timeout: caseTimeout,
	Serial: []conformance.Case[harness]{
		{Name: "Gate/HoldOpenWait", Run: testGate},
		{Name: "Gate/Session", Run: testGateSession},
		{Name: "Gate/LateRequests", Run: testGateLate},
		{Name: "Gate/MissedEventOfEtcd16223", Run: testGateMissedEvent},
		{Name: "Gate/WatchThatEndsIsNoEvent", Run: testGateCompacted},
		{Name: "Latch/CountDown", Run: testLatch},
		{Name: "Latch/Reset", Run: testLatchReset},
		{Name: "Latch/ResetWhileCounting", Run: testLatchResetWhileCounting},
		{Name: "Latch/Concurrent", Run: testLatchConcurrent},
		{Name: "Double/Rounds", Run: testDoubleRounds},
		{Name: "Double/OfEtcd14603", Run: testDoubleTooMany},
		{Name: "Double/FastMemberOfErrTooManyClients", Run: testDoubleFastMember},
		{Name: "Double/EarlyOfGH1290", Run: testDoubleNeverEarly},
		{Name: "Double/StaleReady", Run: testDoubleAllDie},
		{Name: "Double/LeaveTimeoutOfCurator233And536", Run: testDoubleLeaveTimeout},
		{Name: "Double/Handle", Run: testDoubleHandle},
		{Name: "Double/Thousand", Run: testDoubleThousand},
		{Name: "Cyclic/Generations", Run: testCyclicGenerations},
		{Name: "Cyclic/AwaitGoesOn", Run: testCyclicAwaitGoesOn},
		{Name: "Cyclic/Busy", Run: testCyclicBusy},
		{Name: "Cyclic/Full", Run: testCyclicFull},
		{Name: "Cyclic/Reset", Run: testCyclicReset},
		{Name: "Cyclic/LastOneLost", Run: testCyclicLastOneLost},
		{Name: "Action/RunsOnce", Run: testActionOnce},
		{Name: "Action/ActorDies", Run: testActionActorDies},
		{Name: "Action/Fails", Run: testActionFails},
		{Name: "Phaser/Phases", Run: testPhaser},
		{Name: "Phaser/Observer", Run: testPhaserObserver},
		{Name: "Loss/Gathering", Run: testLossGathering},
		{Name: "Loss/Inside", Run: testLossInside},
		{Name: "Loss/BetweenRounds", Run: testLossBetweenRounds},
		{Name: "Loss/OwnKey", Run: testLossOwnKey},
		{Name: "Loss/BeforeEntering", Run: testLossBeforeEntering},
		{Name: "Cancel/Enter", Run: testCancelEnter},
		{Name: "Cancel/Anywhere", Run: testCancelAnywhere},
		{Name: "Answers/EnterLate", Run: testEnterLate},
		{Name: "Answers/EnterWithoutOwnSession", Run: testEnterWithoutOwnSession},
		{Name: "Answers/LeaveLost", Run: testLeaveAnswerLost},
		{Name: "History/Compacted", Run: testCompacted},
		{Name: "History/CompactedBeforeKnown", Run: testCompactedBeforeKnown},
		{Name: "History/CompactedWhileLooking", Run: testCompactedWhileLooking},
		{Name: "Terms/Conflict", Run: testConflict},
		{Name: "Terms/Invalid", Run: testInvalid},
		{Name: "Record/Deleted", Run: testRecordDeleted},
		{Name: "Gate/TakenOver", Run: testGateTakenOver},
		{Name: "Action/Misbehaves", Run: testActionMisbehaves},
		{Name: "Resume/AwaitGivenUpWhileStoreIsFull", Run: testAwaitGivenUp},
		{Name: "Resume/ObserverOutlivesSession", Run: testObserverOutlivesSession},
		{Name: "Resume/Deploy", Run: testDeploy},
		{Name: "Double/FullIsTold", Run: testFullIsTold},
		{Name: "Double/ManyWaiters", Run: testManyWaiters},
		{Name: "Outcome/BrokenPhase", Run: testBrokenPhase},
		{Name: "Outcome/DeletedPhaser", Run: testDeletedPhaser},
		{Name: "Outcome/LeaveMissesReset", Run: testLeaveMissesReset},
		{Name: "Loss/ArrivalOfDeletedMember", Run: testArrivalOfDeletedMember},
		{Name: "Loss/LastOfBreakingPhaser", Run: testLastOfBreakingPhaser},
		{Name: "Action/AllReplaced", Run: testActionAllReplaced},
		{Name: "Latch/MadeAgain", Run: testLatchMadeAgain},
		{Name: "Fail/Double", Run: testFailDouble},
		{Name: "Fail/Rounds", Run: testFailRounds},
		{Name: "Fail/AfterTheEnd", Run: testFailAfterTheEnd},
		{Name: "Withdraw/LateResponse", Run: testWithdrawLateResponse},
		{Name: "Withdraw/TooLate", Run: testWithdrawTooLate},
		{Name: "Withdraw/Rounds", Run: testWithdrawRounds},
		{Name: "Loss/AfterFinishing", Run: testLossAfterFinishing},
		{Name: "Withdraw/BeforeReturning", Run: testWithdrawBeforeReturning},
		{Name: "Gate/OneHolder", Run: testGateOneHolder},
		{Name: "Gate/FormerHolder", Run: testGateFormerHolder},
		{Name: "Gate/Abandoned", Run: testGateAbandoned},
		{Name: "Gate/UnnamedHolder", Run: testGateUnnamedHolder},
	},
	Concurrent: []conformance.Case[harness]{
		{Name: "Loss/EveryStep", Run: testLossEveryStep},
		{Name: "Cyclic/KillsP26", Run: testCyclicKills},
		{Name: "Cyclic/LeaveEndsAwait", Run: testCyclicLeaveEndsAwait},
		{Name: "Network/Cut", Run: testNetworkCut},
		{Name: "RollCall/RestartedParty", Run: testRestartedParty},
		{Name: "RollCall/CallerDies", Run: testCallerDies},
		{Name: "RollCall/GivingUpInAnOutage", Run: testGivingUpInAnOutage},
		{Name: "RollCall/ResponseOutlivesItsParty", Run: testResponseOutlivesItsParty},
		{Name: "RollCall/LateResponse", Run: testLateResponse},
		{Name: "RollCall/PartyWithoutResponses", Run: testPartyWithoutResponses},
	},
}

// policies are all there are.
var policies = []barrier.LossPolicy{barrier.Break, barrier.Wait, barrier.Shrink}

// harness adds this suite's helpers to the environment of a case.
type harness struct{ *conformance.Env }

// process is a client with a session that can die.
type process struct {
	h *harness
	c *client.Client
	s *client.Session
}

func (h *harness) process() *process { return h.processOn(client.Config{}) }

func (h *harness) processOn(cfg client.Config) *process {
	h.T.Helper()
	c := h.NewClient(cfg)
	s, err := c.Session(h.Ctx)
	require.NoError(h.T, err)
	return &process{h, c, s}
}

// die makes the process one that has died a TTL ago: its lease is revoked by somebody
// else, and it never says anything again.
func (p *process) die() {
	p.h.T.Helper()
	require.NoError(p.h.T, p.h.Client.Revoke(p.h.Ctx, p.s.ID()))
}

// died checks that a handle of a process that has died has ended. With the policy Break
// it may learn first that the others have noticed.
func (h *harness) died(ctx context.Context) {
	h.T.Helper()
	if err := h.AwaitDone(ctx); !errors.Is(err, barrier.ErrBroken) {
		require.ErrorIs(h.T, err, barrier.ErrLost)
	}
}

func (h *harness) enter(p *process, name string, n int, opts ...barrier.Option) *conformance.Task[*barrier.Inside] {
	d := barrier.NewDouble(p.c, name, n, append([]barrier.Option{barrier.WithSession(p.s)}, opts...)...)
	return conformance.Start(h.Env, func() (*barrier.Inside, error) { return d.Enter(h.Ctx) })
}

func (h *harness) joinCyclic(p *process, name string, n int, opts ...barrier.Option) *barrier.Party {
	h.T.Helper()
	b := barrier.NewCyclic(p.c, name, n, append([]barrier.Option{barrier.WithSession(p.s)}, opts...)...)
	party, err := b.Join(h.Ctx)
	require.NoError(h.T, err)
	return party
}

func (h *harness) awaitTrip(p *barrier.Party) *conformance.Task[barrier.Arrival] {
	return conformance.Start(h.Env, func() (barrier.Arrival, error) { return p.Await(h.Ctx) })
}

func (h *harness) leave(in *barrier.Inside) *conformance.Task[struct{}] { return h.Go(h.Ctx, in.Leave) }

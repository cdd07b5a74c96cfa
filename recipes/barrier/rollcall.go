package barrier

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// How a double barrier starts
//
// A member key shows only that its process was alive within a TTL. So a double barrier that is full calls the roll first,
// and starts when every member has responded.
//
//	full ──► called ──► all have responded ──► the caller writes the trip
//	           ▲  └── the window ends ──► lapsed
//	           └── all have responded late, a new member fills the barrier, or the caller is gone
//
//  1. The member that fills the barrier becomes the caller: it writes a rollCall into the record, and deletes the arrival keys.
//  2. Each member that had joined by then responds by creating its arrival key.
//  3. The last one to respond says so in the record, unless the caller is in its own process.
//  4. The caller writes the trip, if the window has not ended by its own clock. Otherwise it calls again, with twice the window.
//  5. Any member marks a roll call as lapsed when the window has ended. Late members still respond to it, which leads to step 4.
//
// Invariants:
//
//  1. Every member of a trip has responded after the last of them had joined. A process that has restarted was dead by then, so
//     its earlier key is not in the trip.
//  2. A member that has responded is bound until it sees the roll call lapse or be replaced. If the context of its Enter ends
//     while it is bound, the call waits until either its withdrawal or the trip is stored, and succeeds in the second case. Both
//     compare the record. A member that is not bound needs another response to count, and gives none after that context has ended.
//  3. A bound member that cannot reach the cluster waits for longer than the window, unless its session ends. So no trip with
//     it is sent after it has given up. One that was sent before makes it a member that is lost inside.
//  4. A dead member cannot be told from one that has given up, so from the first roll call until the trip a loss breaks
//     nothing. The trip records how many there were.
//
// A member whose key does not promise a response gives none, and its process writes the trip as soon as the barrier is full. So a
// list with such a member gets no roll call. Nor does a list with only the caller.

// The first window of a roll call is windowMin, and windowPerMember for each response.
const (
	windowMin       = time.Second
	windowPerMember = time.Millisecond
)

// rollCall is the latest roll call of a gathering phase.
type rollCall struct {
	// At is the revision at which the barrier was seen to be full. It identifies the roll call.
	At        client.Revision `json:"at"`
	By        string          `json:"by"` // the caller's id
	Window    time.Duration   `json:"window"`
	Responded bool            `json:"responded,omitempty"` // all members have responded, and the caller has the next step
	Lapsed    bool            `json:"lapsed,omitempty"`    // it will not lead to a trip
}

// ownCall is the latest roll call that a member has tried to write.
type ownCall struct {
	at   client.Revision // rollCall.At
	sent time.Time       // before the first attempt, and so before any response
}

// startStep is what a process does about a double barrier that is full.
type startStep uint8

const (
	awaitResponses  startStep = iota // nothing
	callRoll                         // there is no roll call for these members, or its caller is gone
	callAgain                        // all have responded, too late
	reportResponses                  // all have responded, and another process has the caller
	startInTime                      // all have responded within the window
)

// startPlan is a startStep, with the member of this process that takes it.
type startPlan struct {
	step     startStep
	member   *member
	deadline time.Time // of startInTime
}

// planStart returns this process's step for a full double barrier.
func (t *tracker) planStart(v *view) startPlan {
	t.mu.Lock()
	defer t.mu.Unlock()
	newest := t.newestEnteringLocked(v)
	call := v.rec.RollCall
	switch {
	case newest == nil:
		return startPlan{step: awaitResponses}
	case call == nil, v.actorGone, newest.state.created > call.At:
		return startPlan{step: callRoll, member: newest}
	case v.responded < v.present:
		return startPlan{step: awaitResponses}
	}
	caller := t.members[call.By]
	if caller == nil || !caller.entering {
		if call.Responded {
			return startPlan{step: awaitResponses}
		}
		return startPlan{step: reportResponses}
	}
	deadline := caller.called.sent.Add(call.Window)
	if call.Lapsed || caller.called.at != call.At || !time.Now().Before(deadline) {
		return startPlan{step: callAgain, member: caller}
	}
	return startPlan{step: startInTime, member: caller, deadline: deadline}
}

// newestEnteringLocked returns the member of this process that has joined last among those that wait for the start in v, or nil.
func (t *tracker) newestEnteringLocked(v *view) (newest *member) {
	for _, m := range t.members {
		waits := m.entering && m.state.wait.open() && m.state.wait.phase == v.rec.Phase && m.state.created <= v.at
		if waits && (newest == nil || m.state.created > newest.state.created) {
			newest = m
		}
	}
	return newest
}

// tryStart is tryStep for a double barrier that is full.
func (sw *sharedWatch) tryStart(ctx context.Context, v *view) (done bool, err error) {
	plan := sw.tracker.planStart(v)
	if plan.step != awaitResponses && plan.step != reportResponses {
		fresh, err := sw.store.read(ctx, withRoster)
		if err != nil || fresh.rev != v.rev || !fresh.isComplete() {
			return false, err
		}
		v = &fresh
		plan = sw.tracker.planStart(v)
	}
	switch plan.step {
	case callRoll:
		return sw.callRoll(ctx, v, plan.member, windowMin+time.Duration(len(v.roster))*windowPerMember)
	case callAgain:
		return sw.callRoll(ctx, v, plan.member, 2*v.rec.RollCall.Window)
	case reportResponses:
		call := *v.rec.RollCall
		call.Responded = true
		return sw.store.writeRollCall(ctx, v, call)
	case startInTime:
		return sw.startBefore(ctx, v, plan.deadline)
	case awaitResponses:
	}
	return true, nil
}

// callRoll makes m the caller of a new roll call, or writes the trip if the view's roster needs none.
func (sw *sharedWatch) callRoll(ctx context.Context, v *view, m *member, window time.Duration) (done bool, err error) {
	isAlone := len(v.roster) == 1 && v.roster[0].Key == m.key
	if isAlone || slices.ContainsFunc(v.roster, givesNoResponse) {
		return sw.store.advance(ctx, v)
	}
	m.noteCall(v.at)
	call := rollCall{At: v.at, By: m.id, Window: window}
	return sw.store.writeRollCall(ctx, v, call, client.OpDelete(sw.store.keys.arrivals, client.Prefix()))
}

// givesNoResponse reports whether a member key lacks the promise to respond to roll calls.
func givesNoResponse(kv client.KV) bool {
	var value memberValue
	return json.Unmarshal(kv.Value, &value) != nil || !value.Responds
}

// noteCall remembers when the member first tried to write the roll call of a revision.
func (m *member) noteCall(at client.Revision) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if at > m.called.at {
		m.called = ownCall{at: at, sent: time.Now()}
	}
}

// startBefore writes the trip. The request is not sent after the deadline, even if it has to wait for a connection.
func (sw *sharedWatch) startBefore(ctx context.Context, v *view, deadline time.Time) (done bool, err error) {
	if v.vanished() > 0 {
		found, err := sw.store.deleteOrphan(ctx)
		if found || err != nil {
			return false, err
		}
	}
	window, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	done, err = sw.store.advance(window, v)
	if err != nil && window.Err() != nil && ctx.Err() == nil {
		return false, nil
	}
	return done, err
}

// writeRollCall replaces the roll call in the record.
func (s *store) writeRollCall(ctx context.Context, v *view, call rollCall, ops ...client.Op) (done bool, err error) {
	next := *v.rec
	next.RollCall = &call
	return s.decide(ctx, v, &next, nil, ops...)
}

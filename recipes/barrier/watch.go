package barrier

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/holder"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// sharedWatch follows a barrier for the members of one session, and takes the steps that are due. It watches the
// record, which has every decision, and the deletion of member keys, after which a step may be due. It does not watch
// arrivals: the transaction of each arrival reads the counts, and the last member completes the phase. So a phase costs
// each process one event, and a roll call up to two more.
//
//	registry ── opens ──► sharedWatch ── events ──► tracker ──► members
//	                           │ steps                 ▲
//	                           ▼                       │
//	joinGate ── reads ─────► store ───── responses ────┘
//
// Its life has four stages:
//
//  1. follow reads the barrier and takes the steps that are due. Then the watch is ready.
//  2. follow passes each record to the tracker, and followMembers each deletion. After a compaction they read instead.
//  3. The goroutine that sees a deletion, joins, arrives or has run an action takes the steps, so several can at the
//     same time. A new record alone causes none. An arrival that cannot take its step leaves it to settleOnRequest.
//  4. fail removes the watch from the registry, ends ctx, and ends the members, in that order. It is called when the
//     session ends, after a permanent error, and when the watch has lingered. A watch never starts again.
//
// The lock order is a turn of the joinGate, then joinGate.admitting, then one of registry.mu, tracker.mu and
// rosterCache.mu. None of these three mutexes is held with another, or during a request or an action. The store reports
// to the tracker, so it must not be called under tracker.mu. The watch itself has no lock.
type sharedWatch struct {
	id      watchID
	client  *client.Client
	session *client.Session
	name    string // without the client's namespace

	store        *store
	tracker      *tracker
	gate         *joinGate
	rosters      rosterCache
	registration registration // only the registry uses it

	ctx context.Context // ends with the session, or when the watch is closed
	end context.CancelCauseFunc

	readyOnce sync.Once
	ready     chan struct{} // closed when the record has been read once, or cannot be read

	unsettled wakeup.Signal // a step may be due, and no caller is taking it
}

func newWatch(c *client.Client, id watchID, name string) *sharedWatch {
	sw := &sharedWatch{
		id:        id,
		client:    c,
		session:   id.session,
		name:      name,
		tracker:   newTracker(name),
		ready:     make(chan struct{}),
		unsettled: wakeup.New(),
	}
	sw.ctx, sw.end = context.WithCancelCause(context.Background())
	sw.store = newStore(c, name, id.terms, sw.tracker)
	sw.gate = newJoinGate(sw.ctx, sw.store, sw.tracker.current)
	return sw
}

// start starts follow. Until stop is called, the end of the session makes the watch fail, and makes the client's next joins
// wait for the session's member keys. The caller holds registry.mu.
func (sw *sharedWatch) start() (stop func() bool) {
	stopDelay := earlierMembers(sw.client, sw.name).AfterSession(sw.session, sw.awaitNoMemberKeys)
	stopFailing := context.AfterFunc(sw.session.Context(), func() {
		sw.fail(sw.lost(sw.session.Err()))
	})
	if err := sw.spawn(sw.follow); err != nil {
		sw.end(err)
		sw.markReady()
	}
	return func() bool {
		stopDelay()
		return stopFailing()
	}
}

// spawn runs f on a goroutine that the session's client waits for when it is closed. f must return when the session
// ends. If that client is closed already, spawn returns the loss of the members and does not call f.
func (sw *sharedWatch) spawn(f func()) error {
	if err := sw.session.Client().Go(func(context.Context) { f() }); err != nil {
		return sw.lost(cmp.Or(sw.session.Err(), err))
	}
	return nil
}

// fail closes the watch, and ends its members with the reason.
func (sw *sharedWatch) fail(reason error) {
	watches.forget(sw)
	sw.end(reason)
	sw.tracker.fail(reason)
}

// follow watches the record until the shared watch is closed.
func (sw *sharedWatch) follow() {
	var workers sync.WaitGroup
	workers.Go(sw.settleOnRequest)
	sw.followRecord(&workers)
	workers.Wait() // not deferred: after a panic, the wait would never end
}

// followRecord is the loop of follow. It adds the watch of the members to workers.
func (sw *sharedWatch) followRecord(workers *sync.WaitGroup) {
	var v view
	conf := follow.Config{Key: sw.store.keys.record, Read: func(ctx context.Context) (_ *client.GetResult, err error) {
		v, err = sw.store.read(ctx, countsOnly)
		return &client.GetResult{Revision: v.at}, err
	}}
	begin := sync.OnceFunc(func() {
		// Take the steps that are due first, so that a new member is not told of losses from before its time.
		sw.settle(&v)
		sw.markReady()
		at := v.at
		workers.Go(func() { sw.followMembers(at) })
	})
	for u, err := range follow.Held(sw.ctx, sw.client, conf, nil) {
		if err == nil {
			err = sw.observeAll(u.Events)
		}
		if err != nil {
			sw.refuse(err)
			return
		}
		if u.Reset {
			sw.tracker.observe(v.rec, v.rev, v.at)
			begin()
		}
	}
}

// refuse closes the watch after a permanent error.
func (sw *sharedWatch) refuse(err error) {
	if ended := sw.session.Err(); ended != nil {
		sw.fail(sw.lost(ended))
	} else if sw.ctx.Err() == nil {
		sw.fail(fmt.Errorf("barrier %q: %w", sw.name, err))
	}
	sw.markReady()
}

// markReady releases the callers that wait for ready. It may be called again.
func (sw *sharedWatch) markReady() {
	sw.readyOnce.Do(func() { close(sw.ready) })
}

// observeAll tells the members of each change of the record, in order.
func (sw *sharedWatch) observeAll(events []client.Event) (err error) {
	for _, ev := range events {
		rec := (*record)(nil)
		if ev.Type == client.EventPut {
			rec, err = recordOf(sw.name, ev.KV)
			if err != nil {
				return err
			}
		}
		sw.tracker.observe(rec, ev.KV.ModRevision, ev.KV.ModRevision)
	}
	return nil
}

// followMembers watches the deletions of member keys after a revision, and takes the steps that they call for.
func (sw *sharedWatch) followMembers(rev client.Revision) {
	checked := false
	conf := follow.Config{
		Key: sw.store.keys.members, Range: client.Prefix(), Watch: []client.WatchOption{client.WithoutPuts()},
		Read: func(context.Context) (*client.GetResult, error) {
			at, err := sw.checkMembers()
			checked = true
			return &client.GetResult{Revision: at}, err
		},
	}
	for u, err := range follow.Held(sw.ctx, sw.client, conf, &client.GetResult{Revision: rev}) {
		switch {
		case err != nil:
			sw.refuse(err)
		case u.Reset && checked:
			sw.settle(nil)
		case len(u.Events) > 0:
			due := sw.membersDeleted(u.Events)
			if due {
				sw.settle(nil)
			}
		}
	}
}

// membersDeleted tells the members whose keys were deleted, and reports whether a step may be due.
func (sw *sharedWatch) membersDeleted(events []client.Event) bool {
	lost, due := sw.tracker.noteDeletions(events, sw.store.keys.members)
	if len(lost) > 0 {
		reason := sw.deletionReason(events)
		sw.tell(lost, keyDeleted{reason})
	}
	return due
}

// deletionReason returns why member keys were deleted unexpectedly: by a reset, if the record's last change deleted
// them, and otherwise by hand or with their lease.
func (sw *sharedWatch) deletionReason(events []client.Event) error {
	v, err := sw.store.read(sw.ctx, countsOnly)
	if err == nil && v.rec != nil && v.rec.Phase > 0 {
		for _, ev := range events {
			if ev.KV.ModRevision == v.rev {
				return &BrokenError{Name: sw.name, Generation: generationOf(v.rec.Recipe, v.rec.Phase-1), Reason: reasonReset}
			}
		}
	}
	sw.session.Doubt() // so that the next call gets a new session if the lease is gone
	return sw.deleted()
}

// tell gives members an event about their keys, and detaches those whose keys are gone.
func (sw *sharedWatch) tell(members []*member, e event) {
	gone := sw.tracker.tell(members, e)
	for _, m := range gone {
		m.detach()
	}
}

// checkMembers reads which member keys of this session exist, and returns the revision of that read. It replaces events
// that were compacted, so it must find the deletion of every key that was created up to that revision. It therefore
// lists the members after the response has arrived: one that joined during the request may be in the events that were
// missed.
func (sw *sharedWatch) checkMembers() (client.Revision, error) {
	exists, at, err := sw.store.memberKeys(sw.ctx, sw.session.ID())
	if err != nil {
		return 0, err
	}
	missing := sw.tracker.withoutKey(exists)
	sw.tell(missing, keyMissing{at: at, reason: sw.deleted()})
	return at, nil
}

// settle takes the steps that a view calls for, until none is due. With a nil view it reads one first. Any process may
// take a step: each is a compare-and-swap of the record, so only one of them takes effect.
func (sw *sharedWatch) settle(v *view) {
	if err := sw.takeSteps(sw.ctx, v, sw.store.logNoSpaceGuarded); err != nil {
		sw.refuse(err)
	}
}

// settleWithin is settle for a caller with a context. After an error a step may still be due.
func (sw *sharedWatch) settleWithin(ctx context.Context, v *view) error {
	ctx, cancel := ctxjoin.WithCancel(ctx, sw.ctx)
	defer cancel()
	return sw.takeSteps(ctx, v, sw.store.logNoSpace)
}

// settleLater settles in the background.
func (sw *sharedWatch) settleLater() { sw.unsettled.Notify() }

// settleOnRequest serves settleLater until the watch ends.
func (sw *sharedWatch) settleOnRequest() {
	for {
		select {
		case <-sw.unsettled:
			sw.settle(nil)
		case <-sw.ctx.Done():
			return
		}
	}
}

func (sw *sharedWatch) takeSteps(ctx context.Context, v *view, trouble func(error)) error {
	return retry.Loop(ctx, trouble, func() error {
		for {
			done, err := sw.tryStep(ctx, v)
			v = nil
			if done || err != nil {
				return err
			}
		}
	})
}

// tryStep takes the step that a view asks for. done is false when the barrier has
// changed meanwhile, it is not known whether the step was taken, or another one follows.
func (sw *sharedWatch) tryStep(ctx context.Context, v *view) (done bool, err error) {
	if v == nil {
		fresh, err := sw.store.read(ctx, countsOnly)
		if err != nil {
			return false, err
		}
		v = &fresh
	}
	if v.rev == 0 || v.rec.terms != sw.id.terms {
		return true, nil // there is no record, or it has other terms
	}
	if v.rec.Acting != nil {
		sw.perform(v)
	}
	if v.rec.gathers() && v.isComplete() {
		return sw.tryStart(ctx, v)
	}
	if d := v.detailNeeded(); d != countsOnly {
		fresh, err := sw.store.read(ctx, d)
		if err != nil || fresh.rev != v.rev {
			return false, err
		}
		v = &fresh
	}
	if v.isComplete() && v.vanished() > 0 {
		found, err := sw.store.deleteOrphan(ctx)
		if found || err != nil {
			return false, err
		}
	}
	switch v.step() {
	case advance:
		return sw.store.advance(ctx, v)
	case claim:
		return sw.claim(ctx, v)
	case breakPhase:
		done, err = sw.store.breakPhase(ctx, v)
		return done && v.present > 0, err // without members, no departure follows that would restart it
	case restart:
		return sw.store.restart(ctx, v)
	case resetCounters:
		return sw.store.resetCounters(ctx, v)
	case stay:
	}
	return true, nil
}

// claim assigns the action to a member of this process, if one is in the trip. Otherwise another process does.
func (sw *sharedWatch) claim(ctx context.Context, v *view) (done bool, err error) {
	t := sw.store.actionTrip(v)
	m := sw.tracker.candidate(t.Members)
	if m == nil {
		return true, nil
	}
	done, err = sw.store.claim(ctx, v, &acting{By: m.id, trip: t}, m.keyExists())
	if done {
		now, _ := sw.tracker.current()
		sw.perform(&now)
	}
	return done, err
}

// perform runs the action if the record says that a member of this process must, and it
// has not started yet. It also finds a claim whose response was lost.
func (sw *sharedWatch) perform(v *view) {
	sw.tracker.startAction(v, func(ctx context.Context, m *member, returned chan<- struct{}) error {
		return sw.spawn(func() { sw.runAction(ctx, m, v, returned) })
	})
}

// runAction runs the action, and completes or breaks the phase, unless the record has changed meanwhile. It closes
// returned when the action has returned.
func (sw *sharedWatch) runAction(ctx context.Context, m *member, v *view, returned chan<- struct{}) {
	t := v.rec.Acting.trip
	trip := &Trip{Arrival: newArrival(m, v.rec, v.rev, &t), store: sw.store, rev: v.rev}
	// Client.Close keeps the lease while the action runs, but does not wait forever for one that hangs.
	err := callback.Within(sw.ctx, func(context.Context) error {
		return sw.callAction(ctx, m.act, trip, returned)
	})
	if err != nil && (m.ctx.Err() != nil || sw.session.Err() != nil) {
		return // it was interrupted, and has not failed: another member runs it once this one is gone
	}
	next := v.next(&t)
	if err != nil {
		failed := *v.rec
		failed.Acting = nil
		failed.Broken = &broken{Reason: layout.TruncateText(err.Error(), reasonBytesMax), Action: true}
		next = &failed
	}
	// All members wait for this, so even a refusal is retried. The only error is the end of the watch or its client.
	_ = retry.Always(sw.ctx, nil, func() error {
		_, err := sw.store.endAction(sw.ctx, v, next, m.keyExists())
		return err
	})
	sw.settle(nil)
}

// callAction calls an action, and logs the error of one that was interrupted.
func (sw *sharedWatch) callAction(ctx context.Context, act Action, trip *Trip, returned chan<- struct{}) (err error) {
	held := holder.Hold{Session: sw.session, Kind: "barrier", Name: sw.name, Release: func() { close(returned) }}
	ended := holder.Call(ctx, held, func() {
		err = callback.Logged(reporter.For(sw.client, sw.name).Log, "WithAction", func() error { return act(ctx, trip) })
	})
	if ended != nil {
		return ended
	}
	if ctx.Err() != nil && holder.Noteworthy(ctx, err) {
		reporter.For(sw.client, sw.name).Guarded().Event("barrier's action has failed after its context ended", err)
	}
	return err
}

// deleted is the loss of a member whose key is gone.
func (sw *sharedWatch) deleted() error { return sw.lost(ErrDeleted) }

// lost returns the error of a member that is lost now.
func (sw *sharedWatch) lost(reason error) error {
	return &LostError{Name: sw.name, Reason: reason, At: time.Now()}
}

// wasReset is the error for a phase that has ended without a trip.
func (sw *sharedWatch) wasReset(phase uint64) error {
	return &BrokenError{Name: sw.name, Generation: generationOf(sw.id.terms.Recipe, phase), Reason: reasonReset}
}

// errForgotten means that the record no longer says how a phase has ended.
var errForgotten = fmt.Errorf("%w: the phase ended too long ago to tell whether it was completed", client.ErrUncertain)

// verdict returns nil if a phase before that of rec was completed, and otherwise the error to report for it.
func (sw *sharedWatch) verdict(rec *record, phase uint64) error {
	switch rec.outcome(phase) {
	case abandoned:
		return sw.wasReset(phase)
	case forgotten:
		return errForgotten
	case completed:
	}
	return nil
}

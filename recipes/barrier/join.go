package barrier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// joiner is the background work of one base.join.
type joiner struct {
	base   *base
	watch  *sharedWatch
	member *member // of the latest attempt; nil if that has been undone
	// obstacle is why it has not joined yet, for a caller that gives up: ErrFull, or a transient error.
	obstacle atomic.Pointer[error]
	// seat is the attendance of member once that has a slot, for a caller that gives up.
	seat   atomic.Pointer[attendance]
	undone chan struct{} // closed when a join that did not succeed has been undone
}

// errNoSlot means that an attempt found all slots taken.
var errNoSlot = errors.New("no free slot")

// run takes a turn, and tries until it has joined.
func (j *joiner) run(ctx context.Context) error {
	sw := j.watch
	if err := j.awaitTurn(ctx); err != nil {
		return err
	}
	defer sw.gate.endTurn()
	var lost error
	trouble := func(err error) {
		j.obstacle.Store(&err)
		sw.store.logNoSpace(err)
	}
	err := retry.Loop(ctx, trouble, func() error {
		err := retry.While(ctx, func(err error) bool { return errors.Is(err, errMoved) }, func() error {
			err := j.try(ctx, false)
			for errors.Is(err, errNoSlot) {
				err = j.try(ctx, true)
			}
			return err
		})
		if errors.Is(err, ErrLost) {
			lost = err
			return nil // however transient its reason
		}
		return err
	})
	return cmp.Or(err, lost)
}

// awaitTurn takes one of the process's turns to join. If it has to wait for one, the barrier is full.
func (j *joiner) awaitTurn(ctx context.Context) error {
	return j.watch.gate.takeTurn(ctx, func() { j.obstacle.Store(&ErrFull) })
}

// undo removes the member of the latest attempt.
func (j *joiner) undo() {
	if j.member != nil {
		j.member.undoJoin()
		j.member = nil
	}
}

// try undoes the previous attempt and makes another. full says that the previous one returned errNoSlot.
func (j *joiner) try(ctx context.Context, full bool) error {
	sw := j.watch
	if full || sw.gate.seemsFull() {
		j.obstacle.Store(&ErrFull)
	}
	j.undo()
	j.seat.Store(nil)
	j.member = sw.tracker.resume(ctx, func(m *member) bool { return m.name == j.base.opts.name })
	if j.member != nil {
		j.obstacle.Store(nil)
		j.seat.Store(&attendance{member: j.member})
		return j.awaitStart(ctx)
	}
	v, err := sw.gate.admit(ctx, full)
	if err != nil {
		return err
	}
	if ctx.Err() != nil {
		return retry.GaveUp(ctx, sw.client)
	}
	j.obstacle.Store(nil)
	j.member = newMember(ctx, sw, j.base, v.rec.Phase)
	after, err := j.member.create(v)
	if err != nil {
		return j.explain(ctx, err)
	}
	if parties := sw.id.terms.Parties; parties > 0 && after.present > parties {
		j.obstacle.Store(&ErrFull)
		withdrawn := j.member.withdraw()
		if withdrawn {
			j.member.apply(exitRequested{kind: left, reason: ErrLeft})
			j.member = nil
			return errNoSlot
		}
		j.obstacle.Store(nil) // another member withdrew first, and the generation has started with this one
	}
	return j.takePart(ctx, &after)
}

// explain returns the error to report for a key that was not created.
func (j *joiner) explain(ctx context.Context, err error) error {
	sw := j.watch
	switch {
	case errors.Is(err, errMoved):
		v, err := sw.store.read(ctx, countsOnly)
		if err == nil && v.present == 0 {
			_, err = sw.tryStep(ctx, &v) // ends the previous run
		}
		return cmp.Or(err, errMoved)
	case j.member.ctx.Err() != nil:
		return context.Cause(j.member.ctx)
	case sw.session.Err() != nil: // this has ended the request, and the member may not have been told yet
		return sw.lost(sw.session.Err())
	case errors.Is(err, client.ErrLeaseNotFound):
		sw.session.Doubt() // so that the next call gets a new session
		return sw.lost(client.ErrSessionRevoked)
	}
	return err
}

// takePart takes the step that the new member makes due, and at a double barrier waits for the other parties. It takes
// no step for a caller that has given up, which would start the generation with a member that is about to be removed.
func (j *joiner) takePart(ctx context.Context, v *view) error {
	sw := j.watch
	m := j.member
	j.seat.Store(&attendance{member: m})
	if ctx.Err() == nil {
		m.setEntering(sw.id.terms.Recipe == double)
		if err := sw.settleWithin(ctx, v); err != nil && ctx.Err() == nil {
			sw.refuse(err)
		}
	}
	if ctx.Err() != nil {
		return retry.GaveUp(ctx, sw.client)
	}
	if sw.id.terms.Recipe != double {
		return m.apply(waitDropped{}).ended
	}
	return j.awaitStart(ctx)
}

// awaitStart waits until a double barrier's generation has started. It returns errNoSlot if it has without the member.
func (j *joiner) awaitStart(ctx context.Context) error {
	sw := j.watch
	m := j.member
	if err := j.seat.Load().run(ctx); err != nil {
		return err
	}
	w, err := m.await(ctx)
	switch {
	case err != nil:
		return err
	case w.trip() == nil:
		return sw.wasReset(w.phase)
	case m.index(w.trip()) < 0:
		return errNoSlot
	}
	return nil
}

// stall returns why the join cannot succeed until a member calls Leave, or nil if that is not the case or is routine.
func (j *joiner) stall() error {
	if err := j.ownMember(); err != nil {
		return err
	}
	if v, _ := j.watch.tracker.current(); v.rec != nil && v.rec.Broken != nil {
		return fmt.Errorf("generation %d is broken, and not all its members have left", v.rec.generation())
	}
	return nil
}

// explainGivingUp adds to the error of a caller that has given up what the join was waiting for.
func (j *joiner) explainGivingUp(err error) error {
	if obstacle := j.obstacle.Load(); obstacle != nil && !errors.Is(err, *obstacle) {
		err = fmt.Errorf("%w: %w", *obstacle, err)
	}
	if stall := j.stall(); stall != nil {
		return fmt.Errorf("%w: %w", stall, err)
	}
	if v, _ := j.watch.tracker.current(); v.rec != nil && v.rec.RollCall != nil && v.rec.RollCall.Lapsed {
		return fmt.Errorf("%w: %w", errNoResponse, err)
	}
	return err
}

// ownMember returns an error that names a handle of this session for which the join waits, or nil. The error does not
// match ErrBroken, after which programs join again at once.
func (j *joiner) ownMember() error {
	isFull := func() bool { return j.obstacle.Load() == &ErrFull }
	m := j.watch.tracker.blockingMember(j.base.opts.name, isFull)
	if m == nil {
		return nil
	}
	return fmt.Errorf("member %q of this process has not left; a member must leave before it joins again", m.name)
}

// logStalls logs at once if the join waits for a broken member of this session, and any stall after the stop time.
func (j *joiner) logStalls() (stop func() bool) {
	log := func(stall error) {
		if stall != nil {
			reporter.For(j.base.client, j.base.name).Log.Warn("barrier admits no member until earlier ones have left", "reason", stall.Error())
		}
	}
	log(j.ownMember())
	return time.AfterFunc(j.watch.session.StopTime(), func() { log(j.stall()) }).Stop
}

// endJoin reports the result of a join to the hooks. If a hook panics, the caller gets no handle, so the member fails.
func endJoin(ctx context.Context, span report.Waiting, m *member, err error) error {
	if err != nil {
		return span.End(err)
	}
	callback.UndoOnPanic(func() { _ = span.End(nil) }, func() { _ = m.fail(ctx, callback.ErrPanicked) })
	return nil
}

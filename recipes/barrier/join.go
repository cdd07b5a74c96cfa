package barrier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Arrival describes a completed generation. It is the same for all members, except for Index.
type Arrival struct {
	Generation uint64
	// Index is the member's position in the order of arrival, from 0. Use it to divide work.
	Index int
	// Parties is how many took part.
	Parties int
	// Members are their names in the order of arrival, as given by WithMember.
	Members []string
	// Token is a fencing token: the revision at which the generation was complete,
	// larger than that of every earlier one. All members have the same.
	Token fence.Token
}

func newArrival(m *member, rec *record, rev client.Revision, t *trip) Arrival {
	return Arrival{
		Generation: rec.generation(), Index: m.index(t), Parties: len(t.Members), Token: fence.Token(rev),
		Members: slices.Clone(m.watch.rosterOf(t).names),
	}
}

// join returns a new member. That of a double barrier is inside by then.
//
// It first waits for the cleanups of earlier calls. The work runs in the background, so that a caller can give up while a
// response is outstanding, and the key is removed when that response has arrived.
func (b *base) join(ctx context.Context) (*member, error) {
	scope := b.scope()
	if err := scope.Settle(ctx); err != nil {
		return nil, fmt.Errorf("join barrier %q: %w", b.name, err)
	}
	sw, err := b.watch(ctx)
	if err != nil {
		return nil, err
	}
	j := &joiner{base: b, watch: sw}
	stopLogging := j.logStalls()
	defer stopLogging()
	err = scope.Run(ctx, func() error {
		defer sw.release()
		if err := j.run(ctx); err != nil {
			return err
		}
		return j.member.hold()
	}, func(context.Context) { j.undo() })
	if err == nil {
		return j.member, nil
	}
	if obstacle := j.obstacle.Load(); obstacle != nil && ctx.Err() != nil && !errors.Is(err, *obstacle) {
		err = fmt.Errorf("%w: %w", *obstacle, err)
	}
	if stall := j.stall(); stall != nil && ctx.Err() != nil {
		err = fmt.Errorf("%w: %w", stall, err)
	}
	return nil, fmt.Errorf("join barrier %q: %w", b.name, err)
}

// joiner is the background work of one base.join.
type joiner struct {
	base   *base
	watch  *sharedWatch
	member *member // of the latest attempt; nil if that has been undone
	// obstacle is why it has not joined yet, for a caller that gives up: ErrFull, or a transient error.
	obstacle atomic.Pointer[error]
}

// errNoSlot means that an attempt found all slots taken.
var errNoSlot = errors.New("no free slot")

// run tries until it has joined. At most as many goroutines of a process try at once as the barrier has parties, because
// the others could only fail.
func (j *joiner) run(ctx context.Context) error {
	sw := j.watch
	if sw.joining != nil {
		if err := j.awaitTurn(ctx); err != nil {
			return err
		}
		defer func() { <-sw.joining }()
	}
	var lost error
	trouble := func(err error) {
		j.obstacle.Store(&err)
		sw.logNoSpace(err)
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
	select {
	case j.watch.joining <- struct{}{}:
		return nil
	default:
	}
	j.obstacle.Store(&ErrFull)
	return j.watch.take(ctx, j.watch.joining)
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
	if v, _ := sw.current(); full || sw.crowded.Load() || v.rec != nil && (v.rec.inside() || v.rec.Acting != nil) {
		j.obstacle.Store(&ErrFull)
	}
	j.undo()
	j.member = sw.resume(ctx, j.base.opts.name)
	if j.member != nil {
		j.obstacle.Store(nil)
		return j.awaitStart(ctx)
	}
	v, err := sw.admit(ctx, full)
	if err != nil {
		return err
	}
	if ctx.Err() != nil {
		return retry.GaveUp(ctx, sw.client)
	}
	j.obstacle.Store(nil)
	j.member = sw.newMember(ctx, j.base, v.rec.Phase)
	after, err := j.member.create(v)
	if err != nil {
		return j.explain(ctx, err)
	}
	if parties := sw.id.terms.Parties; parties > 0 && after.present > parties {
		j.obstacle.Store(&ErrFull)
		if j.member.withdraw() {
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
		v, err := sw.read(ctx, countsOnly)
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

// takePart takes the step that the new member makes due, and at a double barrier waits for the other parties. It takes no
// step for a caller that has given up, which would start the generation with a member that is about to be removed.
func (j *joiner) takePart(ctx context.Context, v *view) error {
	sw, m := j.watch, j.member
	if ctx.Err() == nil {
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
	sw, m := j.watch, j.member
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

// take waits for a slot in a channel that counts them.
func (sw *sharedWatch) take(ctx context.Context, slots chan<- struct{}) error {
	select {
	case slots <- struct{}{}:
		return nil
	case <-sw.ctx.Done():
		return context.Cause(sw.ctx)
	case <-ctx.Done():
		return retry.Why(ctx)
	}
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

// admit waits until the barrier takes members, and returns the record that says so.
// full says that the previous attempt found no free slot.
func (sw *sharedWatch) admit(ctx context.Context, full bool) (view, error) {
	if err := sw.take(ctx, sw.admitting); err != nil {
		return view{}, err
	}
	sw.crowded.Store(full)
	defer func() {
		sw.crowded.Store(false)
		<-sw.admitting
	}()
	for {
		v, changed := sw.current()
		if full || v.rev == 0 || v.rec.terms != sw.id.terms || v.rec.Broken != nil {
			var err error
			if v, err = sw.read(ctx, countsOnly); err != nil {
				return view{}, err
			}
		}
		switch {
		case (v.rev == 0 || v.rec.terms != sw.id.terms || v.rec.Broken != nil) && v.present == 0:
			if _, err := sw.restart(ctx, &v); err != nil {
				return view{}, err
			}
			continue
		case v.rev == 0:
		case v.rec.terms != sw.id.terms:
			return view{}, &ConflictError{Name: sw.name, Theirs: v.rec.String(), Ours: sw.id.terms.String()}
		case v.rec.Broken != nil, v.rec.inside():
		case v.rec.Acting != nil: // a newcomer could neither take over the action nor let the barrier restart
		case full && v.present >= sw.id.terms.Parties:
		default:
			return v, nil
		}
		select {
		case <-changed:
		case <-sw.ctx.Done():
			return view{}, context.Cause(sw.ctx)
		case <-ctx.Done():
			return view{}, retry.Why(ctx)
		}
	}
}

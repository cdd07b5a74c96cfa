package barrier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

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
		Members: slices.Clone(m.room.rosterOf(t).names),
	}
}

// joined is what became of an attempt to join.
type joined struct {
	member *member
	wait   *wait // that has ended with a trip; nil for those who only join
	err    error
}

// join makes a member. With gather, it is one of a double barrier, and inside when join
// returns.
//
// The work is done on a goroutine of its own. So a caller who gives up need not wait
// for an answer that is under way, and yet nothing that was asked for is forgotten.
func (b *base) join(ctx context.Context, gather bool) (*member, *wait, error) {
	r, err := b.enter(ctx)
	if err != nil {
		return nil, nil, err
	}
	result := make(chan joined) // unbuffered: either the caller takes it, or the goroutine sees that he left
	a := &joiner{room: r, opts: &b.opts, gather: gather}
	err = r.spawn(func() {
		defer r.leave()
		j := a.join(ctx)
		select {
		case result <- j:
		case <-ctx.Done():
			if j.err == nil {
				j.member.end(ErrLeft)
				j.member.remove(giveUp)
			}
		}
	})
	if err != nil {
		r.leave()
		return nil, nil, err
	}
	select {
	case j := <-result:
		if err = j.err; err == nil {
			return j.member, j.wait, nil
		}
	case <-ctx.Done():
		err = retry.GaveUp(ctx, b.client)
	}
	if obstacle := a.obstacle.Load(); obstacle != nil && ctx.Err() != nil && !errors.Is(err, *obstacle) {
		err = fmt.Errorf("%w: %w", *obstacle, err)
	}
	return nil, nil, fmt.Errorf("join barrier %q: %w", b.name, err)
}

// joiner is the work of one base.join.
type joiner struct {
	room   *room
	opts   *options
	gather bool
	// obstacle is what keeps it out at the moment, for a caller that gives up: ErrFull, or
	// a transient error.
	obstacle atomic.Pointer[error]
}

// join tries until there is room. No more goroutines of a process try at once than the
// barrier has parties: the others could only fail.
func (a *joiner) join(ctx context.Context) (j joined) {
	r := a.room
	if r.joining != nil {
		if len(r.joining) == cap(r.joining) {
			a.obstacle.Store(&ErrFull)
		}
		if err := r.take(ctx, r.joining); err != nil {
			return joined{err: err}
		}
		defer func() { <-r.joining }()
	}
	err := retry.Loop(ctx, func(err error) { a.obstacle.Store(&err) }, func() error {
		err := retry.While(ctx, func(err error) bool { return errors.Is(err, errMoved) }, func() error {
			for j = a.try(ctx, false); j.err == nil && j.member == nil; {
				j = a.try(ctx, true)
			}
			return j.err
		})
		if errors.Is(j.err, ErrLost) {
			return nil // however transient its reason
		}
		return err
	})
	j.err = cmp.Or(err, j.err)
	return j
}

// try makes one attempt. full says that the last one found no room; so does a result with neither a member nor an error.
func (a *joiner) try(ctx context.Context, full bool) joined {
	r := a.room
	if v, _ := r.now(); full || r.crowded.Load() || v.rec != nil && (v.rec.inside() || v.rec.Acting != nil) {
		a.obstacle.Store(&ErrFull)
	}
	v, err := r.admit(ctx, full)
	if err != nil {
		return joined{err: err}
	}
	a.obstacle.Store(nil)
	m := r.newMember(ctx, a.opts)
	j, how := m.enter(ctx, v, a.gather)
	if j.member != nil {
		return j
	}
	if j.err == nil {
		a.obstacle.Store(&ErrFull)
	}
	m.end(ErrLeft)
	m.remove(how)
	return j
}

// take waits for a slot in a channel that counts them.
func (r *room) take(ctx context.Context, slots chan<- struct{}) error {
	select {
	case slots <- struct{}{}:
		return nil
	case <-r.ctx.Done():
		return context.Cause(r.ctx)
	case <-ctx.Done():
		return retry.Why(ctx)
	}
}

// enter makes the member's key, and with gather waits for the trip. Neither a member
// nor an error in what it returns means that there was no room; how is how the
// member has to go when it is not in.
func (m *member) enter(ctx context.Context, v view, gather bool) (j joined, how going) {
	r := m.room
	m.first = v.rec.Phase
	w := m.expect(v.rec.Phase)
	after, err := m.come(v)
	switch {
	case errors.Is(err, errMoved):
		if _, err := r.look(ctx, false); err != nil {
			return joined{err: err}, goodbye
		}
		return joined{err: errMoved}, goodbye
	case err != nil && m.ctx.Err() != nil:
		return joined{err: context.Cause(m.ctx)}, goodbye
	case err != nil && r.session.Err() != nil: // which has ended the request as well, and nobody may have told us yet
		return joined{err: &LostError{Name: r.name, Reason: r.session.Err(), At: time.Now()}}, goodbye
	case errors.Is(err, client.ErrLeaseNotFound):
		r.session.Doubt() // so that who comes again has another one
		return joined{err: &LostError{Name: r.name, Reason: client.ErrSessionRevoked, At: time.Now()}}, goodbye
	case err != nil:
		return joined{err: err}, goodbye
	case r.id.terms.Parties > 0 && after.present > r.id.terms.Parties:
		return joined{}, goodbye
	}
	r.settle(&after)
	if !gather {
		if err := m.stopWaiting(); err != nil {
			return joined{err: err}, goodbye
		}
		return joined{member: m}, goodbye
	}
	if err := m.await(ctx, w); err != nil {
		return joined{err: err}, giveUp
	}
	switch t := w.trip(); {
	case t == nil:
		return joined{err: r.wasReset(w.phase)}, goodbye
	case m.index(t) < 0:
		return joined{}, goodbye
	}
	return joined{member: m, wait: w}, goodbye
}

// wasReset is the error for a phase that has ended without a trip.
func (r *room) wasReset(phase uint64) error {
	return &BrokenError{Name: r.name, Generation: generationOf(r.id.terms.Recipe, phase), Reason: reasonReset}
}

// errForgotten means that the record no longer says how a phase has ended.
var errForgotten = fmt.Errorf("%w: the phase ended too long ago to tell whether it was completed", client.ErrUncertain)

// verdict returns nil if a phase before that of rec was completed, and otherwise the error to report for it.
func (r *room) verdict(rec *record, phase uint64) error {
	switch rec.outcome(phase) {
	case abandoned:
		return r.wasReset(phase)
	case forgotten:
		return errForgotten
	case completed:
	}
	return nil
}

// stopWaiting ends a wait that nobody needs, and returns why the member is lost, if it
// is.
func (m *member) stopWaiting() error {
	m.room.mu.Lock()
	defer m.room.mu.Unlock()
	m.wait = nil
	return context.Cause(m.ctx)
}

// admit waits until the barrier takes members, and returns the record that says so.
// full says that there was no room at the last attempt.
func (r *room) admit(ctx context.Context, full bool) (view, error) {
	if err := r.take(ctx, r.admitting); err != nil {
		return view{}, err
	}
	r.crowded.Store(full)
	defer func() {
		r.crowded.Store(false)
		<-r.admitting
	}()
	for {
		v, changed := r.now()
		if full || v.rev == 0 || v.rec.terms != r.id.terms || v.rec.Broken != nil {
			var err error
			if v, err = r.look(ctx, false); err != nil {
				return view{}, err
			}
		}
		switch {
		case (v.rev == 0 || v.rec.terms != r.id.terms || v.rec.Broken != nil) && v.present == 0:
			if _, err := r.renew(ctx, &v); err != nil {
				return view{}, err
			}
			continue
		case v.rev == 0:
		case v.rec.terms != r.id.terms:
			return view{}, &ConflictError{Name: r.name, Theirs: v.rec.terms.String(), Ours: r.id.terms.String()}
		case v.rec.Broken != nil, v.rec.inside():
		case v.rec.Acting != nil: // a newcomer could neither take over the action nor let the barrier be renewed
		case full && v.present >= r.id.terms.Parties:
		default:
			return v, nil
		}
		select {
		case <-changed:
		case <-r.ctx.Done():
			return view{}, context.Cause(r.ctx)
		case <-ctx.Done():
			return view{}, retry.Why(ctx)
		}
	}
}

// await waits for the end of a phase.
func (m *member) await(ctx context.Context, w *wait) error {
	select {
	case <-w.over:
		return w.err
	default:
	}
	select {
	case <-w.over:
		return w.err
	case <-ctx.Done():
		return retry.GaveUp(ctx, m.room.client)
	}
}

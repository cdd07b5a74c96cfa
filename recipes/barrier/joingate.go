package barrier

import (
	"context"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// joinGate makes the joiners of one shared watch take turns, so that their cost does not grow with their number.
//
// A joiner passes it in three steps:
//
//  1. It takes a turn, and keeps it until its join has succeeded or failed. At a double barrier that includes the wait
//     for the other parties.
//  2. Before each attempt it calls admit, which waits while the phase is broken, the members are inside, an action
//     runs, or member keys exist without a record. Only after an attempt that found no slot does it also wait for one.
//  3. It creates its key, outside of admit. If the record has changed or there is no slot, it returns to step 2.
//
// If the record is missing, broken or has other terms, and no member key exists, admit starts a new phase with its own
// terms. Other terms with members are a *ConflictError.
//
// Invariants:
//
//  1. At most as many joiners have a turn as the barrier has parties, because more could only fail. A phaser has no
//     limit.
//  2. One joiner at a time is in admit, also while it waits. So a change of the barrier wakes only one.
//  3. admit sends no request if the newest known record is unbroken and has its terms, unless it waits for a slot.
//  4. Admission reserves nothing. The transaction of step 3 checks the record and counts the members.
//  5. Each wait ends with the caller's context, or with the cause of the watch's.
type joinGate struct {
	watchCtx context.Context
	store    *store
	current  func() (view, <-chan struct{}) // see tracker.current

	turns chan struct{} // a semaphore with the capacity of the parties; nil for a phaser

	admitting chan struct{} // capacity 1: the lock of admit, whose holder alone writes crowded
	crowded   atomic.Bool   // the goroutine in admit waits for a free slot
}

func newJoinGate(watchCtx context.Context, s *store, current func() (view, <-chan struct{})) *joinGate {
	g := &joinGate{watchCtx: watchCtx, store: s, current: current, admitting: make(chan struct{}, 1)}
	if s.terms.Parties > 0 {
		g.turns = make(chan struct{}, s.terms.Parties)
	}
	return g
}

// takeTurn takes a turn, which the caller must end. If none is free, it calls onWait and waits.
func (g *joinGate) takeTurn(ctx context.Context, onWait func()) error {
	if g.turns == nil {
		return nil
	}
	select {
	case g.turns <- struct{}{}:
		return nil
	default:
	}
	onWait()
	return g.acquire(ctx, g.turns)
}

// endTurn undoes takeTurn.
func (g *joinGate) endTurn() {
	if g.turns != nil {
		<-g.turns
	}
}

// acquire waits until it can send to a semaphore.
func (g *joinGate) acquire(ctx context.Context, semaphore chan<- struct{}) error {
	select {
	case semaphore <- struct{}{}:
		return nil
	case <-g.watchCtx.Done():
		return context.Cause(g.watchCtx)
	case <-ctx.Done():
		return retry.Why(ctx)
	}
}

// seemsFull reports whether a joiner would wait for a slot, as far as this process knows.
func (g *joinGate) seemsFull() bool {
	v, _ := g.current()
	isOccupied := v.rec != nil && (v.rec.inside() || v.rec.Acting != nil)
	return isOccupied || g.crowded.Load()
}

// admit waits until the barrier takes members, and returns the record that says so. full says that the previous attempt
// found no free slot.
func (g *joinGate) admit(ctx context.Context, full bool) (view, error) {
	if err := g.acquire(ctx, g.admitting); err != nil {
		return view{}, err
	}
	g.crowded.Store(full)
	defer func() {
		g.crowded.Store(false)
		<-g.admitting
	}()
	for {
		v, changed := g.current()
		if full || g.needsRestart(v) {
			var err error
			v, err = g.store.read(ctx, countsOnly)
			if err != nil {
				return view{}, err
			}
		}
		switch {
		case g.needsRestart(v) && v.present == 0:
			if _, err := g.store.restart(ctx, &v); err != nil {
				return view{}, err
			}
			continue
		case v.rev == 0:
		case v.rec.terms != g.store.terms:
			return view{}, &ConflictError{Name: g.store.name, Theirs: v.rec.String(), Ours: g.store.terms.String()}
		case v.rec.Broken != nil, v.rec.inside():
		case v.rec.Acting != nil: // a newcomer could neither take over the action nor let the barrier restart
		case full && v.present >= g.store.terms.Parties:
		default:
			return v, nil
		}
		select {
		case <-changed:
		case <-g.watchCtx.Done():
			return view{}, context.Cause(g.watchCtx)
		case <-ctx.Done():
			return view{}, retry.Why(ctx)
		}
	}
}

// needsRestart reports whether the record is missing, has other terms, or is broken.
func (g *joinGate) needsRestart(v view) bool {
	return v.rev == 0 || v.rec.terms != g.store.terms || v.rec.Broken != nil
}

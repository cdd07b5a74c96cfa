package fairshare

import (
	"container/list"
	"context"
	"errors"
	"math"
)

// ErrNoRoom is the outcome of a wait that cannot succeed while the open streams and the other waiters hold what they do.
var ErrNoRoom = errors.New("fairshare: no room")

// passDivisor says what is small enough to pass waiters: this part of an account's limit.
const passDivisor = 8

// queue is the waiters of one share.
type queue struct {
	waiters list.List     // of *waiter, oldest first
	turn    *list.Element // in part.turns; nil without waiters
	passed  int64         // what the account has taken ahead of its oldest waiter
	moved   bool          // since the last call of Starved, it began to wait or was served
}

type waiter struct {
	amount int64
	place  *list.Element // in queue.waiters; nil once done has the outcome
	done   chan error    // capacity 1
}

// mayPassLocked reports whether s, whose limit is limit, may take n ahead of other accounts that wait, of which the one that
// holds least has least.
func (s *share) mayPassLocked(n, limit, least int64) bool {
	if s.held+n <= limit/passDivisor {
		return true
	}
	return s.held+n <= least && (s.held == 0 || !s.crowdsOutLocked())
}

// crowdsOutLocked reports whether another account waits for another kind of the same resource, and has none of it.
func (s *share) crowdsOutLocked() bool {
	for _, p := range s.part.resource.parts {
		for turn := p.turns.Front(); turn != nil && p != s.part; turn = turn.Next() {
			if other := turn.Value.(*share); other.held == 0 && other.account != s.account {
				return true
			}
		}
	}
	return false
}

func (s *share) tryTakeLocked(n int64) bool {
	fits, limit := s.fitsLocked(n)
	if !fits {
		return false
	}
	least := int64(math.MaxInt64)
	for turn := s.part.turns.Front(); turn != nil; turn = turn.Next() {
		if other := turn.Value.(*share); other != s {
			least = min(least, other.held)
		}
	}
	if !s.mayPassLocked(n, limit, least) {
		return false
	}
	if s.turn != nil {
		if min(s.passed, s.held)+n > limit/passDivisor {
			return false
		}
		s.passed += n
	}
	s.addLocked(n)
	return true
}

func (s *share) take(ctx context.Context, n int64) error {
	r := s.part.resource
	r.mu.Lock()
	if s.tryTakeLocked(n) {
		r.mu.Unlock()
		return nil
	}
	w := s.enqueueLocked(n)
	r.serveLocked()
	r.mu.Unlock()

	select {
	case err := <-w.done:
		return err
	case <-ctx.Done():
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if w.place != nil {
		s.finishLocked(w, ctx.Err())
		r.serveLocked() // it may have held others back
	}
	return <-w.done
}

func (s *share) enqueueLocked(n int64) *waiter {
	w := &waiter{amount: n, done: make(chan error, 1)}
	w.place = s.waiters.PushBack(w)
	s.part.resource.waiters++
	if s.turn == nil {
		s.turn = s.part.turns.PushBack(s)
		s.moved = true
	}
	return w
}

// finishLocked ends a wait.
func (s *share) finishLocked(w *waiter, outcome error) {
	if w.place == s.waiters.Front() {
		s.passed = 0
	}
	s.waiters.Remove(w.place)
	w.place = nil
	s.part.resource.waiters--
	if s.waiters.Len() == 0 {
		s.part.turns.Remove(s.turn)
		s.turn = nil
	}
	w.done <- outcome
}

// serveLocked ends all the waits that can end now.
func (r *resource) serveLocked() {
	for _, p := range r.parts {
		for served := true; served; {
			served = p.serveOneLocked()
		}
	}
}

// serveOneLocked ends the first wait that can end, and reports whether there was one. An account that is served goes to the
// back.
func (p *part) serveOneLocked() bool {
	least := int64(math.MaxInt64) // of the accounts ahead
	for turn := p.turns.Front(); turn != nil; turn = turn.Next() {
		s := turn.Value.(*share)
		w := s.waiters.Front().Value.(*waiter)
		fits, limit := s.fitsLocked(w.amount)
		switch {
		case fits && s.mayPassLocked(w.amount, limit, least):
			s.addLocked(w.amount)
			s.moved = true
			p.turns.MoveToBack(turn)
			s.finishLocked(w, nil)
			return true
		case !fits && !s.canFitLocked(w.amount):
			s.finishLocked(w, ErrNoRoom)
			return true
		}
		least = min(least, s.held)
	}
	return false
}

// Shortage says whether accounts have waited for one kind in vain. The zero value says that none has.
type Shortage struct {
	kind    Kind
	starved bool
	least   int64 // that one of them holds
}

// Starved returns the shortage of a kind since the last call for it.
func (p *Pool) Starved(k Kind) Shortage {
	part, short := &p.parts[k], Shortage{kind: k, least: math.MaxInt64}
	part.resource.mu.Lock()
	defer part.resource.mu.Unlock()
	part.resource.serveLocked() // streams that were opened meanwhile may have left no room for a waiter
	for turn := part.turns.Front(); turn != nil; turn = turn.Next() {
		s := turn.Value.(*share)
		if !s.moved {
			short.starved = true
			short.least = min(short.least, s.held)
		}
		s.moved = false
	}
	return short
}

// Blames reports whether an account adds to the shortage: it holds at least as much as one that waits.
func (s Shortage) Blames(a *Account) bool { return s.starved && a.Held(s.kind) >= s.least }

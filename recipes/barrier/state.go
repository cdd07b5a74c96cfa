package barrier

import "github.com/latchkey-go/latchkey/client"

// memberState is what this process knows of one member. It changes only through apply, which has no clock, lock or I/O.
//
//	joining ── keyCreated ──► active ── exitRequested ──► finished, left or failed
//	   └─────────────────────────┴── a broken or deleted record, keyDeleted, keyMissing, watchFailed ──► ended
//
// In each of these states the member can wait for the end of one phase. The invariants:
//
//  1. The first reason for which a member ends is final, and so is the first result of a wait.
//  2. A member that has ended has no open wait, except that a finished one waits for the others.
//  3. A record from before the member joined does not end it.
type memberState struct {
	barrier string // the name, for errors

	created   client.Revision // of the member's key; 0 while that is not known
	missingAt client.Revision // of the latest read that did not find the key while created was 0
	keyGone   bool            // the key was deleted, and not by the end of the generation

	seen view      // the newest record from the watch
	wait phaseWait // the latest one
	due  uint64    // the first phase for which no arrival has been reported; only a phaser advances it

	exit  exitKind
	ended error // the cause of the member's context; nil while it is joining or active
}

// exitKind is how the caller has ended a membership.
type exitKind uint8

const (
	noExit   exitKind = iota // it has not, or the member had ended before
	finished                 // it has done its work inside a double barrier, and waits for the others
	left                     // it no longer takes part
	failed                   // it breaks the phase
)

// phaseWait is a wait for the end of one phase. It begins before the arrival is sent, so that it cannot miss the end.
type phaseWait struct {
	begun bool
	phase uint64
	over  bool  // next or err is set
	next  view  // the first record of a later phase
	err   error // the phase is broken, or the member has ended
}

// trip returns the completion of the phase, or nil if it was not completed or a later record has replaced that.
func (w phaseWait) trip() *trip {
	if w.next.rec.Phase != w.phase+1 {
		return nil
	}
	return w.next.rec.Trip
}

// open reports whether the wait has begun and has no result yet.
func (w phaseWait) open() bool { return w.begun && !w.over }

// event is something that happens to a member. A reason in it is the error that ends the member, if the event does.
type event interface{ isEvent() }

type (
	// keyCreated gives the create revision of the member's key.
	keyCreated struct {
		at     client.Revision
		reason error
	}
	// keyMissing is a read that did not find the key.
	keyMissing struct {
		at     client.Revision
		reason error
	}
	// keyDeleted is the deletion of the key, from the watch.
	keyDeleted struct{ reason error }
	// recordSeen is the next record from the watch. Its rec is nil if the record was deleted.
	recordSeen struct{ view view }
	// watchFailed is the end of the session, or a permanent error of the watch.
	watchFailed struct{ reason error }
	// waitBegan replaces the wait with one for the end of a phase.
	waitBegan struct{ phase uint64 }
	// waitDropped discards the wait.
	waitDropped struct{}
	// arrivalReported means that the caller has been told of its arrival in a phase.
	arrivalReported struct{ phase uint64 }
	// exitRequested is a call of Leave or Fail, or the end of a join that did not succeed.
	exitRequested struct {
		kind   exitKind
		reason error
	}
)

func (keyCreated) isEvent()      {}
func (keyMissing) isEvent()      {}
func (keyDeleted) isEvent()      {}
func (recordSeen) isEvent()      {}
func (watchFailed) isEvent()     {}
func (waitBegan) isEvent()       {}
func (waitDropped) isEvent()     {}
func (arrivalReported) isEvent() {}
func (exitRequested) isEvent()   {}

// apply returns the state after an event.
func apply(s memberState, e event) memberState {
	switch e := e.(type) {
	case keyCreated:
		s.created = e.at
		s = s.checkRecord()
		if e.at <= s.missingAt {
			return s.loseKey(e.reason)
		}
	case keyMissing:
		if s.created == 0 {
			s.missingAt = e.at
		} else if s.created <= e.at {
			return s.loseKey(e.reason)
		}
	case keyDeleted:
		return s.loseKey(e.reason)
	case recordSeen:
		s.seen = e.view
		return s.checkRecord()
	case watchFailed:
		return s.end(e.reason)
	case waitBegan:
		return s.beginWait(e.phase)
	case waitDropped:
		s.wait = phaseWait{}
	case arrivalReported:
		s.due = max(s.due, e.phase+1)
	case exitRequested:
		return s.beginExit(e)
	}
	return s
}

// active reports whether the member has its key and has not ended.
func (s memberState) active() bool { return s.created != 0 && s.ended == nil }

// end ends the member and its wait.
func (s memberState) end(reason error) memberState {
	if s.ended == nil {
		s.ended = reason
	}
	if s.wait.open() {
		s.wait.over = true
		s.wait.err = reason
	}
	return s
}

// loseKey ends a member whose key is gone. A finished member no longer needs it, and the generation's end deletes it.
func (s memberState) loseKey(reason error) memberState {
	if s.exit == finished {
		return s
	}
	s.keyGone = true
	return s.end(reason)
}

func (s memberState) beginWait(phase uint64) memberState {
	s.wait = phaseWait{begun: true, phase: phase}
	if s.ended != nil {
		return s.end(s.ended)
	}
	return s.checkRecord()
}

func (s memberState) beginExit(e exitRequested) memberState {
	if s.ended != nil {
		return s
	}
	s.exit = e.kind
	if e.kind != finished {
		return s.end(e.reason)
	}
	s = s.beginWait(s.wait.phase + 1) // the phase after the one in which the members gathered
	s.ended = e.reason
	return s
}

// checkRecord ends the wait if its phase is over, and the member if the record is broken or was deleted.
func (s memberState) checkRecord() memberState {
	rec := s.seen.rec
	seenAfterJoining := s.created != 0 && s.created < s.seen.at
	if rec == nil || s.created != 0 && s.created < rec.created {
		if seenAfterJoining {
			return s.end(&BrokenError{Name: s.barrier, Reason: reasonDeleted})
		}
		return s
	}
	if s.wait.open() && rec.Phase > s.wait.phase {
		s.wait.over = true
		s.wait.next = s.seen
	}
	concerned := seenAfterJoining
	if s.wait.begun {
		concerned = rec.Phase >= s.wait.phase
	}
	if rec.Broken != nil && concerned {
		return s.end(&BrokenError{Name: s.barrier, Generation: rec.generation(), Reason: rec.Broken.Reason, Action: rec.Broken.Action})
	}
	return s
}

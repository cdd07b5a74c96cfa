package election

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// RequestHandOver is like RequestStepDown, but asks the leader to hand over to the candidate with the ID to. It returns nil
// once that candidate has led, however briefly. It is a wait: for the leader to finish, and then for the candidates ahead of
// the successor to yield. One of those that has crashed yields when its lease expires.
//
// A candidate leads when [Election.Leader] would name it. Its Campaign returns a moment later, or never if its process has
// crashed or lost its session, and its lease has not ended yet.
//
// The error matches [ErrNoCandidate], and says who leads, as soon as one of these holds:
//
//   - No other candidate has the ID, or that candidate has left.
//   - Another candidate leads. That happens if the leader loses its term or closes its client instead of resigning, if it
//     obeys an earlier request, if the request ends with the caller's session, if the successor's name cannot be stored, or if
//     an etcd client is ahead of the successor.
//
// That error also matches [client.ErrUncertain] if the candidate leaves after the request was stored and before there is a new
// leader: a leader that has received the request still steps down, and the candidate may return. It does so too if a compaction,
// a restore, or an outage that has ended the caller's session, has hidden whether the candidate has led.
//
// Other errors are those of RequestStepDown. With an empty ID, the call is RequestStepDown.
func (e *Election[T]) RequestHandOver(ctx context.Context, to, reason string) error {
	err := retry.Wait(ctx, e.client, func() error {
		if to == "" {
			return e.requestStepDown(ctx, reason)
		}
		return e.requestHandOver(ctx, request{Reason: reason, To: to})
	})
	if err != nil {
		return fmt.Errorf("ask the leader of %q to hand over to %q: %w", e.name, to, err)
	}
	return nil
}

func (e *Election[T]) requestHandOver(ctx context.Context, req request) error {
	if err := e.scope.Settle(ctx); err != nil {
		return err
	}
	f := &follower[T]{election: e, complete: true}
	waited := false // for an earlier handover, which may be to the same candidate
	err := f.until(ctx, func(s *electionState) bool {
		if !awaitsTurn(s, req.To) {
			return true
		}
		waited = true
		return false
	})
	if err != nil {
		return whileWaiting(f.state, err)
	}
	leader := f.state.candidate(f.state.leader)
	if waited && leader.answersTo(req.To) {
		return nil
	}
	if _, ok := f.state.waiter(req.To); !ok {
		return notHandedOver(f.state, req.To, "")
	}
	return e.ask(ctx, leader, req, func(s *client.Session, _ bool) error { return awaitSuccessor(ctx, s, f, leader, req.To) })
}

// awaitsTurn reports whether there is no leader yet, and a candidate with the ID waits.
func awaitsTurn(s *electionState, id string) bool {
	_, waits := s.waiter(id)
	return waits && s.yielding()
}

// awaitSuccessor follows the election from a revision at which old led. It returns nil if the next leader has the ID to.
// own is the session of the request.
func awaitSuccessor[T any](ctx context.Context, own *client.Session, f *follower[T], old Candidate, to string) error {
	err := f.until(ctx, func(s *electionState) bool {
		if !s.ledBy(old) {
			return !awaitsTurn(s, to)
		}
		f.missed = false // no term can have begun meanwhile
		_, waits := s.waiter(to)
		return !waits
	})
	s := f.state
	switch {
	case err != nil: // the leader may have received the request
		return fmt.Errorf("%w: %w", client.ErrUncertain, whileWaiting(s, err))
	case s.ledBy(old):
		return notHandedOver(s, to, "the leader may have received the request, and then steps down")
	case own.Err() != nil && !s.hasNamed(): // after an outage, the keys of lost candidates are the oldest in turn
		return notHandedOver(s, to, "this client's session has ended, and those of the candidates may have too")
	case s.candidate(s.leader).answersTo(to):
		return nil
	case f.missed:
		return notHandedOver(s, to, "the history that would show whether the candidate has led is compacted or lost")
	case s.leader == "":
		return notHandedOver(s, to, "the term has ended, and the next one has not begun")
	}
	return notHandedOver(s, to, "")
}

// notHandedOver returns the error of a handover that has failed in the state s. doubt says why the outcome is uncertain, if it is.
func notHandedOver(s *electionState, to, doubt string) error {
	err := fmt.Errorf("%w: no waiting candidate has that ID", ErrNoCandidate)
	if _, waits := s.waiter(to); waits {
		err = fmt.Errorf("%w as the next leader: another has taken over", ErrNoCandidate)
	}
	if doubt != "" && s.candidate(s.leader).answersTo(to) {
		err = fmt.Errorf("%w as a confirmed leader: its key is the oldest, but may be that of a lost session", ErrNoCandidate)
	}
	if doubt != "" {
		err = fmt.Errorf("%w (%w: %s)", err, client.ErrUncertain, doubt)
	}
	next, ok := s.nextLeader()
	switch {
	case s.leader != "":
		return fmt.Errorf("%w; %q leads", err, s.candidate(s.leader).ID)
	case ok:
		return fmt.Errorf("%w; %q leads next", err, s.candidate(next).ID)
	}
	return fmt.Errorf("%w; %w", err, ErrNoLeader)
}

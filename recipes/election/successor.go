package election

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// successor is a candidate who is to lead next.
type successor struct {
	key   string
	next  succession
	lease client.LeaseID
}

// newSuccessor makes a candidate our successor. A preemptible one is safe only from us.
func (l *Leadership[T]) newSuccessor(c Candidate, preemptible bool) *successor {
	id, _ := l.election.keys.candidateID(c.Key)
	next := succession{To: id, Term: c.Term, Preemptible: preemptible}
	if preemptible {
		next.Former = l.claim.Session().ID().String()
	}
	return &successor{key: c.Key, lease: c.Lease, next: next}
}

// firstRequest returns why the leader was first asked to step down, if that is a request, or else nil.
func (l *Leadership[T]) firstRequest() *StepDown {
	var first *StepDown
	if errors.As(context.Cause(l.asked), &first) && first.Kind == ErrAsked { //nolint:errorlint // the kind is that very value
		return first
	}
	return nil
}

// appoint chooses the successor before the deletion of our keys, unless there is one. The handle's context has ended by
// then, so slow reads do not prolong the term. The successor is the first of these that is a candidate:
//
//  1. Those of the handover requests that still wait, the oldest request first.
//  2. That of the request that Run obeys, although it was withdrawn.
//  3. If Run obeys a request, the candidate that leads if we leave for good. Otherwise we could campaign again before that
//     one has its turn, and have the highest priority.
//
// There is none if the cluster refuses the reads. An outage delays them, as it does the deletion.
func (l *Leadership[T]) appoint(ctx context.Context) {
	obeyed := l.obeyed.Load()
	if l.successor.Load() != nil || obeyed == nil && !l.handOverRequested.Load() {
		return
	}
	wanted := l.requestedSuccessors(ctx)
	if obeyed != nil {
		wanted = append(wanted, obeyed.To)
	}
	if len(wanted) == 0 {
		return
	}
	s, err := l.election.readState(ctx)
	if err != nil {
		return
	}
	own, _ := l.election.keys.candidateID(l.Key())
	delete(s.candidates, own)
	for _, id := range wanted {
		if c, ok := s.waiter(id); ok {
			l.successor.CompareAndSwap(nil, l.newSuccessor(c, false))
			return
		}
	}
	if next, ok := s.nextLeader(); ok && obeyed != nil {
		l.successor.CompareAndSwap(nil, l.newSuccessor(s.candidate(next), true))
	}
}

// requestedSuccessors returns the IDs in the handover requests that still wait, the oldest request first. It returns none if
// the requests cannot be read.
func (l *Leadership[T]) requestedSuccessors(ctx context.Context) (ids []string) {
	if !l.handOverRequested.Load() {
		return nil
	}
	e := l.election
	var res *client.GetResult
	err := retry.Loop(ctx, nil, func() (err error) {
		res, err = e.client.Get(ctx, e.keys.requests(l.Term()), client.Prefix(), client.Ascending(client.ByCreateRevision))
		return err
	})
	if err != nil {
		return nil
	}
	for _, kv := range res.KVs {
		var req request
		if json.Unmarshal(kv.Value, &req) == nil && req.To != "" {
			ids = append(ids, req.To)
		}
	}
	return ids
}

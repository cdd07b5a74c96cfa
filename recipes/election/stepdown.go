package election

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// request is the value of a key "<name>.req/<term>/<id>".
type request struct {
	Reason string `json:"reason,omitempty"`
	To     string `json:"to,omitempty"` // the ID of a candidate
}

// RequestStepDown asks the leader to step down, and waits until it has. A leader in [Election.Run] finishes and hands
// over to the next candidate. One from Campaign receives the request from StepDownRequested. During a handover, the
// call first waits for the new leader. A leader in Run that is the only candidate leads again. It is a wait.
//
// The request is attached to the caller's session, and is withdrawn if ctx ends first. The leader may already have
// received it, so ctx's error then also matches [client.ErrUncertain].
//
// Errors include [ErrNoLeader] if there is no candidate, [ErrUnheard] if the leader is an etcd client, and ctx's error,
// which says what the call was waiting for.
func (e *Election[T]) RequestStepDown(ctx context.Context, reason string) error {
	err := retry.Wait(ctx, e.client, func() error { return e.requestStepDown(ctx, reason) })
	if err != nil {
		return fmt.Errorf("ask the leader of %q to step down: %w", e.name, err)
	}
	return nil
}

func (e *Election[T]) requestStepDown(ctx context.Context, reason string) error {
	if err := e.scope.Settle(ctx); err != nil {
		return err
	}
	f := &follower[T]{election: e}
	if err := f.until(ctx, func(s *electionState) bool { return !s.yielding() }); err != nil {
		return whileWaiting(f.state, err)
	}
	if f.state.leader == "" {
		return ErrNoLeader
	}
	leader := f.state.candidate(f.state.leader)
	return e.ask(ctx, leader, request{Reason: reason}, func(_ *client.Session, stored bool) error {
		if !stored {
			return nil
		}
		if err := e.awaitEnd(ctx, leader); err != nil {
			return fmt.Errorf("%w: %w", client.ErrUncertain, whileWaiting(f.state, err))
		}
		return nil
	})
}

// ask stores a request to the leader, calls wait, and withdraws the request. stored is false if the term has ended before.
func (e *Election[T]) ask(ctx context.Context, leader Candidate, req request, wait func(s *client.Session, stored bool) error) error {
	if !leader.Ours {
		return ErrUnheard
	}
	s, err := e.open(ctx)
	if err != nil {
		return err
	}
	key := e.keys.requests(leader.Term) + uuid.New().String()
	leads := client.CreateRevision(leader.Key).Equal(client.Revision(leader.Term))
	put := client.OpPut(key, encode(req), client.WithLease(s.ID()))
	defer e.withdraw(ctx, s, key)
	var res *client.TxnResult
	err = retry.Do(ctx, func() error { // nobody else has a key of that name
		res, err = e.client.Txn().If(leads).Then(put).Commit(client.WithReserve(ctx))
		return err
	})
	if err != nil {
		return err
	}
	return wait(s, res.Succeeded)
}

// whileWaiting adds to the error of a request what it was waiting for. s is the last state that it has seen, or nil.
func whileWaiting(s *electionState, err error) error {
	if s == nil || len(s.candidates) == 0 {
		return err
	}
	if s.leader != "" {
		return fmt.Errorf("waiting for the leader %q to step down: %w", s.candidate(s.leader).ID, err)
	}
	first, _ := s.first()
	next, _ := s.nextLeader()
	return fmt.Errorf("the last term has ended; waiting for the candidate %q to yield to %q: %w", s.candidate(first).ID, s.candidate(next).ID, err)
}

// withdraw deletes a step-down request, in the background if ctx has ended. If the cluster refuses that, the request ends
// with the term or the session.
func (e *Election[T]) withdraw(ctx context.Context, s *client.Session, key string) {
	task := e.scope.Start(func(context.Context) {
		_ = retry.Do(s.LeaseContext(), func() error {
			_, err := e.client.Delete(s.LeaseContext(), key)
			return err
		})
	})
	_ = task.Wait(ctx)
}

// awaitEnd returns when the leader's key is gone.
func (e *Election[T]) awaitEnd(ctx context.Context, leader Candidate) error {
	for kv, err := range follow.Key(ctx, e.client, leader.Key, nil) {
		if err != nil || kv == nil || fence.Token(kv.CreateRevision) != leader.Term {
			return err
		}
	}
	return nil
}

// listen passes the keys below a prefix to hear, for as long as the leader leads. A leader that
// may not watch is not asked, and leads all the same.
func (l *Leadership[T]) listen(ctx context.Context, rule *candidateRule, prefix string, known []client.KV) {
	c := l.election.client
	conf := follow.Config{Key: prefix, Range: client.Prefix(), Watch: []client.WatchOption{client.WithoutDeletes()}}
	for u, err := range follow.Held(ctx, c, conf, &client.GetResult{Revision: rule.revision, KVs: known}) {
		if err != nil && ctx.Err() == nil {
			reporter.For(c, l.Name()).Trouble("cannot watch for step-down requests", err)
		}
		for kv := range u.Written() {
			l.hear(rule, kv)
		}
	}
}

// hear judges a key beside the candidates: a request to us, or the record of one
// who preempts.
func (l *Leadership[T]) hear(rule *candidateRule, kv client.KV) {
	keys := l.election.keys
	if strings.HasPrefix(kv.Key, keys.requests(l.Term())) {
		var req request
		if json.Unmarshal(kv.Value, &req) != nil {
			return
		}
		if req.To != "" {
			l.handOverRequested.Store(true)
		}
		l.stepDown(&StepDown{Kind: ErrAsked, Reason: req.Reason, To: req.To})
		return
	}
	id, ok := keys.recordID(kv.Key)
	if !ok || rule.named.protects(id) {
		return
	}
	rec := decodeRecord(kv.Value)
	if !rec.Preempts || rec.Priority <= l.election.record.Priority {
		return
	}
	// A record alone outranks nobody.
	term, err := rule.stands(l.ctx, id, 0)
	if err != nil || term == 0 {
		return
	}
	if rec.ID != "" {
		id = rec.ID
	}
	l.stepDown(&StepDown{Kind: ErrPreempted, Reason: "candidate " + id})
}

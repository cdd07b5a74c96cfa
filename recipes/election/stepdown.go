package election

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/google/uuid"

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
// over to the next candidate. One from Campaign receives the request from StepDownRequested. It is a wait.
//
// The request is attached to the caller's session, and is withdrawn if ctx ends first. The leader may already have
// received it, so ctx's error then also matches [client.ErrUncertain].
//
// Errors include [ErrNoLeader], [ErrUnheard] if the leader is an etcd client, and ctx's error.
func (e *Election[T]) RequestStepDown(ctx context.Context, reason string) error {
	if err := e.request(ctx, request{Reason: reason}); err != nil {
		return fmt.Errorf("ask the leader of %q to step down: %w", e.name, err)
	}
	return nil
}

// RequestHandOver is like RequestStepDown, but asks the leader to hand over to the candidate with the ID to. It returns
// [ErrNoCandidate] if no other candidate has that ID. It is a wait.
func (e *Election[T]) RequestHandOver(ctx context.Context, to, reason string) error {
	if err := e.request(ctx, request{Reason: reason, To: to}); err != nil {
		return fmt.Errorf("ask the leader of %q to hand over to %q: %w", e.name, to, err)
	}
	return nil
}

func (e *Election[T]) request(ctx context.Context, req request) error {
	if err := e.scope.Settle(ctx); err != nil {
		return err
	}
	r, err := e.readState(ctx)
	if err != nil {
		return err
	}
	if r.leader == "" {
		return ErrNoLeader
	}
	leader, known := r.candidate(r.leader), req.To == ""
	for _, c := range r.ordered() {
		known = known || c.answersTo(req.To) && c.Key != leader.Key
	}
	switch {
	case !known:
		return ErrNoCandidate
	case !leader.Ours:
		return ErrUnheard
	}
	s, err := e.open(ctx)
	if err != nil {
		return err
	}
	key := e.keys.requests(leader.Term) + uuid.NewString()
	leads := client.CreateRevision(leader.Key).Equal(client.Revision(leader.Term))
	put := client.OpPut(key, encode(req), client.WithLease(s.ID()))
	defer e.withdraw(ctx, s, key)
	var res *client.TxnResult
	err = retry.Do(ctx, func() error { // nobody else has a key of that name
		res, err = e.client.Txn().If(leads).Then(put).Commit(client.WithReserve(ctx))
		return err
	})
	if err != nil || !res.Succeeded {
		return err // nil: it does not lead any more
	}
	if err := e.awaitEnd(ctx, leader); err != nil { // the leader may have received the request
		return fmt.Errorf("%w: %w", client.ErrUncertain, err)
	}
	return nil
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
		if json.Unmarshal(kv.Value, &req) == nil {
			l.stepDown(&StepDown{Kind: ErrAsked, Reason: req.Reason, To: req.To})
		}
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

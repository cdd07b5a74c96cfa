package client

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client/hooks"
)

// Hooks returns Config.Hooks, to which recipes report. It is for the recipes only, and may change in any release.
func (c *Client) Hooks() hooks.Set { return c.core.cfg.Hooks }

// outcomes classifies errors. The first match counts, so the more specific come first.
var outcomes = []struct {
	err     error
	outcome hooks.Outcome
}{
	{ErrUncertain, hooks.Uncertain},
	{ErrClusterChanged, hooks.ClusterChanged},
	{ErrSessionExpired, hooks.SessionExpired},
	{ErrSessionRevoked, hooks.SessionRevoked},
	{ErrSessionClosed, hooks.Closed},
	{ErrClosed, hooks.Closed},
	{ErrNoSpace, hooks.NoSpace},
	{context.Canceled, hooks.Canceled},
	{ErrUnavailable, hooks.Unavailable},
	{ErrNoLeader, hooks.Unavailable},
	{ErrOverloaded, hooks.Unavailable},
	{context.DeadlineExceeded, hooks.Timeout},
}

// OutcomeOf classifies a client or context error for hooks. It is for the recipes only, and may change in any release.
//
// It returns hooks.OK for nil, and hooks.Failed if no more specific outcome applies.
func OutcomeOf(err error) hooks.Outcome {
	if err == nil {
		return hooks.OK
	}
	for _, o := range outcomes {
		if errors.Is(err, o.err) {
			return o.outcome
		}
	}
	return hooks.Failed
}

// observe reports the session to the hooks until it ends. That takes a goroutine, so
// that a slow hook cannot delay renewals.
func (s *Session) observe() {
	set := s.core.cfg.Hooks
	if set.Begin == nil {
		return
	}
	ctx := context.Background()
	s.core.start(func() {
		_, end := set.Start(ctx, hooks.Activity{Kind: hooks.Hold, Recipe: hooks.Session})
		var endSuspect func(hooks.Result)
		for state := range s.States(ctx) {
			switch {
			case state == Suspect:
				_, endSuspect = set.Start(ctx, hooks.Activity{Kind: hooks.Suspect, Recipe: hooks.Session})
			case state == Active && endSuspect != nil:
				endSuspect(hooks.Result{Outcome: hooks.OK})
				endSuspect = nil
			}
		}
		<-s.ctx.Done() // the state is Lost a moment before the cause is known
		result := hooks.Result{Outcome: OutcomeOf(s.Err()), Err: s.Err()}
		if endSuspect != nil {
			endSuspect(result)
		}
		if result.Outcome == hooks.Closed {
			result = hooks.Result{Outcome: hooks.OK}
		}
		end(result)
	})
}

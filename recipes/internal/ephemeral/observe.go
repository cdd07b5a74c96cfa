package ephemeral

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

// observe reports each period in which the key exists as a hold, until the Key ends.
func (k *Key) observe() {
	var hold report.Span
	var held state // when hold began
	for {
		s, changed := k.snapshot()
		ended := k.ctx.Err() != nil
		if hold.On() && (ended || s.liveRev() == 0 || s.session != held.session) {
			k.endHold(hold, held, s)
			hold = report.Span{}
		}
		if ended {
			return
		}
		if !hold.On() && s.liveRev() != 0 {
			held = s
			_, hold = k.cfg.Recipe.Begin(k.ctx, k.cfg.Client, hooks.Activity{Kind: hooks.Hold, Name: k.cfg.Name})
		}
		select {
		case <-changed:
		case <-k.ctx.Done():
		}
	}
}

// endHold ends the hold that began in the state held.
func (k *Key) endHold(hold report.Span, held, now state) {
	switch cause := context.Cause(k.ctx); {
	case held.session.Err() != nil:
		hold.End(held.session.Err())
	case errors.Is(cause, k.cfg.Removed), now.hidden:
		hold.End(nil)
	case cause != nil:
		hold.End(cause)
	default:
		hold.EndAs(hooks.Deleted, errDeleted)
	}
}

var errDeleted = errors.New("key was deleted or replaced")

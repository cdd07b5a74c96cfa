package ephemeral

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

// observe reports each period in which the key exists as a hold, until the Key ends.
func (k *Key) observe() {
	var hold *report.Held
	var held state // when hold began
	for {
		s, changed := k.snapshot()
		ended := k.ctx.Err() != nil
		if hold != nil && (ended || s.liveRev() == 0 || s.session != held.session || s.losses != held.losses) {
			k.endHold(hold, held, s)
			hold = nil
		}
		if ended {
			return
		}
		if hold == nil && s.liveRev() != 0 {
			held = s
			hold = new(k.cfg.Recipe.BeginHold(k.ctx, k.cfg.Client, k.cfg.Name))
		}
		select {
		case <-changed:
		case <-k.ctx.Done():
		}
	}
}

// endHold ends the hold that began in the state held.
func (k *Key) endHold(hold *report.Held, held, now state) {
	switch cause := context.Cause(k.ctx); {
	case held.session.Err() != nil:
		hold.End(held.session.Err())
	case errors.Is(cause, k.cfg.Removed), now.hidden:
		hold.End(nil)
	case cause != nil:
		hold.End(cause)
	case now.losses == held.losses: // it was hidden for a moment
		hold.End(nil)
	default:
		hold.EndAs(hooks.Deleted, errDeleted)
	}
}

var errDeleted = errors.New("key was deleted or replaced")

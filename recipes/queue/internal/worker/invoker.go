package worker

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

// call calls the handler once.
func (j *job) call(ctx context.Context, a *Attempt) error {
	if j.member.conf.Pull && j.slot.Hung() { // so the caller cannot take another delivery
		return fmt.Errorf("%w: %w, in an earlier attempt", ErrTimeout, attempt.ErrAbandoned)
	}
	defer j.member.gate.Enter(ctx)() // a message that may crash the process runs alone
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	a.tx, a.Result = nil, nil
	call := attempt.Call{
		ID: j.item.Job, Timeout: cmp.Or(time.Duration(j.item.Timeout)*time.Millisecond, j.member.conf.Timeout),
		Session: j.member.session,
		Handler: func(ctx context.Context) error {
			a.ctx = ctx
			return a.handler.Handle(ctx)
		},
	}
	if j.member.conf.Pull {
		return j.deliver(ctx, call)
	}
	return j.slot.Call(ctx, call)
}

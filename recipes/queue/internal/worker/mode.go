package worker

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// conflictsMax is the count of repeats up to which a job keeps its slot after a conflict. Later ones wait in the store.
const conflictsMax = 64

// callAndCommit calls the handler and commits its transaction, both again after a conflict. If committed is true, the
// job has ended, and the result's Refused is nil or ErrCancelled.
func (j *job) callAndCommit(ctx context.Context, a *Attempt) (r attempt.Result, committed bool) {
	for conflicts := 0; ; conflicts++ {
		r = attempt.Result{Err: j.call(ctx, a)}
		if r.Err == nil && a.resultBytes() > len(j.item.Payload) && j.member.space.HasQuota(ctx, a.resultBytes()) {
			a.Tx() // the result then gets only the handlers' part of the reserve
		}
		switch {
		case r.Err == nil && a.tx != nil:
			committed, r.Refused = j.commit(a)
		case !j.member.conf.Pull && a.metConflict(r.Err):
			r = attempt.Result{Refused: r.Err}
		default:
			return r, false
		}
		if !errors.Is(r.Refused, client.ErrConflict) || j.member.conf.Pull || j.item.Repeats >= conflictsMax {
			return r, committed
		}
		if !retry.Pause(j.ctx, conflicts) || !j.awaitRates(func() bool { return j.ctx.Err() == nil }) {
			return r, false
		}
		j.repeat(r.Refused)
	}
}

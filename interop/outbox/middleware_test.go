package outbox_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/interop/internal/database"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestMiddlewareRunsOnceAndCanRefuseAfterNext(t *testing.T) {
	t.Parallel()
	r := newRig(t, database.PostgreSQL)
	var refusal error
	b := r.queue("mail", queue.WithEnqueueMiddleware(func(next queue.EnqueueFunc) queue.EnqueueFunc {
		return func(ctx context.Context, jobs []*queue.Outgoing) error {
			jobs[0].Payload = append(jobs[0].Payload, '!')
			return errors.Join(next(ctx, jobs), refusal)
		}
	}))
	tx := r.begin(b, "accepted")
	refusal = errors.New("refusal")
	require.ErrorIs(r, b.add(r.ctx, tx, "refused"), refusal)
	require.NoError(r, tx.Commit())

	r.start(b.Run)
	r.awaitWaiting(0)
	r.requireStored(b, "accepted!")
	require.Equal(r, []hooks.Outcome{hooks.Staged, hooks.Failed}, r.hooks.sends.all())
}

//go:build integration

package holds

import (
	"context"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const neighborName = "other"

// neighbor is something else that the holder's process holds. A slow one keeps the lease alive after the holder has finished.
type neighbor struct {
	name  string
	start func(*trial)
}

func (n neighbor) isNone() bool { return n.start == nil }

var neighbors = []neighbor{
	{name: "alone"},
	{name: "registration", start: keepRegistered},
	{name: "slow-function", start: runFunction(6 * time.Second)},
	{name: "hung-function", start: runFunction(forever)},
	{name: "leaked-handle", start: leakHandle},
	{name: "slow-job", start: runJob},
	{name: "other-session", start: runInOtherSession},
}

func keepRegistered(tr *trial) {
	_, err := discovery.Register(tr.ctx, tr.holder.client, discovery.Instance[int]{Service: neighborName, Addr: "a.invalid:80"})
	require.NoError(tr.t, err)
}

// stopSlowly returns need after the end of ctx, or with the trial.
func (tr *trial) stopSlowly(ctx context.Context, need time.Duration) error {
	<-ctx.Done()
	backoff.Sleep(tr.ctx, need)
	return ctx.Err()
}

func runFunction(need time.Duration, opts ...lock.Option) func(*trial) {
	return func(tr *trial) {
		l := lock.New(tr.holder.client, neighborName, opts...)
		tr.start(func() {
			_ = l.Do(tr.ctx, func(ctx context.Context, _ *lock.Held) error { return tr.stopSlowly(ctx, need) })
		})
	}
}

func runInOtherSession(tr *trial) {
	session, err := tr.holder.client.NewSession(tr.ctx)
	require.NoError(tr.t, err)
	runFunction(6*time.Second, lock.WithSession(session))(tr)
}

func leakHandle(tr *trial) {
	_, err := lock.New(tr.holder.client, neighborName).Acquire(tr.ctx)
	require.NoError(tr.t, err)
}

func runJob(tr *trial) {
	q, err := queue.Open[int](tr.ctx, tr.holder.client, neighborName, queue.WithShards(1))
	require.NoError(tr.t, err)
	_, err = q.Enqueue(tr.ctx, 0)
	require.NoError(tr.t, err)
	handle := func(ctx context.Context, _ *queue.Job[int]) error { return tr.stopSlowly(ctx, 4*time.Second) }
	tr.start(func() { _ = q.Run(tr.ctx, handle, queue.WithDrainTimeout(0)) })
}

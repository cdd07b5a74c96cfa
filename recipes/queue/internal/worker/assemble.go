package worker

import (
	"context"

	"github.com/google/uuid"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

func (w *Worker) newMember(ctx context.Context, session *client.Session, queue *store.Queue, delayed *scheduler.DelayedGroups, memory *memory) *member {
	conf := w.conf.Scheduler
	conf.Delayed = delayed
	conf.Memory = memory
	if conf.ID, conf.Limits.Lanes = uuid.NewString(), queue.Lanes; w.conf.Enough != nil {
		conf.ID = scheduler.TransientID(conf.ID)
	}
	m := &member{
		Worker: w, id: conf.ID, session: session, queue: queue, scheduler: scheduler.New(conf), memory: memory,
		events: make(chan func(), eventsMax), jobs: make(map[scheduler.Job]*job), watches: make(map[int]*shardWatch),
	}
	m.ctx, m.cancel = context.WithCancelCause(client.WithReserve(context.Background()))
	m.jobsCtx, m.cancelJobs = context.WithCancelCause(context.WithoutCancel(ctx))
	m.completer = &completer{
		do: queue.Do, leases: w.conf.Store.Leases, full: w.storeFull, respond: m.respond, wake: wakeup.New(),
		waitForSpace: func() bool { return m.jobsCtx.Err() == nil }, // no longer than for the jobs
	}
	return m
}

package worker

import (
	"context"
	"os"

	"github.com/google/uuid"

	"github.com/latchkey-go/latchkey/client"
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
		jobs: make(map[scheduler.Job]*job), life: newLifetime(ctx),
	}
	st := w.conf.Store
	m.mailbox = newMailbox(w.wake, m.life.requests.Done())
	watcher := &watcher{client: st.Client, epoch: queue.Epoch, life: m.life, loop: m.mailbox}
	m.sender = newSender(senderConfig{do: queue.Do, leases: st.Leases, life: m.life, loop: m.mailbox, reportFull: w.storeFull})
	m.feeds = newShardFeeds(shardFeedsConfig{ctx: m.life.requests, client: st.Client, watch: watcher.watch})
	m.fleet = &fleetFeed{scheduler: m.scheduler, queue: queue, watch: watcher.watch, life: m.life, trouble: w.trouble, cancelJob: m.cancelJob}
	info := store.WorkerInfo{
		Version: store.WorkerVersion, Host: w.host, PID: os.Getpid(), Concurrency: w.conf.Concurrency, Timeout: w.conf.Timeout.Milliseconds(),
	}
	m.presence = &presence{conf: presenceConfig{
		id: m.id, info: info, session: session, client: st.Client, queue: queue, subject: st.Subject(), life: m.life,
		abandoned: w.slots.pool.Abandoned, abandonedChanged: w.abandonedChanged,
	}}
	return m
}

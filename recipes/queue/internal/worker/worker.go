package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// trimTimeout limits how long trimming delays the end of a guest.
const trimTimeout = 2 * time.Second

// Config configures a Worker.
type Config struct {
	Store *store.Store
	// Client has the hooks, and the namespace of the handlers' transactions.
	Client *client.Client
	// Session is that of the store's configuration, if it has one. Its loss ends the worker.
	Session *client.Session
	// Scheduler lacks the ID, Delayed, Memory and the number of lanes, which each member sets.
	Scheduler    scheduler.Config
	Concurrency  int
	DrainTimeout time.Duration
	// Timeout and MaxAttempts apply to jobs that do not have their own.
	Timeout     time.Duration
	MaxAttempts int
	Backoff     func(failures int) time.Duration

	// NewHandler returns the handler of one attempt. It is called on the loop.
	NewHandler func(*Attempt) Handler
	// Lost, if set, is called with the number of jobs that were running when a member ended.
	Lost func(jobs int)

	// Pull starts jobs only as [Worker.Want] asks for them.
	Pull bool
	// Enough, if set, makes the worker a guest, which stops claiming when the channel is closed.
	Enough <-chan struct{}
	// EndDrain, if set, ends a drain before its timeout when the channel is closed.
	EndDrain <-chan struct{}
}

// Handler handles one attempt. Started and Ended are called on the loop.
type Handler interface {
	Started(waited time.Duration)
	// Handle is called again after each conflict of its transaction.
	Handle(ctx context.Context) error
	Ended(took time.Duration, err error)
}

// Worker is what the successive members of one call of Run, Jobs or Receive share.
type Worker struct {
	conf      Config
	slots     *slots
	repeats   *attempt.Repeats
	gate      *attempt.Gate
	space     *space.Guard
	host      string
	acquitter *acquitter
	// last is the latest member, until deleteLastMember.
	last     *member
	attempts int64        // that have started; it belongs to the current loop
	buried   bool         // it has made a dead letter; it belongs to the current loop
	wanted   atomic.Int64 // jobs that Want has asked for and that have not started

	wake             wakeup.Signal // of the loop
	abandonedChanged wakeup.Signal
}

// New returns a worker that has not joined the fleet yet.
func New(conf Config) *Worker {
	w := &Worker{conf: conf, wake: wakeup.New(), abandonedChanged: wakeup.New()}
	w.host, _ = os.Hostname() // only for display
	w.gate = attempt.GateOf(conf.Client)
	w.space = space.Of(conf.Store.Client, schema.DataPrefixes...)
	w.repeats = &attempt.Repeats{Consumer: conf.Store.Subject()}
	w.acquitter = &acquitter{leases: conf.Store.Leases, epoch: conf.Client.Epoch}
	w.slots = newSlots(attempt.Config{
		Size: conf.Concurrency, ErrTimeout: ErrTimeout, Log: conf.Store.Log,
		Hooks: conf.Client.Hooks(), Activity: hooks.Activity{Recipe: hooks.Queue, Name: conf.Store.Name},
		Changed: func() {
			w.wake.Notify()
			w.abandonedChanged.Notify()
		},
	})
	return w
}

// Want asks a pulling worker for n more jobs. It is safe for concurrent use.
func (w *Worker) Want(n int) {
	w.wanted.Add(int64(n))
	w.wake.Notify()
}

// Run works until ctx ends, drains, and returns nil. It joins the fleet again after each transient error. It must be
// called once.
func (w *Worker) Run(ctx context.Context) error {
	if w.conf.Enough == nil {
		defer w.conf.Store.Dead.Start(ctx)()
	} else {
		defer w.trimOnce(ctx)
	}
	defer w.conf.Store.Tally.Start(ctx)()
	defer w.deleteLastMember()
	var lost error // of a session that cannot be replaced
	err := retry.Loop(ctx, w.trouble, func() error {
		err := w.runMember(ctx)
		if session := w.conf.Session; err != nil && session != nil {
			if lost = session.Err(); lost == nil && errors.Is(err, client.ErrLeaseNotFound) { // which the session will learn
				lost = fmt.Errorf("%w: %w", client.ErrSessionLost, err)
			}
		}
		if lost != nil {
			return nil
		}
		return err
	})
	if ctx.Err() != nil {
		return nil
	}
	return cmp.Or(lost, err)
}

// trimOnce enforces the limits of the dead letters if the worker has added one. It is for a guest, which ends too soon
// to trim in the background.
func (w *Worker) trimOnce(ctx context.Context) {
	if !w.buried {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), trimTimeout)
	defer cancel()
	if _, err := w.conf.Store.Dead.Trim(ctx); err != nil {
		w.conf.Store.Subject().Trouble("cannot trim dead letters", err)
	}
}

// trouble reports a transient error, unless the client is being closed.
func (w *Worker) trouble(err error) {
	if w.conf.Client.Closed() {
		return
	}
	w.conf.Store.Subject().Warn("worker was interrupted; retrying", err)
}

// deleteLastMember deletes the keys of the member that has ended, if the end of its session has kept leave from that.
func (w *Worker) deleteLastMember() {
	m := w.last
	w.last = nil
	if m == nil || m.session.LeaseContext().Err() == nil {
		return
	}
	m.presence.leaveLostSession(m.late.ended(m.session))
}

// runMember joins the fleet, and works until ctx ends and it has drained, or until an error.
func (w *Worker) runMember(ctx context.Context) error {
	// Claims must succeed on a full store, or it would stay full.
	reserve := client.WithReserve(ctx)
	session, err := w.conf.Store.Session(reserve)
	if err != nil {
		return err
	}
	queue, err := w.conf.Store.Ensure(reserve)
	if err != nil {
		return err
	}
	err = w.acquitter.writePending(reserve, queue)
	if err != nil {
		return err
	}
	w.deleteLastMember() // after the acquittals, so that the workers that adopt its jobs find them
	delayed, release := holdDelayed(w.conf.Store.Client, queue)
	defer release()
	memory, releaseMemory := holdMemory(w.conf.Store.Client, queue)
	defer releaseMemory()
	memory.prune(time.Now()) // a guest ends before its first upkeep
	m := w.newMember(ctx, session, queue, delayed, memory)
	w.last = m
	defer lifecycle.Outlast(session)()
	defer m.presence.leave() // also after an error, so that others adopt its claims although the session lives on
	defer m.life.close()
	defer m.life.followSession(session)()
	if err = m.presence.join(reserve); err == nil {
		err = m.loop(m.life.work)
	}
	if err != nil && session.Err() != nil || lifecycle.Closing(session) {
		// Also if it was closed on purpose: the request for the next session tells whether the cause is permanent.
		return fmt.Errorf("%w: %s", client.ErrSessionLost, session.Err().Error())
	}
	return err
}

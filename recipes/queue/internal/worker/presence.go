package worker

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// presenceConfig is what a presence needs.
type presenceConfig struct {
	id      string           // of the member
	info    store.WorkerInfo // the value of the worker key, without Since and Abandoned
	session *client.Session
	client  *client.Client // has the queue's namespace
	queue   *store.Queue
	tally   *store.Tally
	subject report.Subject
	life    *lifetime
	// abandoned returns the number of handlers that hang. abandonedChanged is notified when that number changes.
	abandoned        func() int
	abandonedChanged wakeup.Signal
}

// presence writes the keys that show a member to the other workers and to operators. All have the session's lease:
//
//   - The worker key says that the member is alive. While it exists, no other worker adopts the member's claims.
//   - The starts key has the start times of long attempts.
//   - The fence key exists only if a request of join has failed. Such a request may be delayed, arrive after leave, and
//     create a worker key that is never deleted. So join's requests have the condition that the fence key is missing.
//
// Its methods are called on the loop's goroutine.
type presence struct {
	conf presenceConfig

	workerKey keyState
	hasStarts bool // the starts key may exist
}

// keyState is what join has learned about the worker key.
type keyState uint8

const (
	keyNotCreated keyState = iota
	keyUncertain           // the request has had no response, and may still be executed
	keyCreated
)

// join creates the worker key, and starts a task that keeps its value up to date. The same request initializes the time of
// the queue's last success, from which a stall is measured, if the queue has no such time yet.
func (p *presence) join(ctx context.Context) error {
	since := time.Now().UTC()
	notFenced := []client.Compare{client.Missing(p.fenceKey())}
	put := p.putWorkerKey(since)
	ops := []client.Op{put}
	err := retry.Do(ctx, func() error {
		createKey := client.OpTxn(notFenced, ops, nil)
		initLastSuccess := store.InitSuccess(time.Now())
		_, err := p.conf.queue.Write(ctx, createKey, initLastSuccess)
		// From the second try on, also create the fence key. A delayed earlier request then fails notFenced.
		ops = []client.Op{put, p.putFenceKey()}
		return err
	})
	if errors.Is(err, client.ErrUncertain) {
		p.workerKey = keyUncertain
	}
	if err != nil {
		return err
	}
	p.workerKey = keyCreated
	p.conf.life.tasks.Go(func() { p.publishAbandoned(since) })
	return nil
}

func (p *presence) putWorkerKey(since time.Time) client.Op {
	info := p.conf.info
	info.Since = since
	info.Abandoned = p.conf.abandoned()
	return p.putWithLease(schema.WorkerKey(p.conf.id), info.Encode())
}

// fenceKey has the form of a producer's key, which fences that producer's delayed requests in a similar way.
func (p *presence) fenceKey() string {
	return schema.ProducerKey(p.conf.id)
}

func (p *presence) putFenceKey() client.Op {
	return p.putWithLease(p.fenceKey(), nil)
}

func (p *presence) putWithLease(key string, value []byte) client.Op {
	return client.OpPut(key, value, client.WithLease(p.conf.session.ID()))
}

// publishAbandoned rewrites the worker key whenever the number of hanging handlers changes, until the member ends.
func (p *presence) publishAbandoned(since time.Time) {
	ctx := p.conf.life.requests
	for p.conf.abandonedChanged.Wait(ctx) {
		// A permanent error is ignored, because the member's watches report it too.
		_ = retry.Loop(ctx, nil, func() error {
			return p.writeIfPresent(p.putWorkerKey(since))
		})
	}
}

// publishStarts starts a task that writes the starts key. The task calls failed after an error.
func (p *presence) publishStarts(value []byte, failed func()) {
	p.hasStarts = true
	p.conf.life.tasks.Go(func() {
		err := p.writeIfPresent(p.putWithLease(schema.StartsKey(p.conf.id), value))
		if err != nil {
			failed()
		}
	})
}

// writeIfPresent executes put if the worker key exists, so that a delayed request creates no key after leave.
func (p *presence) writeIfPresent(put client.Op) error {
	present := client.Exists(schema.WorkerKey(p.conf.id))
	_, err := p.conf.queue.Txn().If(present).Then(put).Commit(p.conf.life.requests)
	return err
}

// leave deletes the worker key and the starts key, and waits for RequestTimeout at most. A slow or refused deletion
// continues in the background until the session's lease ends.
func (p *presence) leave() {
	ctx := p.conf.session.LeaseContext()
	deleteKeys := func() error { return p.deleteKeys(ctx) }
	tried := make(chan struct{})
	err := p.conf.client.Go(func(context.Context) {
		err := retry.Do(ctx, deleteKeys)
		if !p.keyRemainsAfter(err) {
			close(tried)
			return
		}
		p.conf.subject.Event("cannot remove the worker's key; retrying until the session ends", err)
		close(tried)
		_ = retry.Always(ctx, nil, deleteKeys)
	})
	if err != nil {
		return // the client is closed, which revokes the lease
	}
	select {
	case <-tried:
	case <-time.After(p.conf.session.Client().RequestTimeout()):
	}
}

// keyRemainsAfter reports whether the worker key may still exist, with a live lease, after deleteKeys has returned err.
func (p *presence) keyRemainsAfter(err error) bool {
	if err == nil || errors.Is(err, client.ErrClosed) {
		return false
	}
	return p.workerKey != keyNotCreated && p.conf.session.Err() == nil
}

// deleteKeys is one try of leave.
func (p *presence) deleteKeys(ctx context.Context) error {
	if p.workerKey == keyUncertain {
		_, err := p.conf.queue.Write(client.WithReserve(ctx), p.putFenceKey())
		if errclass.Outage.Has(err) {
			return err
		}
		// If the fence was refused, for example because the queue is deleted, the worker key must still be deleted.
	}
	err := p.deleteWorkerKey(ctx)
	if err == nil && p.hasStarts {
		_, err = p.conf.client.Delete(ctx, schema.StartsKey(p.conf.id))
	}
	return err
}

// deleteWorkerKey also stores the last success, if that is not stored yet. Otherwise the dead letters before that success
// would count towards a stall.
func (p *presence) deleteWorkerKey(ctx context.Context) error {
	key := schema.WorkerKey(p.conf.id)
	deleted, err := p.conf.tally.WriteWithSuccess(ctx, p.conf.queue, client.OpDelete(key))
	if deleted || errclass.Outage.Has(err) {
		return err
	}
	// There is no such success, or it was refused, for example by a full store.
	_, err = p.conf.client.Delete(ctx, key)
	return err
}

// leaveLostSession does the work of leave for a member whose session is lost. The lease can outlast the session, and
// the keys would delay the other workers until it expires. They are deleted in the background, once stopped is closed.
func (p *presence) leaveLostSession(stopped <-chan struct{}) {
	deleteWorkerKey := client.OpDelete(schema.WorkerKey(p.conf.id))
	deleteStartsKey := client.OpDelete(schema.StartsKey(p.conf.id))
	lifecycle.Remains{
		Client:  p.conf.client,
		Session: p.conf.session,
		Attempt: lifecycle.Commit(p.conf.client, deleteWorkerKey, deleteStartsKey),
		Stopped: stopped,
	}.Delete()
}

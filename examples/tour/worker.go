package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// names are the workers' names.
var names = []string{"ann", "bob", "cid", "dot"}

const (
	pace       = 20 * time.Millisecond // between two steps of a loop
	thinking   = 4 * time.Millisecond  // within a step, so that workers collide unless a recipe prevents it
	backlogMax = 4                     // jobs or messages by which a producer may be ahead
	burst      = 4                     // messages in one step
)

// crew owns the goroutines that use the recipes. The first error ends them all.
type crew struct {
	cancel   context.CancelCauseFunc
	finish   chan struct{} // closed when the loops are to start no more steps
	loops    sync.WaitGroup
	services sync.WaitGroup
}

// serve runs a call that lasts until the crew's context ends.
func (w *crew) serve(recipe string, call func() error) {
	w.services.Go(func() {
		if err := call(); err != nil {
			w.cancel(fmt.Errorf("%s: %w", recipe, err))
		}
	})
}

// repeat calls step with 0, 1, 2 and so on. Finishing interrupts no step, so the outcome of the last one is known.
func (w *crew) repeat(ctx context.Context, recipe string, step func(ctx context.Context, n int) error) {
	w.loops.Go(func() {
		for n := 0; pause(ctx, pace) == nil; n++ {
			select {
			case <-w.finish:
				return
			default:
			}
			if err := step(ctx, n); err != nil {
				w.cancel(fmt.Errorf("%s: %w", recipe, err))
			}
		}
	})
}

// whileWorking runs the chapters while the workers use all recipes, and then lets them finish the backlog.
func (t *tour) whileWorking(ctx context.Context, chapters ...func(context.Context) error) (err error) {
	clients := make(map[string]*client.Client)
	ctx, cancel := context.WithCancelCause(ctx)
	w := &crew{cancel: cancel, finish: make(chan struct{})}
	defer func() {
		err = cmp.Or(context.Cause(ctx), err) // an interrupt or a worker's error explains what has failed after it
		cancel(nil)
		w.loops.Wait()
		w.services.Wait()
		for _, c := range clients {
			err = errors.Join(err, c.Close())
		}
	}()

	w.serve("watch", func() error { return t.log.follow(ctx, t.client) })
	for _, name := range names {
		c, err := connect(t.cluster.Endpoints())
		if err != nil {
			return err
		}
		clients[name] = c
		w.repeat(ctx, "lock", func(ctx context.Context, _ int) error { return t.count(ctx, c, name) })
		w.serve("election", func() error { return schedule(ctx, c, name) })
		w.serve("queue", func() error { return bookInvoices(ctx, c, name) })
		w.serve("topic", func() error { return shipOrders(ctx, c) })
	}
	w.repeat(ctx, "queue", t.submit)
	w.repeat(ctx, "topic", t.place)
	w.repeat(ctx, "barrier", func(ctx context.Context, _ int) error { return t.meet(ctx, clients) })

	for _, chapter := range chapters {
		if err := chapter(ctx); err != nil {
			return err
		}
	}
	close(w.finish)
	w.loops.Wait()
	err = t.log.wait(ctx, func(o observed) bool { return len(o.booked) >= len(o.submitted) && len(o.shipped) >= len(o.placed) })
	if err != nil && !errors.Is(err, errStuck) { // the checks name what is missing
		return err
	}
	return t.log.catchUp(ctx, t.client)
}

// count increments the number once, and records the tenure.
func (t *tour) count(ctx context.Context, c *client.Client, worker string) error {
	db := &visit{store: t.store}
	err := increment(ctx, c, worker, db)
	if db.tenure.token != 0 {
		db.tenure.recorded = err == nil
		t.log.record(func(o *observed) { o.held = append(o.held, db.tenure) })
	}
	if client.IsTransient(err) { // the leader has died with the record in flight
		return nil
	}
	return err
}

func (t *tour) submit(ctx context.Context, n int) error {
	in := invoice{Number: n}
	if err := submitInvoice(ctx, t.client, in); err != nil {
		return err
	}
	t.log.record(func(o *observed) { o.submitted = append(o.submitted, in) })
	return t.log.wait(ctx, func(o observed) bool { return len(o.submitted)-len(o.booked) < backlogMax })
}

// place publishes several orders of one customer without a pause, so that they could overtake each other.
func (t *tour) place(ctx context.Context, n int) error {
	for i := range burst {
		next := order{Customer: fmt.Sprintf("customer-%d", n%5), Number: n*burst + i}
		if err := placeOrder(ctx, t.client, next); err != nil {
			return err
		}
		t.log.record(func(o *observed) { o.placed = append(o.placed, next) })
	}
	return t.log.wait(ctx, func(o observed) bool { return len(o.placed)-len(o.shipped)+burst <= backlogMax })
}

// meet runs one round of the barrier. The workers arrive, and finish, one after the other.
func (t *tour) meet(ctx context.Context, clients map[string]*client.Client) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	round := make([]passage, len(names))
	var parties sync.WaitGroup
	for i, name := range names {
		parties.Go(func() {
			delay := time.Duration(i) * thinking
			time.Sleep(delay)
			p := passage{worker: name, arrived: time.Now()}
			err := together(ctx, clients[name], len(names), func(ctx context.Context) error {
				p.started = time.Now()
				err := pause(ctx, delay)
				p.finished = time.Now()
				return err
			})
			if err != nil {
				cancel(err)
			}
			p.left = time.Now()
			round[i] = p
		})
	}
	parties.Wait()
	if err := context.Cause(ctx); err != nil {
		return err
	}
	t.log.record(func(o *observed) { o.rounds = append(o.rounds, round) })
	return nil
}

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// sleeper has taken the lock and lost its network.
type sleeper struct {
	client *client.Client
	held   *lock.Held
	count  int // what it read while it held the lock
}

// sleeperTTL is how long the others have to wait for a holder that is gone.
const sleeperTTL = 2 * time.Second

// strand lets a new client take the lock, and cuts its network. Its tenure lasts as long as its handle then promises.
func (t *tour) strand(ctx context.Context, name string) (*sleeper, error) {
	network := newWire()
	c, err := client.New(client.Config{Endpoints: t.cluster.Endpoints(), SessionTTL: sleeperTTL, Dialer: network.dial})
	if err != nil {
		return nil, err
	}
	held, err := lock.New(c, "number").Acquire(ctx)
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	s := &sleeper{client: c, held: held, count: t.store.read()}
	network.cut()
	now := time.Now()
	remaining := held.Remaining()
	if remaining == 0 {
		s.close()
		return nil, lock.ErrLost
	}
	mine := tenure{worker: name, token: held.Token(), from: now, to: now.Add(remaining)}
	t.log.record(func(o *observed) { o.held = append(o.held, mine) })
	return s, nil
}

func (s *sleeper) close() {
	_ = s.client.Close() // without a network it cannot revoke its lease
}

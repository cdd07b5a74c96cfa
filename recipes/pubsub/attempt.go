package pubsub

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

const (
	// abandonAfter is how long a handler is waited for after its context has ended.
	abandonAfter = time.Second
	// slowCall is the duration from which a call of a handler counts as slow.
	slowCall = time.Second
)

var (
	// errAbandoned: the handler did not return after its context had ended.
	errAbandoned = errors.New("handler did not return after its context ended")
	// errLeft: the messages were not handled, and are left to the next owner.
	errLeft = errors.New("messages are left to the next owner")
)

// slots limits the handlers of one Run, over all its sessions. A handler keeps its
// slot until it returns, even if it was abandoned.
type slots struct {
	taken   chan struct{}
	waiting atomic.Int64
	freed   atomic.Uint64
}

func newSlots(n int) *slots { return &slots{taken: make(chan struct{}, n)} }

// take waits for a slot. It returns false if ctx ends first.
func (s *slots) take(ctx context.Context) bool {
	s.waiting.Add(1)
	defer s.waiting.Add(-1)
	select {
	case s.taken <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s *slots) free() {
	s.freed.Add(1)
	<-s.taken
}

// load decides whether a member is busy.
type load struct {
	busy  bool
	freed uint64 // of the slots, at the last tick
	ticks int    // in a row, at which messages waited and no slot was freed
}

// tick samples the slots. A member that is busy stays so until a slot is free.
func (l *load) tick(s *slots) (busy bool) {
	freed := s.freed.Load()
	switch {
	case len(s.taken) < cap(s.taken):
		l.busy, l.ticks = false, 0
	case freed != l.freed || s.waiting.Load() == 0:
		l.ticks = 0
	default:
		l.ticks++
		l.busy = l.busy || l.ticks >= busyTicks
	}
	l.freed = freed
	return l.busy
}

// handler handles the deliveries of an attempt.
type handler func(ctx context.Context, a *attempt) error

// attempt is one call of a handler.
type attempt struct {
	worker     *worker
	deliveries []*delivery
	span       report.Span
	state      atomic.Int32
	excused    atomic.Bool // its last Tx found the store full, which is not the message's fault
}

// The states of an attempt.
const (
	attemptRunning = iota
	attemptInTx
	attemptAbandoned
)

// call runs the handler in a slot. It returns soon after the handler's context has
// ended, even if the handler does not.
func (a *attempt) call(timeout time.Duration) error {
	w := a.worker
	slots := w.member.conf.slots
	if !slots.take(w.reading) {
		return errLeft
	}
	if !w.enter(a) {
		slots.free()
		return errLeft
	}
	defer w.exit(a)
	ctx := a.observe(w.ctx)
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, timeout, fmt.Errorf("%w after %v", ErrTimeout, timeout))
		defer cancel()
	}
	result := callback.Start(func() error {
		defer slots.free()
		return w.member.conf.handle(ctx, a)
	})
	var err error
	select {
	case err = <-result:
	case <-ctx.Done():
		err = a.await(result)
	}
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, ErrTimeout) && !errors.Is(err, cause) {
		return fmt.Errorf("%w: %w", cause, err)
	}
	return err
}

// await waits for a handler whose context has ended, and abandons it after a while.
func (a *attempt) await(result <-chan error) error {
	timer := time.NewTimer(abandonAfter)
	defer timer.Stop()
	select {
	case err := <-result:
		return err
	case <-timer.C:
	}
	if a.state.Swap(attemptAbandoned) == attemptInTx {
		// It holds the cursor. Giving up the claim fences its transaction.
		a.worker.cancel(errAbandoned)
		a.worker.endWrites()
	}
	return errAbandoned
}

// commitAll runs fn in a transaction that makes deliveries handled.
func (a *attempt) commitAll(ctx context.Context, ds []*delivery, fn func(tx *client.Tx) error) error {
	w := a.worker
	if err := w.lock(ctx); err != nil {
		return err
	}
	defer w.unlock()
	if w.failure() != nil || !a.state.CompareAndSwap(attemptRunning, attemptInTx) {
		return ErrLost
	}
	defer a.state.CompareAndSwap(attemptInTx, attemptRunning)
	fence := w.snapshot()
	value := w.snapshot(ds...)
	err := w.slot.update(ctx, value.encode(), fence.encode(), fn)
	a.excused.Store(errors.Is(err, client.ErrNoSpace))
	if err == nil {
		for _, d := range ds {
			d.done()
		}
		return nil
	}
	if errors.Is(err, errMoved) || errors.Is(err, ErrLost) || errors.Is(err, client.ErrUncertain) {
		w.cancel(err) // the cursor must be read again
		if !errors.Is(err, client.ErrUncertain) {
			err = errors.Join(ErrLost, err)
		}
	}
	return err
}

// part is the committer of one message of an attempt.
type part struct {
	attempt  *attempt
	delivery *delivery
}

func (p part) commit(ctx context.Context, _ Offset, fn func(tx *client.Tx) error) error {
	return p.attempt.commitAll(ctx, []*delivery{p.delivery}, fn)
}

func (p part) done(Offset) {
	if p.attempt.state.Load() != attemptAbandoned {
		p.delivery.done()
	}
}

// deliver decodes a message of an attempt. A value that does not decode is retried
// like any failure, since a newer program may take over and read it.
func (t *Topic[T]) deliver(a *attempt, d *delivery) (*Msg[T], error) {
	m, err := t.msg(d.message)
	if err != nil && d.message.damaged != nil {
		err = Dead(err)
	}
	m.Attempt, m.cursor = d.number(), part{a, d}
	return m, err
}

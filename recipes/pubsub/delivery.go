package pubsub

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// delivery is a message in the window of a worker. What changes is protected by the
// worker's mu.
type delivery struct {
	message *message
	worker  *worker
	at      sequence.Position // behind the message's commit
	last    bool              // of its commit, in its partition

	handled  bool
	failures int
	crashes  int
	retryAt  int64 // when the next attempt is due, in milliseconds since 1970
	// probing is non-nil while the stored cursor counts the attempt that is under way
	// as a crash, and is closed after it.
	probing chan struct{}
}

// number returns the number of the attempt that is under way.
func (d *delivery) number() int {
	d.worker.mu.Lock()
	defer d.worker.mu.Unlock()
	return d.failures + d.crashes + 1
}

// handle calls the handler until the message is handled or dead, or the worker ends.
func (d *delivery) handle() {
	w := d.worker
	defer d.survived()
	for pause := d.inheritedPause(); pause <= 0 || backoff.Sleep(w.reading, pause); {
		a := &attempt{worker: w, deliveries: []*delivery{d}}
		err := a.call(d.message.timeout(w.member.conf.timeout))
		if err == nil {
			d.done()
		}
		d.survived()
		if d.isHandled() || w.ctx.Err() != nil || errors.Is(err, errLeft) {
			a.report(err, false)
			return
		}
		var dead bool
		pause, dead = d.failed(err, a.excused.Load())
		a.report(err, dead)
		if dead {
			w.bury(d, err)
			return
		}
	}
}

// inheritedPause returns what is left of the backoff that an earlier owner began.
// The limit guards against that owner's clock.
func (d *delivery) inheritedPause() time.Duration {
	if d.retryAt == 0 {
		return 0
	}
	return min(time.Until(time.UnixMilli(d.retryAt)), 2*d.worker.member.conf.backoff(max(d.failures, 1)))
}

// failed counts a failure. It returns the pause before the next attempt, or that there is none.
func (d *delivery) failed(err error, excused bool) (pause time.Duration, dead bool) {
	w := d.worker
	var final *deadError
	dead = errors.As(err, &final)
	if excused && !dead {
		return retry.MaxPause, false
	}
	if dead = dead || d.failures+1 >= w.member.conf.maxAttempts; !dead {
		pause = w.member.conf.backoff(d.failures + 1)
	}
	w.mu.Lock()
	d.failures++
	d.retryAt = time.Now().Add(pause).UnixMilli()
	w.mu.Unlock()
	notify(w.dirty)
	return pause, dead
}

// survived ends the probe, if there is one: the process has outlived the attempt.
func (d *delivery) survived() {
	d.worker.mu.Lock()
	defer d.worker.mu.Unlock()
	if d.probing != nil {
		close(d.probing)
		d.probing = nil
	}
}

func (d *delivery) isHandled() bool {
	d.worker.mu.Lock()
	defer d.worker.mu.Unlock()
	return d.handled
}

func (d *delivery) done() {
	d.worker.mu.Lock()
	d.handled = true
	d.worker.mu.Unlock()
	d.worker.advance()
}

// advance moves the cursor past what was handled.
func (w *worker) advance() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for len(w.window) > 0 && w.window[0].handled {
		d := w.window[0]
		w.window[0] = nil
		w.window = w.window[1:]
		w.cur.After = d.message.offset
		if d.last {
			w.cur.Revision, w.cur.From = d.at.Revision, d.at.From
		}
		w.bytes -= d.message.bytes()
		notify(w.room)
	}
	w.handled++
	notify(w.dirty)
}

// idle notes how far the reader is, when nothing is left to handle.
func (w *worker) idle(at sequence.Position) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.window) == 0 && at.Revision > w.cur.Revision {
		w.cur.Revision, w.cur.From = at.Revision, at.From
	}
}

// snapshot returns the cursor as it is to be stored: with what was handled out of
// order, and with some more messages as if they were handled. The caller has the turn.
func (w *worker) snapshot(also ...*delivery) cursor {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cur.Seq++
	c := w.cur
	c.Acked, c.Failures, c.Crashes, c.Retries = nil, nil, nil, nil
	for _, d := range w.window {
		o := d.message.offset
		if d.handled || slices.Contains(also, d) {
			c.Acked = append(c.Acked, o)
			continue
		}
		c.Failures, c.Retries = with(c.Failures, o, d.failures), with(c.Retries, o, d.retryAt)
		if d.probing != nil {
			c.Crashes = with(c.Crashes, o, d.crashes+1)
		} else {
			c.Crashes = with(c.Crashes, o, d.crashes)
		}
	}
	w.keepLocked(&c)
	w.handled = 0
	return c
}

// keepLocked adds what the cursor that was found says of messages that were not
// read yet.
func (w *worker) keepLocked(c *cursor) {
	for _, o := range w.start.Acked {
		if o.Compare(w.reached) > 0 {
			c.Acked = append(c.Acked, o)
		}
	}
	c.Failures = withLater(c.Failures, w.start.Failures, w.reached)
	c.Crashes = withLater(c.Crashes, w.start.Crashes, w.reached)
	c.Retries = withLater(c.Retries, w.start.Retries, w.reached)
}

// withLater adds to m the entries of from that are after an offset.
func withLater[N int | int64](m, from map[string]N, after Offset) map[string]N {
	for text, n := range from {
		if o, err := ParseOffset(text); err == nil && o.Compare(after) > 0 {
			m = with(m, o, n)
		}
	}
	return m
}

// with adds an entry to m, unless n is zero.
func with[N int | int64](m map[string]N, o Offset, n N) map[string]N {
	if n == 0 {
		return m
	}
	if m == nil {
		m = make(map[string]N)
	}
	m[o.String()] = n
	return m
}

// lock takes the turn to write the cursor.
func (w *worker) lock(ctx context.Context) error {
	select {
	case w.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return retry.Why(ctx)
	}
}

func (w *worker) unlock() { <-w.turn }

// commit stores the cursor. The last one also gives the partition back.
func (w *worker) commit(last bool) error {
	if err := w.lock(w.writes); err != nil {
		return err
	}
	defer w.unlock()
	next := w.snapshot()
	if next.Open = !last; last {
		return w.slot.put(w.writes, next.encode(), client.OpDelete(w.member.group.keys.owner(w.partition)))
	}
	return w.slot.put(w.writes, next.encode())
}

// store stores the cursor when enough was handled or some time has passed, until
// the worker ends.
func (w *worker) store() {
	for {
		select {
		case <-w.dirty:
			w.wait()
		case <-w.check:
		case <-w.over:
			return
		}
		if w.failure() != nil {
			return
		}
		if err := w.commit(false); err != nil {
			w.cancel(err)
			return
		}
	}
}

// wait gives messages time to share a commit of the cursor.
func (w *worker) wait() {
	timer := time.NewTimer(commitPause)
	defer timer.Stop()
	for {
		w.mu.Lock()
		enough := w.handled >= commitMessages
		w.mu.Unlock()
		if enough {
			return
		}
		select {
		case <-w.dirty:
		case <-timer.C:
			return
		case <-w.check:
			return
		case <-w.over:
			return
		}
	}
}

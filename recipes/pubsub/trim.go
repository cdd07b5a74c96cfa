package pubsub

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

const (
	// trimPause is the time between the passes of all processes. It shrinks to
	// trimPauseMin so that there are agePasses in the maximum age, and when one
	// process has published a quarter of a size limit.
	trimPause    = 10 * time.Second
	trimPauseMin = 500 * time.Millisecond
	agePasses    = 20
	// trimTimeout limits a pass in the background.
	trimTimeout = time.Minute
)

// trimmer schedules the passes of one Topic object. Publishers and consumers make
// them, so a topic needs no process of its own.
type trimmer struct {
	topic    *topic
	opened   time.Time
	last     atomic.Int64 // start of the latest pass, as a time.Duration since opened
	messages atomic.Int64 // published here since the latest pass
	bytes    atomic.Int64
	started  atomic.Bool   // a publisher has started a pass
	turn     chan struct{} // capacity 1; held during a pass
}

// newTrimmer returns a trimmer whose first pass is due at once, unless the topic was just created.
func newTrimmer(t *topic, created bool) *trimmer {
	tr := &trimmer{topic: t, opened: time.Now(), turn: make(chan struct{}, 1)}
	if !created {
		tr.last.Store(int64(-trimPause))
	}
	return tr
}

// passDue reports whether a process makes a pass, given the time since its last one
// and what it has published since. The pass is skipped if another process has made
// one less than apart ago.
func passDue(r Retention, since time.Duration, messages, bytes int64) (apart time.Duration, due bool) {
	pause := r.pause()
	if r.Messages > 0 && messages > r.Messages/4 || r.Bytes > 0 && bytes > r.Bytes/4 {
		pause = trimPauseMin
	}
	return pause - pause/10, since >= pause
}

// due reports whether the last pass of all processes is long enough ago. A topic
// that turns over quickly for its size limit counts as one with a short maximum age,
// since publishers that are short-lived or many cannot tell from their own counts.
func (p *past) due(now int64, apart time.Duration) bool {
	h := &p.history
	if p.retention.sized() && len(h.Segments) > 0 {
		span := time.Duration(abs(now-h.Segments[0].At)+1) * time.Millisecond
		apart = min(apart, Retention{Age: span}.pause())
	}
	return abs(now-h.At) >= apart.Milliseconds()
}

// begin takes the turn if a pass is due. The caller must then call background.
func (tr *trimmer) begin() (apart time.Duration, ok bool) {
	since := time.Since(tr.opened) - time.Duration(tr.last.Load())
	apart, due := passDue(*tr.topic.retention.Load(), since, tr.messages.Load(), tr.bytes.Load())
	if !due {
		return 0, false
	}
	select {
	case tr.turn <- struct{}{}:
		return apart, true
	default:
		return 0, false
	}
}

// background makes a pass and gives up the turn. The next pass makes up for a failure.
func (tr *trimmer) background(ctx context.Context, apart time.Duration) {
	defer func() { <-tr.turn }()
	tr.last.Store(int64(time.Since(tr.opened)))
	limited, cancel := context.WithTimeout(ctx, trimTimeout)
	defer cancel()
	p, err := tr.topic.readPast(limited)
	if now := time.Now().UnixMilli(); err == nil && p.due(now, apart) {
		tr.messages.Store(0)
		tr.bytes.Store(0)
		_, err = (&pass{past: p, store: tr.topic}).run(limited, now)
	}
	// A consumer may have no permission to write.
	if err != nil && ctx.Err() == nil && !errors.Is(err, client.ErrPermissionDenied) && !errors.Is(err, client.ErrClosed) {
		tr.topic.trouble("trim", err)
	}
}

// start counts what was published and starts a pass if one is due. The pass
// outlives ctx. It reports whether this is the first pass of the object.
func (tr *trimmer) start(ctx context.Context, messages, bytes int) (first bool) {
	tr.messages.Add(int64(messages))
	tr.bytes.Add(int64(bytes))
	apart, ok := tr.begin()
	if !ok {
		return false
	}
	go tr.background(context.WithoutCancel(ctx), apart)
	return !tr.started.Swap(true)
}

// published is start, but waits for the first pass: the process may be about to exit.
func (tr *trimmer) published(ctx context.Context, messages, bytes int) {
	if tr.start(ctx, messages, bytes) {
		tr.wait(ctx)
	}
}

// wait returns when no pass is running or ctx ends, and after closeTimeout at the latest.
func (tr *trimmer) wait(ctx context.Context) {
	select {
	case <-time.After(closeTimeout):
	case tr.turn <- struct{}{}:
		<-tr.turn
	case <-ctx.Done():
	}
}

// keep makes passes for a consumer until stop is called, which waits for them.
func (tr *trimmer) keep(ctx context.Context) (stop func()) {
	return every(ctx, trimPauseMin, func(ctx context.Context) time.Duration {
		if apart, ok := tr.begin(); ok {
			tr.background(ctx, apart)
		}
		pause := tr.topic.retention.Load().pause()
		return pause/4 + rand.N(pause/4)
	})
}

// every calls f on a new goroutine after a delay, and again after each delay that f
// returns. stop ends f's context and waits for it.
func every(ctx context.Context, first time.Duration, f func(context.Context) time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for delay := first; backoff.Sleep(ctx, delay); {
			delay = f(ctx)
		}
	}()
	return func() {
		cancel()
		<-done
	}
}

// Trimmed is the result of a trimming pass.
type Trimmed struct {
	// Before is the offset before which messages have been, or are being, deleted.
	Before Offset
	// Keys is how many keys were deleted.
	Keys int64
}

// Trim cuts the topic to its retention at once, also on a full store. Publishers
// and consumers trim in the background, so it is needed only for a topic that has
// neither. It measures ages by this host's clock and the times of the messages.
// [Interest] applies to what was published before the previous pass. Trim returns no
// error if another process is trimming.
func (t *topic) Trim(ctx context.Context) (Trimmed, error) {
	out, err := t.trim(ctx, nil)
	if err != nil {
		return out, fmt.Errorf("trim topic %q: %w", t.name, err)
	}
	return out, nil
}

// trim makes an exact pass to r, or to the stored retention if r is nil.
func (t *topic) trim(ctx context.Context, r *Retention) (Trimmed, error) {
	select {
	case t.trimmer.turn <- struct{}{}:
		defer func() { <-t.trimmer.turn }()
	case <-ctx.Done():
		return Trimmed{}, retry.Why(ctx)
	}
	p, err := t.readPast(ctx)
	if err != nil {
		return Trimmed{}, err
	}
	if r != nil {
		p.retention = *r
	}
	return (&pass{past: p, store: t, exact: true}).run(ctx, time.Now().UnixMilli())
}

// SetRetention changes the limits of the topic; none at all means unlimited. They
// take effect with the next pass, or with [Topic.Trim].
//
// It succeeds on a full Latchkey store. A full etcd cannot store the limits: then
// the topic is trimmed to them once, and the error is client.ErrNoSpace.
func (t *topic) SetRetention(ctx context.Context, r Retention) error {
	config, err := json.Marshal(settings{Partitions: t.partitions, Retention: r})
	if err != nil {
		return err
	}
	k := t.keys.config()
	res, err := t.client.Txn().If(client.Exists(k)).Then(client.OpPut(k, config)).Commit(client.WithReserve(ctx))
	switch {
	case errors.Is(err, client.ErrNoSpace):
		if _, failed := t.trim(ctx, &r); failed != nil {
			err = errors.Join(err, failed)
		} else {
			err = fmt.Errorf("%w; the topic was trimmed to %s, call SetRetention again when the alarm is cleared", err, r)
		}
	case err == nil && !res.Succeeded:
		err = ErrNoTopic
	}
	if err != nil {
		return fmt.Errorf("set retention of topic %q: %w", t.name, err)
	}
	t.retention.Store(&r)
	return nil
}

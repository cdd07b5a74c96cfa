package retention

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// trimPause is the time between the passes of all processes. It shrinks to trimPauseMin so that there are agePasses
	// in the maximum age, and when one process has published a quarter of a size limit.
	trimPause    = 10 * time.Second
	trimPauseMin = 500 * time.Millisecond
	agePasses    = 20
	// trimTimeout limits a pass in the background.
	trimTimeout = time.Minute
	// trimAttempts limits how often Trim or a pass by volume starts over because another pass, which may cut less, has
	// written first.
	trimAttempts = 8
)

// Trimmer makes passes for one topic. It is safe for concurrent use.
type Trimmer struct {
	handle   *store.Handle
	schedule shared.Ref[schedule]
	started  atomic.Bool // a publisher has started a pass
}

// schedule is what the Trimmers of one client and topic share.
type schedule struct {
	began    time.Time
	last     atomic.Int64 // start of the latest pass, as a time.Duration since began
	messages atomic.Int64 // published here since the latest pass
	bytes    atomic.Int64
	volume   atomic.Int64  // bytes toward the next pass by volume; see volume.go
	refused  atomic.Bool   // the store was too full for a publisher since the latest pass
	tail     atomic.Bool   // awaitTail is running, or has ended for Client.Close
	running  chan struct{} // capacity 1; held during a pass
	logged   sync.Map      // by store.Consumer, the store.Loss that Keep has logged
}

// newSchedule returns a schedule whose first pass is due at once.
func newSchedule(h *store.Handle) *schedule {
	sc := &schedule{began: time.Now(), running: make(chan struct{}, 1)}
	sc.startedAgo(trimPause)
	sc.volume.Store(firstVolume(h.Settings()))
	return sc
}

// startedAgo sets when the latest pass has started.
func (sc *schedule) startedAgo(d time.Duration) { sc.last.Store(int64(time.Since(sc.began) - d)) }

// NewTrimmer returns a trimmer. A topic that was just created needs a pass at once only for its age guard.
func NewTrimmer(h *store.Handle, created bool) *Trimmer {
	conf := shared.Config[schedule]{New: func() *schedule { return newSchedule(h) }}
	tr := &Trimmer{handle: h, schedule: shared.NewRef(h.Client, h.Name, conf)}
	if !created {
		return tr
	}
	sc, release := tr.schedule.Hold()
	defer release()
	if h.Retention().Age > 0 {
		sc.startedAgo(trimPause)
	} else {
		sc.startedAgo(0)
	}
	return tr
}

// passDue reports whether a process makes a pass, given the time since its last one and what it has published since.
// The pass is skipped if another process has made one less than apart ago.
func passDue(r limits, since time.Duration, messages, bytes int64) (apart time.Duration, due bool) {
	pause := r.pause()
	if r.Messages > 0 && messages > r.Messages/4 || r.Bytes > 0 && bytes > r.Bytes/4 {
		pause = trimPauseMin
	}
	return pause - pause/10, since >= pause
}

// topicDue reports whether the last pass of all processes is long enough ago. A topic that turns over quickly for its
// size limit counts as one with a short maximum age, since short-lived or many publishers cannot tell from their counts.
func topicDue(s *store.State, now int64, apart time.Duration) bool {
	h := &s.History
	if limits(s.Retention).sized() && len(h.Segments) > 0 {
		span := time.Duration(abs(now-h.Segments[0].At)+1) * time.Millisecond
		apart = min(apart, limits{Age: span}.pause())
	}
	return abs(now-h.At) >= apart.Milliseconds()
}

// begin takes running if a pass is due. The caller must then call background.
func (tr *Trimmer) begin(sc *schedule) (apart time.Duration, ok bool) {
	since := time.Since(sc.began) - time.Duration(sc.last.Load())
	apart, due := passDue(limits(tr.handle.Retention()), since, sc.messages.Load(), sc.bytes.Load())
	if !due {
		return 0, false
	}
	select {
	case sc.running <- struct{}{}:
		return apart, true
	default:
		return 0, false
	}
}

// background makes a pass and releases running. The next pass makes up for a failure.
func (tr *Trimmer) background(ctx context.Context, sc *schedule, apart time.Duration) {
	defer func() { <-sc.running }()
	sc.startedAgo(0)
	limited, cancel := context.WithTimeout(ctx, trimTimeout)
	defer cancel()
	t := tr.handle.Last()
	startRounds(t.Client)
	attempt := func() error { return sc.trimIfDue(limited, t, apart) }
	var err error
	if apart == byVolume {
		err = whileOvertaken(limited, attempt)
	} else {
		err = attempt()
	}
	trouble(ctx, t.Reporter, err)
	if sc.refused.Swap(false) {
		makeRoom(limited, t.Client)
	}
}

// trimIfDue makes a regular pass, unless another process has made one less than apart ago.
func (sc *schedule) trimIfDue(ctx context.Context, t *store.Topic, apart time.Duration) error {
	messages := sc.messages.Load() // the state has at least these
	s, err := t.State(ctx)
	if err != nil {
		return err
	}
	// Messages that skip their pass are dated by the previous one, which must have made a segment; see dateTail.
	undated := s.Retention.Age > 0 && messages > 0 && !history{&s.History}.grew()
	if !undated && !topicDue(&s, time.Now().UnixMilli(), apart) {
		return nil
	}
	sc.messages.Add(-messages)
	sc.bytes.Store(0)
	_, err = topicStore{t}.trim(ctx, s, regularPass)
	return err
}

// trouble reports the error of background work, unless it is expected: a consumer may have no permission to write, and
// the caller learns by itself that the topic or the client is gone.
func trouble(ctx context.Context, r *store.Reporter, err error) {
	expected := []error{nil, client.ErrPermissionDenied, client.ErrClosed, client.ErrConflict, client.ErrClusterChanged, store.ErrNoTopic}
	if ctx.Err() == nil && !slices.ContainsFunc(expected, func(e error) bool { return errors.Is(err, e) }) {
		r.Trouble("trim", err)
	}
}

// Published counts what was published and starts a pass if one is due. The pass outlives ctx. Published reports whether
// a process that may be about to exit should Wait: for the trimmer's first pass, and for one by volume. No messages mean
// a full store.
func (tr *Trimmer) Published(ctx context.Context, messages, bytes int) (wait bool) {
	sc, release := tr.schedule.Hold()
	defer release()
	sc.messages.Add(int64(messages))
	sc.bytes.Add(int64(bytes))
	if messages == 0 {
		sc.refused.Store(true)
	}
	tr.watchTail(sc)
	if tr.beginByVolume(ctx, sc, int64(bytes)) {
		go tr.background(context.WithoutCancel(ctx), sc, byVolume)
		return true
	}
	apart, ok := tr.begin(sc)
	if !ok {
		return false
	}
	go tr.background(context.WithoutCancel(ctx), sc, apart)
	return !tr.started.Swap(true)
}

// Wait returns when no pass is running or ctx ends, and after RequestTimeout at the latest.
func (tr *Trimmer) Wait(ctx context.Context) {
	sc, release := tr.schedule.Hold()
	defer release()
	select {
	case <-time.After(tr.handle.Client.RequestTimeout()):
	case sc.running <- struct{}{}:
		<-sc.running
	case <-ctx.Done():
	}
}

// Keep makes passes for a consumer of t until stop is called, which waits for them. Unless c is zero, it also logs what c
// has lost to trimming. Call it before c reads.
func (tr *Trimmer) Keep(ctx context.Context, t *store.Topic, c store.Consumer) (stop func()) {
	sc, release := tr.schedule.Hold()
	ctx, cancel := context.WithCancel(ctx)
	var checked time.Time
	check := func() {
		if c.Name != "" && time.Since(checked) >= limits(tr.handle.Retention()).pause() {
			known, _ := sc.logged.LoadOrStore(c, store.Loss{})
			loss, err := topicStore{t}.checkLoss(ctx, c, known.(store.Loss))
			sc.logged.Store(c, loss)
			checked = time.Now()
			trouble(ctx, t.Reporter, err)
		}
	}
	check()
	var wg sync.WaitGroup
	wg.Go(func() {
		for delay := trimPauseMin; backoff.Sleep(ctx, delay); {
			if apart, ok := tr.begin(sc); ok {
				tr.background(ctx, sc, apart)
			}
			check()
			pause := limits(tr.handle.Retention()).pause()
			delay = pause/4 + rand.N(pause/4)
		}
	})
	return sync.OnceFunc(func() {
		cancel()
		wg.Wait()
		release()
	})
}

// Result is the outcome of a pass.
type Result struct {
	Until client.Revision // messages up to it have been, or are being, deleted
	Keys  int64           // deleted by this pass
}

// Trim makes an exact pass now, to r or to the stored retention if r is nil.
func (tr *Trimmer) Trim(ctx context.Context, t *store.Topic, r *store.Retention) (Result, error) {
	sc, release := tr.schedule.Hold()
	defer release()
	select {
	case sc.running <- struct{}{}:
		defer func() { <-sc.running }()
	case <-ctx.Done():
		return Result{}, retry.Why(ctx)
	}
	var res Result
	err := whileOvertaken(ctx, func() error {
		s, err := t.State(ctx)
		if err == nil {
			s.Retention = *cmp.Or(r, &s.Retention)
			res, err = topicStore{t}.trim(ctx, s, exactPass)
		}
		return err
	})
	return res, err
}

// whileOvertaken repeats a pass while others write first.
func whileOvertaken(ctx context.Context, pass func() error) error {
	attempts := 0
	overtaken := func(err error) bool { attempts++; return errors.Is(err, client.ErrConflict) && attempts < trimAttempts }
	err := retry.While(ctx, overtaken, pass)
	if errors.Is(err, client.ErrConflict) {
		return nil // other processes keep trimming
	}
	return err
}

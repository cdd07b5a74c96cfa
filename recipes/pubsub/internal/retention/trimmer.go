package retention

import (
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
	// passTimeout limits a regular or idle pass.
	passTimeout = time.Minute
	// passTries limits how often a pass runs while others, which may cut less, write first.
	passTries = 8
)

// Trimmer makes passes for one topic. It is safe for concurrent use.
type Trimmer struct {
	handle   *store.Handle
	schedule shared.Ref[schedule]
	started  atomic.Bool // a publisher has started a pass
}

// NewTrimmer returns a trimmer. A topic that was just created needs a pass at once only for its age guard.
func NewTrimmer(h *store.Handle, created bool) *Trimmer {
	conf := shared.Config[schedule]{New: func() *schedule { return newSchedule(h.Settings()) }}
	tr := &Trimmer{handle: h, schedule: shared.NewRef(h.Client, h.Name, conf)}
	if !created {
		return tr
	}
	sc, release := tr.schedule.Hold()
	defer release()
	if h.Retention().Age > 0 {
		sc.setSinceAttempt(intervalMax)
	} else {
		sc.setSinceAttempt(0)
	}
	return tr
}

// limits returns the limits that were seen last.
func (tr *Trimmer) limits() limits { return limits(tr.handle.Retention()) }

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
	locked := sc.lockIfVolumeDue(ctx, int64(bytes), passVolume(tr.handle.Settings()), tr.handle.Client.RequestTimeout())
	if locked {
		go tr.attemptAndUnlock(context.WithoutCancel(ctx), sc, trigger{byVolume: true})
		return true
	}
	why, locked := sc.lockIfDue(tr.limits())
	if !locked {
		return false
	}
	go tr.attemptAndUnlock(context.WithoutCancel(ctx), sc, why)
	return !tr.started.Swap(true)
}

// Wait returns when no pass is running or ctx ends, and after RequestTimeout at the latest.
func (tr *Trimmer) Wait(ctx context.Context) {
	sc, release := tr.schedule.Hold()
	defer release()
	locked := sc.lock(ctx, time.After(tr.handle.Client.RequestTimeout()))
	if locked {
		sc.unlock()
	}
}

// Keep makes passes for a consumer of t until stop is called, which waits for them. Unless c is zero, it also logs what c
// has lost to trimming. Call it before c reads.
func (tr *Trimmer) Keep(ctx context.Context, t *store.Topic, c store.Consumer) (stop func()) {
	sc, release := tr.schedule.Hold()
	ctx, cancel := context.WithCancel(ctx)
	var checked time.Time
	logLoss := func() {
		if c.Name == "" || time.Since(checked) < tr.limits().interval() {
			return
		}
		logged, _ := sc.logged.LoadOrStore(c, store.Loss{})
		loss, err := topicStore{t}.checkLoss(ctx, c, logged.(store.Loss))
		sc.logged.Store(c, loss)
		checked = time.Now()
		reportFailure(ctx, t.Reporter, err)
	}
	logLoss()
	var wg sync.WaitGroup
	wg.Go(func() {
		delay := intervalMin
		for backoff.Sleep(ctx, delay) {
			why, locked := sc.lockIfDue(tr.limits())
			if locked {
				tr.attemptAndUnlock(ctx, sc, why)
			}
			logLoss()
			quarter := tr.limits().interval() / 4
			delay = quarter + rand.N(quarter)
		}
	})
	return sync.OnceFunc(func() {
		cancel()
		wg.Wait()
		release()
	})
}

// Trim makes an exact pass now, to r or to the stored retention if r is nil.
func (tr *Trimmer) Trim(ctx context.Context, t *store.Topic, r *store.Retention) (Result, error) {
	sc, release := tr.schedule.Hold()
	defer release()
	locked := sc.lock(ctx, nil)
	if !locked {
		return Result{}, retry.Why(ctx)
	}
	defer sc.unlock()
	var res Result
	err := whileOvertaken(ctx, func() error {
		s, err := t.State(ctx)
		if err != nil {
			return err
		}
		if r != nil {
			s.Retention = *r
		}
		res, err = runPass(ctx, t, s, exactPass)
		return err
	})
	return res, err
}

// attemptAndUnlock attempts a regular pass and releases passLock, which the caller has taken.
// The next pass makes up for a failure.
func (tr *Trimmer) attemptAndUnlock(ctx context.Context, sc *schedule, why trigger) {
	defer sc.unlock()
	sc.setSinceAttempt(0)
	limited, cancel := context.WithTimeout(ctx, passTimeout)
	defer cancel()
	t := tr.handle.Last()
	startRounds(t.Client)
	attempt := func() error { return trimIfDue(limited, t, sc, why.gap) }
	var err error
	if why.byVolume {
		err = whileOvertaken(limited, attempt)
	} else {
		err = attempt()
	}
	reportFailure(ctx, t.Reporter, err)
	refused := sc.refused.Swap(false)
	if refused {
		roundAfterRefusal(limited, t.Client)
	}
}

// trimIfDue reads the topic's state, and makes a regular pass if one is due.
func trimIfDue(ctx context.Context, t *store.Topic, sc *schedule, gap time.Duration) error {
	messages := sc.messages.Load() // the state has at least these
	s, err := t.State(ctx)
	if err != nil || !passDue(&s, time.Now(), gap, messages) {
		return err
	}
	sc.messages.Add(-messages)
	sc.bytes.Store(0)
	_, err = runPass(ctx, t, s, regularPass)
	return err
}

// whileOvertaken repeats a pass while others write first.
func whileOvertaken(ctx context.Context, pass func() error) error {
	tries := 0
	overtaken := func(err error) bool {
		tries++
		return errors.Is(err, client.ErrConflict) && tries < passTries
	}
	err := retry.While(ctx, overtaken, pass)
	if errors.Is(err, client.ErrConflict) {
		return nil // other processes keep trimming
	}
	return err
}

// reportFailure reports the error of background work, unless it is expected: a consumer may have no permission to write, and
// the caller learns by itself that the topic or the client is gone.
func reportFailure(ctx context.Context, r *store.Reporter, err error) {
	expected := []error{nil, client.ErrPermissionDenied, client.ErrClosed, client.ErrConflict, client.ErrClusterChanged, store.ErrNoTopic}
	if ctx.Err() == nil && !slices.ContainsFunc(expected, func(e error) bool { return errors.Is(err, e) }) {
		r.Trouble("trim", err)
	}
}

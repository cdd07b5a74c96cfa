package store

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/errpattern"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

const (
	// tallySeconds is the period that a Report covers, and how long its key is kept.
	tallySeconds = 60
	// tallyDelay is how long a change waits for its write, and the time limit of the last write.
	tallyDelay = time.Second
	// errorSample is how many of the latest failures decide the commonest error.
	errorSample = 32
)

// Report is the value of a tally's key: the attempts of one client in the minute before the write.
type Report struct {
	Failed    int       `json:"failed"`
	Succeeded int       `json:"succeeded"`
	Error     string    `json:"error"` // the commonest
	Job       string    `json:"job"`   // the last one with that error
	Last      time.Time `json:"last"`  // of any failure
	// Since is when the failures began that neither a success nor a minute's pause has interrupted. It may be absent.
	Since time.Time `json:"since,omitzero"`
}

// Merge adds up reports. The error is the one with the most failures, where errors that differ only in numbers are the same.
func Merge(reports []Report) (sum Report) {
	counts, most := make(map[string]int), 0
	for _, r := range reports {
		sum.Failed, sum.Succeeded = sum.Failed+r.Failed, sum.Succeeded+r.Succeeded
		if r.Last.After(sum.Last) {
			sum.Last = r.Last
		}
		if !r.Since.IsZero() && (sum.Since.IsZero() || r.Since.Before(sum.Since)) {
			sum.Since = r.Since
		}
		pattern := errpattern.Of(r.Error)
		if counts[pattern] += r.Failed; counts[pattern] >= most {
			most, sum.Error, sum.Job = counts[pattern], r.Error, r.Job
		}
	}
	return sum
}

// Tally counts the attempts of a client's workers on a queue, for monitoring. Successes cause one write in successPeriod
// at most, in the background; a worker that ends stores the last one with [Tally.WriteWithSuccess]. It is safe for
// concurrent use.
type Tally struct {
	store  *Store
	counts shared.Ref[counts]
}

// counts is what the tallies of one client and queue share.
type counts struct {
	key     string
	changed wakeup.Signal // wakes a goroutine of Start

	mu            sync.Mutex // protects what follows
	seconds       [tallySeconds]second
	latest        []Report // one for each failure, oldest first
	failed, moved int      // not yet added to the stored counters
	success       lastSuccess
	failingSince  time.Time // see Report.Since
}

// second counts the attempts that have ended in one second.
type second struct {
	unix              int64
	failed, succeeded int
}

func (c *counts) secondOf(at time.Time) *second {
	s := &c.seconds[uint64(at.Unix())%tallySeconds]
	if s.unix != at.Unix() {
		*s = second{unix: at.Unix()}
	}
	return s
}

// Succeed counts an attempt that has succeeded.
func (t *Tally) Succeed(at, enqueued time.Time) {
	c, release := t.counts.Hold()
	defer release()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.secondOf(at).succeeded++
	c.success.note(at, enqueued)
	c.failingSince = time.Time{}
}

// Upkeep starts the write of the last success if that is due. Workers call it periodically.
func (t *Tally) Upkeep(now time.Time) {
	c, release := t.counts.Hold()
	defer release()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.success.due(now) {
		c.changed.Notify()
	}
}

// WriteWithSuccess executes ops once, in a transaction that also stores the last success. It is for the last request of a
// worker, so that a loop of Receive calls needs no more requests. If no success is unstored, it sends nothing and returns
// false.
func (t *Tally) WriteWithSuccess(ctx context.Context, q *Queue, ops ...client.Op) (written bool, _ error) {
	c, release := t.counts.Hold()
	defer release()
	succeeded := c.unstoredSuccess()
	if succeeded.IsZero() {
		return false, nil
	}
	_, err := q.Write(client.WithReserve(ctx), append(ops, raiseSuccess(succeeded))...)
	if err != nil {
		return false, err
	}
	c.noteStoredSuccess(succeeded)
	return true, nil
}

// HastenSuccess makes the next write store the last success, without regard to successPeriod.
func (t *Tally) HastenSuccess() {
	c, release := t.counts.Hold()
	defer release()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.success.hasten()
}

// Fail counts an attempt that has failed.
func (t *Tally) Fail(at time.Time, job, text string) {
	c, release := t.counts.Hold()
	defer release()
	c.mu.Lock()
	c.secondOf(at).failed++
	paused := len(c.latest) == 0 || at.Sub(c.latest[len(c.latest)-1].Last) >= tallySeconds*time.Second
	if paused || c.failingSince.IsZero() {
		c.failingSince = at.UTC()
	}
	c.latest = append(c.latest[max(0, len(c.latest)-errorSample+1):], Report{Failed: 1, Error: schema.ShortError(text), Job: job, Last: at.UTC()})
	c.mu.Unlock()
	c.add(1, 0)
}

// Move counts jobs that have left their keys without succeeding.
func (t *Tally) Move(jobs int) {
	if jobs == 0 {
		return
	}
	c, release := t.counts.Hold()
	defer release()
	c.add(0, jobs)
}

func (c *counts) add(failed, moved int) {
	if failed+moved == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failed, c.moved = c.failed+failed, c.moved+moved
	c.changed.Notify()
}

// Start writes the changes in the background. stop writes the last ones, and waits for that.
func (t *Tally) Start(ctx context.Context) (stop func()) {
	c, release := t.counts.Hold()
	ctx = client.WithReserve(context.WithoutCancel(ctx))
	running, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for running.Err() == nil {
			select {
			case <-c.changed:
				if backoff.Sleep(running, tallyDelay) {
					t.write(running, c, putSuccess)
				}
			case <-running.Done():
			}
		}
	})
	allowClose := t.store.Client.Cleanup()
	wg.Go(func() {
		defer allowClose()
		select {
		case <-running.Done():
		case <-t.store.Client.Closing().Done():
		}
		t.writeSuccessAtClose(ctx)
	})
	return func() {
		defer release()
		cancel()
		wg.Wait()
		t.writeLast(ctx, c)
	}
}

// writeSuccessAtClose stores the last success during Client.Close, which may refuse requests by the time that a worker has
// ended. It waits only briefly, and not in an outage.
func (t *Tally) writeSuccessAtClose(ctx context.Context) {
	if !t.store.Client.Closed() || t.store.Client.Trouble() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, tallyDelay)
	defer cancel()
	_, _ = t.WriteWithSuccess(ctx, t.store.Last()) // the worker's end tries again
}

// writeLast is write for a worker that ends, which waits only briefly. Its success may be older than the stored one.
func (t *Tally) writeLast(ctx context.Context, c *counts) {
	ctx, cancel := context.WithTimeout(ctx, tallyDelay)
	defer cancel()
	t.write(ctx, c, raiseSuccess)
}

// write stores the changes, or keeps them for the next write. If a response is lost, they may be counted twice.
func (t *Tally) write(ctx context.Context, c *counts, storeSuccess func(time.Time) client.Op) {
	failed, moved, report := c.take()
	ops := Ops(append(schema.Count(schema.FailedPrefix, failed), schema.Count(schema.MovedPrefix, moved)...))
	succeeded := c.takeSuccess()
	if !succeeded.IsZero() {
		ops = append(ops, storeSuccess(succeeded))
	}
	var err error
	if failed > 0 {
		value, _ := json.Marshal(report) // fails only for a year above 9999
		var lease client.LeaseID
		lease, err = t.store.Leases.Get(ctx, tallySeconds*time.Second)
		ops = append(ops, client.OpPut(c.key, value, client.WithLease(lease)))
	}
	if err == nil && len(ops) > 0 {
		_, err = t.store.Last().Write(ctx, ops...)
	}
	if err != nil && !errors.Is(err, ErrNoQueue) {
		c.add(failed, moved)
		c.restoreSuccess(succeeded)
	}
}

func (c *counts) unstoredSuccess() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.success.at
}

func (c *counts) noteStoredSuccess(at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.success.noteStored(at, time.Now())
}

func (c *counts) takeSuccess() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.success.take(time.Now())
}

func (c *counts) restoreSuccess(at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.success.restore(at)
}

// take returns what is to be added to the counters, and the current report.
func (c *counts) take() (failed, moved int, r Report) {
	c.mu.Lock()
	defer c.mu.Unlock()
	oldest := time.Now().Unix() - tallySeconds
	for len(c.latest) > 0 && c.latest[0].Last.Unix() <= oldest {
		c.latest = c.latest[1:]
	}
	r = Merge(c.latest)
	r.Failed = 0
	r.Since = c.failingSince
	for _, s := range c.seconds {
		if s.unix > oldest {
			r.Failed, r.Succeeded = r.Failed+s.failed, r.Succeeded+s.succeeded
		}
	}
	failed, moved, c.failed, c.moved = c.failed, c.moved, 0, 0
	return failed, moved, r
}

func newTally(s *Store) *Tally {
	conf := shared.Config[counts]{New: newCounts, Idle: tallySeconds * time.Second}
	return &Tally{store: s, counts: shared.NewRef(s.Client, s.Name, conf)}
}

func newCounts() *counts {
	return &counts{key: schema.TallyPrefix + rand.Text(), changed: wakeup.New(), success: lastSuccess{next: time.Now().Add(successPeriod)}}
}

package producer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

const (
	// A count of the queue is used for countAge, and for 1/countShare of the room that it found.
	countAge   = time.Second
	countShare = 4
	// A transaction that is given up releases nothing. So its jobs count against other callers only for stagedAge, and
	// are forgotten after stagedMaxAge.
	stagedAge    = time.Second
	stagedMaxAge = time.Minute
)

// limiter enforces the length limit. It counts the jobs in the store and the reservations of one client.
// Each call brings the store of its own Enqueuer.
type limiter struct {
	limit int

	watching chan struct{} // a mutex that a context can interrupt, held by the one caller that watches for room
	counting chan struct{} // another one, held during a count; protects the next three fields
	counted  time.Time
	queue    *store.Queue // that was counted
	room     int          // jobs that may be admitted without another count

	mu       sync.Mutex              // protects reserved
	reserved map[*staged]reservation // nil is the key of all jobs that are not staged
	released wakeup.Signal
}

// reservation is jobs that were admitted and may not be in the store yet.
type reservation struct {
	jobs    int
	changed time.Time
}

// fullError is the ErrFull of a count.
type fullError struct {
	limit    int
	revision client.Revision // from before the count
}

func (e *fullError) Error() string { return fmt.Sprintf("%v: its limit is %d jobs", ErrFull, e.limit) }
func (e *fullError) Unwrap() error { return ErrFull }

func newLimiter(limit int) *limiter {
	return &limiter{
		limit: limit, reserved: make(map[*staged]reservation),
		watching: make(chan struct{}, 1), counting: make(chan struct{}, 1), released: wakeup.New(),
	}
}

// reserve reserves room for n jobs, which are staged in tx unless that is nil. It returns ErrFull or, with wait, waits
// for room through any outage.
func (l *limiter) reserve(ctx context.Context, s *store.Store, n int, wait bool, tx *staged) (release func(), err error) {
	switch {
	case n > l.limit:
		return nil, fmt.Errorf("%w: the batch has %d jobs; the queue's limit is %d", ErrFull, n, l.limit)
	case wait:
		err = l.await(ctx, s, n)
	default:
		_, err = l.take(ctx, s, n, tx)
	}
	return func() { l.add(tx, -n) }, err
}

// reserveMore reserves room for n jobs only if the last count allows it. It is for a caller that holds a reservation,
// and so cannot wait for a new count. The caller releases them with add.
func (l *limiter) reserveMore(n int) bool {
	select {
	case l.counting <- struct{}{}:
		defer func() { <-l.counting }()
	default:
		return false
	}
	if l.room < n {
		return false
	}
	l.room -= n
	l.add(nil, n)
	return true
}

func (l *limiter) await(ctx context.Context, s *store.Store, n int) error {
	if err := acquire(ctx, l.watching); err != nil {
		return err
	}
	defer func() { <-l.watching }()
	return retry.Loop(ctx, nil, func() error {
		for {
			rev, err := l.take(ctx, s, n, nil)
			if !errors.Is(err, ErrFull) {
				return err
			}
			for _, err := range s.Client.Watch(ctx, schema.ItemPrefix, client.Prefix(), client.FromRevision(rev+1), client.WithoutPuts()) {
				if err != nil {
					return err
				}
				break // an item is gone: count again
			}
		}
	})
}

// take reserves room for n jobs, or returns ErrFull and a revision from before its count.
func (l *limiter) take(ctx context.Context, s *store.Store, n int, tx *staged) (client.Revision, error) {
	if err := acquire(ctx, l.counting); err != nil {
		return 0, err
	}
	defer func() { <-l.counting }()
	for l.room < n || time.Since(l.counted) >= countAge || !l.queue.Covers(s.Last()) {
		own, others := l.reservations(tx)
		stored, rev, err := l.count(ctx, s, l.limit-own-others-n)
		if err != nil {
			return 0, err
		}
		free := l.limit - stored - own
		if l.room = 0; free < n {
			return rev, &fullError{limit: l.limit, revision: rev}
		}
		if free -= others; free >= n {
			l.counted = time.Now()
			l.queue = s.Last()
			l.room = max(n, free/countShare)
			break
		}
		for ; others > 0; _, others = l.reservations(tx) { // they may have been counted twice, or may never be written
			select {
			case <-l.released:
			case <-time.After(stagedAge / 10):
			case <-ctx.Done():
				return 0, retry.Why(ctx)
			}
		}
	}
	l.room -= n
	l.add(tx, n)
	return 0, nil
}

// add changes the number of reserved jobs.
func (l *limiter) add(tx *staged, n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n += l.reserved[tx].jobs; n > 0 {
		l.reserved[tx] = reservation{n, time.Now()}
		return
	}
	delete(l.reserved, tx)
	l.released.Notify()
}

// reservations returns how many jobs are staged in tx, and how many others are reserved.
func (l *limiter) reservations(tx *staged) (own, others int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for holder, r := range l.reserved {
		switch age := time.Since(r.changed); {
		case holder != nil && holder == tx:
			own = r.jobs
		case holder == nil || age < stagedAge:
			others += r.jobs
		case age > stagedMaxAge:
			delete(l.reserved, holder)
		}
	}
	return own, others
}

// count returns the jobs in the queue, and a revision from before the count. Where the number of keys decides, it lists
// none and returns a bound: a lower one that reaches the limit, or an upper one that is at most allowed.
func (l *limiter) count(ctx context.Context, s *store.Store, allowed int) (int, client.Revision, error) {
	items, first := store.Below(schema.ItemPrefix), s.Snapshot()
	n, err := first.Count(ctx, items)
	if err != nil || n == 0 || n >= l.limit {
		return n, first.Revision, err
	}
	q, err := s.Ensure(ctx)
	if err != nil || !q.Packed {
		return n, first.Revision, err
	}
	if n <= allowed/PackMax {
		return n * PackMax, first.Revision, nil
	}
	n, err = s.Latest().CountJobs(ctx, items)
	return n, first.Revision, err
}

// acquire takes a unit of a semaphore.
func acquire(ctx context.Context, semaphore chan<- struct{}) error {
	select {
	case semaphore <- struct{}{}:
		return nil
	case <-ctx.Done():
		return retry.Why(ctx)
	}
}

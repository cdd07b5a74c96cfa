package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// What an application does during each step of the scenario large: it writes, and holds a lock.

const (
	largeWriteRate = 2 * mib // bytes a second
	// largeWriters overwrite one key each, once a second.
	largeWriters = (largeWriteRate + largeValueBytes - 1) / largeValueBytes
	retryPeriod  = 100 * time.Millisecond
	lockTTL      = witnessTTL * time.Second
	renewPeriod  = time.Second
)

// retry calls try until it succeeds or ctx ends.
func retry(ctx context.Context, try func() error) error {
	for {
		err := try()
		if err == nil {
			return nil
		}
		if ended := wait(ctx, retryPeriod); ended != nil {
			return fmt.Errorf("%w (last: %w)", ended, err)
		}
	}
}

// Writes is what the writers saw during a step.
type Writes struct {
	Count       int           `json:"count"`
	Failed      int           `json:"failed"`          // at the first attempt
	LongestWait time.Duration `json:"longest_wait_ns"` // with all attempts
	LongestAt   time.Time     `json:"longest_at"`      // when that write began, to find it in the logs
}

func (w *Writes) add(other Writes) {
	w.Count += other.Count
	w.Failed += other.Failed
	if other.LongestWait > w.LongestWait {
		w.LongestWait = other.LongestWait
		w.LongestAt = other.LongestAt
	}
}

// putFunc writes one value.
type putFunc func(ctx context.Context, key string) error

// startWrites writes at largeWriteRate until stop is called, which gives the writes in flight writeTimeout to end.
func startWrites(ctx context.Context, put putFunc) (stop func() Writes) {
	ctx, abandon := context.WithCancel(ctx)
	starting, stopStarting := context.WithCancel(ctx)
	each := make([]Writes, largeWriters) // each element is owned by its writer
	origin := time.Now()
	var wg sync.WaitGroup
	for i := range each {
		wg.Go(func() {
			due := origin.Add(time.Duration(i) * time.Second / largeWriters)
			for wait(starting, time.Until(due)) == nil {
				each[i].add(timeWrite(ctx, put, fmt.Sprintf("bench/written/%03d", i)))
				// Writes that a stall has prevented are left out, so that they do not arrive in a burst.
				due = due.Add(time.Since(due).Truncate(time.Second) + time.Second)
			}
		})
	}
	return func() Writes {
		defer abandon()
		stopStarting()
		timeout := time.AfterFunc(writeTimeout, abandon)
		defer timeout.Stop()
		wg.Wait()
		var all Writes
		for _, w := range each {
			all.add(w)
		}
		return all
	}
}

// timeWrite repeats one write until it succeeds, so that a quick refusal does not count as a short wait.
func timeWrite(ctx context.Context, put putFunc, key string) Writes {
	w := Writes{Count: 1, LongestAt: time.Now()}
	for put(ctx, key) != nil {
		w.Failed = 1
		if wait(ctx, retryPeriod) != nil {
			break
		}
	}
	w.LongestWait = time.Since(w.LongestAt)
	return w
}

// Lock is what the holder of the lock saw during a step.
type Lock struct {
	Checked    bool          `json:"checked"`        // the store answered after the step; otherwise the step has failed
	Gone       bool          `json:"gone"`           // according to that answer
	RenewalGap time.Duration `json:"renewal_gap_ns"` // longest time without a renewal
	Elections  int           `json:"elections"`      // raft terms that began while it was held
}

// heldLock is a mutex whose lease is renewed through any outage. A session of the official client gives up after its
// time to live, which would hide whether a single member keeps the lock over a long restart.
type heldLock struct {
	client       *clientv3.Client
	mutex        *concurrency.Mutex
	lease        clientv3.LeaseID
	term         uint64 // in which it was taken
	stopRenewing func()
	renewals     timeline
}

func holdLock(ctx context.Context, client *clientv3.Client, name string) (*heldLock, error) {
	limited, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	session, err := concurrency.NewSession(client, concurrency.WithTTL(witnessTTL), concurrency.WithContext(limited))
	if err != nil {
		return nil, err
	}
	defer session.Orphan()
	l := &heldLock{client: client, mutex: concurrency.NewMutex(session, "bench/held/"+name), lease: session.Lease()}
	if err := l.mutex.Lock(limited); err != nil {
		return nil, err
	}
	l.term = l.mutex.Header().RaftTerm
	l.stopRenewing = background(ctx, l.renew)
	return l, nil
}

func (l *heldLock) renew(ctx context.Context) {
	l.renewals.mark()
	defer l.renewals.mark() // ends a gap that is still open
	for wait(ctx, renewPeriod) == nil {
		if _, err := l.client.KeepAliveOnce(ctx, l.lease); err == nil {
			l.renewals.mark()
		}
	}
}

// release asks the store whether the lock is still held, and leaves its lease to expire.
func (l *heldLock) release(ctx context.Context) (Lock, error) {
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	var seen Lock
	err := retry(ctx, func() error {
		owned, err := l.client.Txn(ctx).If(l.mutex.IsOwner()).Commit()
		if err != nil {
			return err
		}
		seen.Checked = true
		seen.Gone = !owned.Succeeded
		seen.Elections = int(owned.Header.RaftTerm - l.term)
		return nil
	})
	l.stopRenewing()
	seen.RenewalGap = l.renewals.longestGap(time.Time{})
	if err != nil {
		return seen, fmt.Errorf("check the lock: %w", err)
	}
	return seen, nil
}

package sweep

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// checkEvery is how often each process reads which one is the collector.
const checkEvery = time.Second

// errReplaced means that the collector's key was deleted, or belongs to another process.
var errReplaced = errors.New("collector was replaced")

// Collect sweeps all batches and deletes old ones whenever no other process does. It returns only when ctx ends, or with
// a permanent error of the set's own keys. The error of one batch is reported, and does not stop the others.
func (s *Sweeper) Collect(ctx context.Context) error {
	return s.every(ctx, checkEvery, func() error {
		present, err := s.conf.Store.Collector(ctx)
		if err != nil || present.Lease != 0 {
			return err
		}
		return s.takeOver(ctx)
	})
}

// every calls step with pauses, until ctx ends or step returns a permanent error.
func (s *Sweeper) every(ctx context.Context, pause time.Duration, step func() error) error {
	trouble := func(err error) { s.conf.Subject.Trouble("cannot sweep batches", err) }
	for {
		if err := retry.Loop(ctx, trouble, step); err != nil {
			return err
		}
		if !backoff.Sleep(ctx, pause) {
			return retry.Why(ctx)
		}
	}
}

// takeOver tries to become the collector, and collects for as long as it is. The key has a session of its own, so no
// lost response or outage can leave the key behind.
func (s *Sweeper) takeOver(ctx context.Context) error {
	session, err := s.conf.Client.NewSession(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = session.Close(ctx) }() // if ctx has ended, the client revokes the lease in the background

	host, _ := os.Hostname() // only for display
	self := store.Collector{Process: fmt.Sprintf("%s:%d", host, os.Getpid()), Lease: session.ID()}
	won, err := s.conf.Store.SwapCollector(ctx, 0, self)
	if !won {
		return err
	}
	err = s.collectAs(ctx, self)
	if errors.Is(err, errReplaced) {
		return nil
	}
	return err
}

func (s *Sweeper) collectAs(ctx context.Context, self store.Collector) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	batches := newTracker(s)
	cleanup := &cleaner{store: s.conf.Store, followUpJob: s.FollowUpJob, subject: s.conf.Subject}
	track := func() error {
		open, err := s.conf.Store.OpenRefs(ctx)
		if err == nil {
			batches.update(ctx, open)
		}
		return err
	}
	confirm := func() error { return s.confirm(ctx, self.Lease, batches.problem()) }

	var wg sync.WaitGroup
	wg.Go(func() { stop(s.every(ctx, pauseMin, track)) })
	wg.Go(func() { stop(s.every(ctx, checkEvery, confirm)) })
	wg.Go(func() { cleanup.run(ctx) })
	wg.Wait()
	batches.wait()
	return context.Cause(ctx)
}

// confirm checks that the collector's key has the lease, and stores a changed problem in it for the console.
func (s *Sweeper) confirm(ctx context.Context, lease client.LeaseID, problem string) error {
	stored, err := s.conf.Store.Collector(ctx)
	switch {
	case err != nil:
		return err
	case stored.Lease != lease:
		return errReplaced
	case stored.Error == problem:
		return nil
	}
	stored.Error = problem
	_, err = s.conf.Store.SwapCollector(ctx, lease, stored)
	return err
}

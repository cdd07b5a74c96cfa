package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"iter"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file follows one job. The job is read again whenever one of these says that the last read is out of date:
//
//   - Its item is deleted. Every move does that, and so does every end of a job that has a key of its own.
//   - Its claim changes; see claimFeed. That shows its start, and the end of a packed job.
//   - Its due time comes.
//
// Each is compared with the read itself, so no change falls between a read and the watches. A running job's progress
// comes from a watch of its own, and needs no read.

var (
	errChanged = errors.New("the job has changed")
	errStopped = errors.New("the consumer has stopped")
)

// Watch yields a job now, and whenever it may have changed. It outlasts outages. It ends after a finished job, a dead
// letter or an error, such as store.ErrNotFound.
func (a *Admin) Watch(ctx context.Context, id string) iter.Seq2[Job, error] {
	return func(yield func(Job, error) bool) {
		err := a.watch(ctx, id, func(j Job) bool { return yield(j, nil) })
		if err != nil && !errors.Is(err, errStopped) {
			yield(Job{}, err)
		}
	}
}

func (a *Admin) watch(ctx context.Context, id string, yield func(Job) bool) error {
	for {
		var s sighting
		err := retry.Loop(ctx, nil, func() (err error) {
			s, err = a.describe(ctx, id)
			return err
		})
		if err != nil {
			return err
		}
		if !yield(s.Job) || s.Ended != 0 || s.State == Dead {
			return nil
		}
		if err := a.followSighting(ctx, s, yield); !errors.Is(err, errChanged) {
			return err
		}
	}
}

// followSighting yields a job's progress until the job must be read again, and then returns errChanged.
func (a *Admin) followSighting(ctx context.Context, s sighting, yield func(Job) bool) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	current, outdate := context.WithCancelCause(ctx)
	defer outdate(nil)
	wg.Go(func() { outdate(cmp.Or(a.awaitDeletion(current, s.Job), errChanged)) })
	wg.Go(func() { outdate(cmp.Or(a.awaitOtherClaim(current, s), errChanged)) })
	if s.State == Delayed {
		due := time.AfterFunc(time.Until(time.UnixMilli(s.Due)), func() { outdate(errChanged) })
		defer due.Stop()
	}
	err := a.followProgress(current, s.Job, yield)
	if errors.Is(err, errStopped) || ctx.Err() != nil {
		return err
	}
	outdate(err)
	return context.Cause(current) // the first reason
}

// followProgress yields a running job with each new progress. It always ends with an error.
func (a *Admin) followProgress(ctx context.Context, j Job, yield func(Job) bool) error {
	for kv, err := range follow.Key(ctx, a.store.Client, schema.ProgressKey(j.Job), nil) {
		switch {
		case err != nil:
			return err
		case kv == nil || bytes.Equal(kv.Value, j.Progress):
			continue
		case j.State != Running: // it has started since it was read
			return errChanged
		}
		j.Progress = kv.Value
		if !yield(j) {
			break
		}
	}
	return errStopped
}

// AwaitMove waits until a job may have ended or moved. A packed job ends in a journal, so it is polled.
func (a *Admin) AwaitMove(ctx context.Context, j Job) error {
	if j.chunk != nil {
		backoff.Sleep(ctx, retry.MaxPause)
		return nil
	}
	return a.awaitDeletion(ctx, j)
}

// awaitDeletion waits until the item of a job, or its chunk, is gone.
func (a *Admin) awaitDeletion(ctx context.Context, j Job) error {
	conf := follow.Config{
		Key:   j.Key,
		Watch: []client.WatchOption{client.WithoutPuts()},
		Read: func(ctx context.Context) (*client.GetResult, error) {
			return a.store.Client.Get(ctx, j.Key, client.KeysOnly())
		},
	}
	for u, err := range follow.Changes(ctx, a.store.Client, conf) {
		if err != nil {
			return err
		}
		missing := u.Reset && (len(u.KVs) == 0 || int64(u.KVs[0].CreateRevision) != j.Create)
		if missing || len(u.Events) > 0 {
			break
		}
	}
	return nil
}

// awaitOtherClaim waits until the journals say something else about a job than when it was read.
func (a *Admin) awaitOtherClaim(ctx context.Context, s sighting) error {
	seen := s.viewOf(s.claim)
	return a.awaitClaims(ctx, schema.ShardOf(s.Key), func(read *shardClaims) bool {
		return read.isAfter(s.epoch, s.revision) && s.viewOf(read.claims[s.Key]) != seen
	})
}

// claimView is what a claim says about one job. The other jobs of a chunk do not change it.
type claimView struct {
	journal           string
	parked, ended     bool
	failures, crashes int
	notBefore         int64
}

// viewOf returns the zero claimView if c is nil, or is that of an earlier item with the job's key.
func (j Job) viewOf(c *claim) claimView {
	if c == nil || c.Create != j.Create {
		return claimView{}
	}
	return claimView{
		journal: c.journal, parked: c.Parked, ended: j.chunk != nil && c.Done.Has(j.part),
		failures: c.Failures, crashes: c.Crashes, notBefore: c.NotBefore,
	}
}

package sweep

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	cleanEvery = 3 * time.Second
	// pausePerOverdue bounds the rate at which batches are checked again, such as thousands with dead follow-ups.
	pausePerOverdue = 100 * time.Millisecond
)

// cleaner deletes the batches that have been kept for long enough and whose follow-ups have left their queue, one at a time.
type cleaner struct {
	store       *store.Store
	followUpJob func(context.Context, store.Header) (queue.Info, error)
	subject     report.Subject

	// checkedEmpty is false if a deletion, also one by an earlier collector, may have left the set without a batch.
	checkedEmpty bool
}

// run checks each batch soon after its expiry. The overdue ones, which had to stay then, are checked again at a pace
// that depends on their number.
func (c *cleaner) run(ctx context.Context) {
	var checkedUntil, recheckAt time.Time
	for {
		now := time.Now()
		recheck := !now.Before(recheckAt)
		if recheck {
			checkedUntil = time.UnixMilli(0)
		}
		overdue, err := c.pass(ctx, checkedUntil, now)
		if err != nil && ctx.Err() == nil {
			c.trouble(err)
		}
		checkedUntil = now
		if recheck {
			recheckAt = time.Now().Add(time.Duration(overdue) * pausePerOverdue)
		}
		if !backoff.Sleep(ctx, cleanEvery) {
			return
		}
	}
}

func (c *cleaner) trouble(err error) { c.subject.Trouble("cannot delete ended batches", err) }

// pass deletes the batches that have expired in a period, and returns how many of them must stay.
func (c *cleaner) pass(ctx context.Context, from, until time.Time) (overdue int, _ error) {
	for expiry, err := range c.store.Expiries(ctx, from, until) {
		if err != nil {
			return overdue, err
		}
		gone, err := c.delete(ctx, expiry)
		if ctx.Err() != nil || errclass.Outage.Has(err) {
			return overdue, err
		}
		if err != nil {
			c.trouble(err)
		}
		if !gone {
			overdue++
		}
	}
	if c.checkedEmpty {
		return overdue, nil
	}
	err := c.store.UnregisterIfEmpty(ctx)
	c.checkedEmpty = err == nil
	return overdue, err
}

func (c *cleaner) delete(ctx context.Context, expiry store.Expiry) (gone bool, _ error) {
	b, err := c.store.LoadExpired(ctx, expiry)
	if errors.Is(err, store.ErrNotFound) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	_, err = c.followUpJob(ctx, b.Header)
	if !errors.Is(err, queue.ErrNotFound) {
		return false, err
	}
	c.checkedEmpty = false
	err = c.store.Delete(ctx, b)
	if errors.Is(err, client.ErrConflict) {
		return true, nil
	}
	return err == nil, err
}

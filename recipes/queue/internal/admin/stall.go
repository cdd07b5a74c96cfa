package admin

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// stallSample is how many of the running, the parked and the delayed jobs each are read to find a stall.
const stallSample = 8

// findStall sets StalledSince. It reads jobs only if none has succeeded for long enough.
func (c *census) findStall(ctx context.Context) error {
	if c.keysOnly || c.Ready+c.Running+c.Delayed+c.Dead+c.Recent.Failed == 0 {
		return nil
	}
	success, err := c.lastSuccess(ctx)
	now, succeeded := time.UnixMilli(c.now), store.ParseSuccess(success.Value)
	if err != nil || !attempt.StallPossible(now, succeeded) {
		return err
	}
	burials, err := c.burialsAfter(ctx, success.ModRevision)
	if err != nil {
		return err
	}
	delayed, err := c.nextDelayed(ctx)
	if err != nil {
		return err
	}
	running := c.oldestClaims(func(claim *claim) bool { return claim.running > 0 })
	parked := c.oldestClaims(func(claim *claim) bool { return claim.NotBefore > 0 })
	jobs := c.runnable
	for _, key := range slices.Concat(running, parked, delayed) {
		kv, err := c.reader.Get(ctx, key)
		if errors.Is(err, store.ErrNotFound) {
			continue
		}
		if err != nil {
			return err
		}
		jobs = append(jobs, jobOf(kv, c.claims, c.now))
	}
	pending := slices.Concat(burials.Pending(now, succeeded), c.recentFailures().Pending(now, succeeded))
	starts := make(map[string]map[string]int64)
	for _, j := range jobs {
		if err := setStarted(ctx, c.reader, &j, starts); err != nil {
			return err
		}
		if !c.mayWaitForGroup(j) {
			pending = append(pending, c.workOf(j))
		}
	}
	c.StalledSince = attempt.StalledSince(now, succeeded, pending)
	return nil
}

// lastSuccess reads schema.SuccessKey. The result is zero if there is none, or a worker does not report its successes.
func (c *census) lastSuccess(ctx context.Context) (client.KV, error) {
	if slices.ContainsFunc(c.Workers, func(w Worker) bool { return w.Version < store.ReportsSuccess }) {
		return client.KV{}, nil
	}
	kv, err := c.reader.Get(ctx, schema.SuccessKey)
	if errors.Is(err, store.ErrNotFound) {
		return client.KV{}, nil
	}
	return kv, err
}

// burialsAfter describes the dead letters that were written after the revision of the last success. The server sorts all
// letters for that, so they are read only if an attempt has failed since.
func (c *census) burialsAfter(ctx context.Context, success client.Revision) (attempt.Burials, error) {
	if c.Dead < 2 || c.lastFailure < success {
		return attempt.Burials{}, nil
	}
	last, err := c.firstDeath(ctx, client.Descending(client.ByCreateRevision), success)
	if err != nil || time.UnixMilli(c.now).Sub(last) >= attempt.BurialsLast {
		return attempt.Burials{}, err
	}
	first, err := c.firstDeath(ctx, client.Ascending(client.ByCreateRevision), success)
	if err != nil || first.IsZero() {
		return attempt.Burials{}, err
	}
	return attempt.Burials{Since: first, Last: last, Several: last.After(first)}, nil
}

// firstDeath returns the time of the first, in an order, of the dead letters that were written after a revision. It is zero
// if there is none, or the letter has no time.
func (c *census) firstDeath(ctx context.Context, order client.GetOption, after client.Revision) (time.Time, error) {
	res, err := c.client.Get(ctx, schema.DeadPrefix, client.Prefix(), client.MinCreateRevision(after+1), order,
		client.Limit(1), client.AtRevision(c.reader.Revision))
	if err != nil || len(res.KVs) == 0 {
		return time.Time{}, err
	}
	died := jobOf(res.KVs[0], nil, 0).Died
	if died == 0 {
		return time.Time{}, nil
	}
	return time.UnixMilli(died), nil
}

// recentFailures describes the failures that the workers report. They show burials whose letters a limit has deleted.
func (c *census) recentFailures() attempt.Burials {
	r := c.Recent
	return attempt.Burials{Since: r.Since, Last: r.Last, Several: !r.Since.IsZero()}
}

// oldestClaims returns the keys of the oldest items whose claims are wanted.
func (c *census) oldestClaims(wanted func(*claim) bool) (keys []string) {
	for _, claim := range slices.SortedFunc(maps.Values(c.claims), byAge) {
		if wanted(claim) && len(keys) < stallSample {
			keys = append(keys, claim.Key)
		}
	}
	return keys
}

// nextDelayed returns the keys of the delayed items that are due first, unless no job has ever been postponed.
func (c *census) nextDelayed(ctx context.Context) (keys []string, _ error) {
	if c.Delayed == 0 || c.Moved == 0 {
		return nil, nil
	}
	shards := c.Config.All()
	heads, err := c.getAll(ctx, len(shards), func(i int, at client.GetOption) client.Op {
		future := futureOf(shards[i], c.now)
		return client.OpGet(future.From, client.Range(future.End), client.KeysOnly(), client.Limit(stallSample), at)
	})
	for _, head := range heads {
		for _, kv := range head.KVs {
			keys = append(keys, kv.Key)
		}
	}
	slices.SortStableFunc(keys, func(a, b string) int { return cmp.Compare(schema.DueTime(a), schema.DueTime(b)) })
	return keys[:min(len(keys), stallSample)], err
}

// mayWaitForGroup reports whether the workers may have left a job alone because a delayed job of its group comes first.
func (c *census) mayWaitForGroup(j Job) bool {
	return j.Group != "" && j.claim == nil && c.Delayed > 0 && len(c.Workers) > 0
}

// workOf describes a job for the rule. One that is not due yet, and has never run, is pending from a time in the future.
func (c *census) workOf(j Job) attempt.Pending {
	work := attempt.Pending{Since: time.UnixMilli(max(j.Enqueued, schema.DueTime(j.Key)))}
	if j.Postponed > 0 {
		work.Postponed = time.UnixMilli(j.Postponed)
		work.Since = work.Postponed
	}
	if j.claim == nil || j.claim.running == 0 {
		return work
	}
	if j.Started > 0 {
		work.Started = time.UnixMilli(j.Started)
	} else if j.Postponed > 0 {
		return work // an attempt of a few seconds does not interrupt a stall
	}
	for _, w := range c.Workers {
		if w.ID == j.Worker && w.Abandoned == 0 { // the job of an abandoned handler stays claimed beyond its timeout
			work.Timeout = time.Duration(cmp.Or(j.Timeout, w.Timeout)) * time.Millisecond
		}
	}
	return work
}

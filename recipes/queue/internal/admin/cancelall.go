package admin

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// CancelAll removes the jobs and dead letters that have the IDs, and returns how many. It looks up a few one by one.
//
// For more it works in rounds, because jobs move meanwhile. A round lists the queue's keys, reads the values of those
// that can hold a wanted job, and deletes them. Jobs that a round finds but none can remove are looked up one by one.
func (a *Admin) CancelAll(ctx context.Context, ids []string) (int, error) {
	c := canceler{admin: a, wanted: make(map[string]segments, len(ids))}
	for _, id := range ids {
		c.wanted[id] = segmentsOf(id)
	}
	if len(c.wanted) > itemsPerTxn {
		if err := c.cancelInRounds(ctx); err != nil {
			return c.removed, err
		}
	}
	err := c.cancelEach(ctx, slices.Sorted(maps.Keys(c.wanted)))
	return c.removed, err
}

// canceler is one call of CancelAll.
type canceler struct {
	admin    *Admin
	wanted   map[string]segments // the jobs that may still exist, by their IDs
	removed  int                 // jobs
	unpacked int                 // jobs that were found to have left their chunks
}

// segments are the last segments that the key of a job can have.
type segments struct {
	letter string
	item   string
	chunk  string // empty if the job is in no chunk
}

func segmentsOf(id string) segments {
	_, _, record, _ := schema.ParseJobID(id)
	s := segments{letter: id, item: record}
	if chunk, _, packed := schema.ParsePartID(record); packed {
		s.chunk = chunk
	}
	return s
}

func (c *canceler) cancelEach(ctx context.Context, ids []string) error {
	for _, id := range ids {
		err := c.admin.Cancel(ctx, id)
		if err == nil {
			c.removed++
		} else if !errors.Is(err, store.ErrNotFound) || errors.Is(err, store.ErrNoQueue) {
			return err
		}
		delete(c.wanted, id)
	}
	return nil
}

// cancelInRounds ends when no job is wanted, or a round has made no progress.
func (c *canceler) cancelInRounds(ctx context.Context) error {
	for len(c.wanted) > 0 {
		before := c.progress()
		if err := c.round(ctx); err != nil {
			return err
		}
		if c.progress() == before {
			break
		}
	}
	return nil
}

// progress grows with each job that is removed, unpacked or no longer wanted.
func (c *canceler) progress() int { return c.removed + c.unpacked - len(c.wanted) }

// round removes the running jobs last. Otherwise their workers would start others, which it can fail to stop.
func (c *canceler) round(ctx context.Context) error {
	q, err := c.admin.store.Load(ctx)
	if err != nil {
		return err
	}
	keys, err := c.list(ctx)
	if err != nil {
		return err
	}
	c.forgetUnlisted(keys)
	before := c.removed
	rest, err := c.removeWaiting(ctx, q, keys)
	if err == nil || c.removed > before { // also without any key: an earlier call may have stopped before this step
		err = errors.Join(err, announcePurge(ctx, q))
	}
	if err != nil {
		return err
	}
	if err := c.cancelEach(ctx, rest.shared); err != nil {
		return err
	}
	for items := range slices.Chunk(rest.running, itemsPerTxn) {
		if err := c.remove(ctx, q, items); err != nil {
			return err
		}
	}
	return nil
}

// list returns the keys that can hold a wanted job. It reads at one revision, so that it misses no job that moves,
// unless that revision is compacted meanwhile.
func (c *canceler) list(ctx context.Context) ([]client.KV, error) {
	endings := make(map[string]bool)
	for _, s := range c.wanted {
		endings[s.letter] = true
		endings[s.item] = true
		endings[s.chunk] = true
	}
	keys, err := keysEndingIn(ctx, c.admin.store.Snapshot(), endings)
	if errors.Is(err, client.ErrCompacted) {
		return keysEndingIn(ctx, c.admin.store.Latest(), endings)
	}
	return keys, err
}

// keysEndingIn returns the keys of the items and dead letters that have one of the last segments.
func keysEndingIn(ctx context.Context, r *store.Reader, endings map[string]bool) ([]client.KV, error) {
	var keys []client.KV
	for _, prefix := range []string{schema.ItemPrefix, schema.DeadPrefix} {
		for kv, err := range r.Keys(ctx, store.Below(prefix)) {
			if err != nil {
				return nil, err
			}
			if endings[schema.Record(kv.Key)] {
				keys = append(keys, kv)
			}
		}
	}
	return keys, nil
}

// forgetUnlisted stops wanting the jobs that none of the keys can hold.
func (c *canceler) forgetUnlisted(keys []client.KV) {
	listed := make(map[string]bool, len(keys))
	for _, kv := range keys {
		listed[schema.Record(kv.Key)] = true
	}
	for id, s := range c.wanted {
		if !listed[s.letter] && !listed[s.item] && !listed[s.chunk] {
			delete(c.wanted, id)
		}
	}
}

// remainder is what removeWaiting leaves.
type remainder struct {
	running []Job    // items that hold only wanted jobs
	shared  []string // wanted jobs whose chunks have others
}

// removeWaiting deletes the items at some keys that hold only wanted jobs and are not running.
func (c *canceler) removeWaiting(ctx context.Context, q *store.Queue, keys []client.KV) (remainder, error) {
	claims, err := readClaims(ctx, c.admin.store.Latest(), schema.ClaimPrefix)
	if err != nil {
		return remainder{}, err
	}
	now := time.Now().UnixMilli()
	var rest remainder
	var waiting []Job
	for kv, err := range c.admin.withValues(ctx, keys) {
		if err != nil {
			return remainder{}, err
		}
		item := jobOf(kv, claims, now)
		item.Payload = nil
		item.value = nil
		c.noteUnpacked(item)
		parts := c.wantedParts(item)
		isWhole := c.isWanted(item.Job) || len(parts) > 0 && len(parts) == item.left()
		switch {
		case !isWhole:
			rest.shared = append(rest.shared, parts...)
		case item.State == Running:
			rest.running = append(rest.running, item)
		default:
			waiting = append(waiting, item)
		}
		if len(waiting) == itemsPerTxn {
			if err := c.remove(ctx, q, waiting); err != nil {
				return remainder{}, err
			}
			waiting = nil
		}
	}
	return rest, c.remove(ctx, q, waiting)
}

func (c *canceler) isWanted(id string) bool {
	_, ok := c.wanted[id]
	return ok
}

// noteUnpacked makes the next round look for the wanted jobs that have left a chunk only at keys of their own.
func (c *canceler) noteUnpacked(chunk Job) {
	for part := range chunk.Chunk {
		id := schema.PartID(chunk.Job, part)
		s := c.wanted[id]
		if s.chunk != "" && chunk.ended().Has(part) {
			s.chunk = ""
			c.wanted[id] = s
			c.unpacked++
		}
	}
}

// wantedParts returns the wanted jobs that are still in a chunk.
func (c *canceler) wantedParts(chunk Job) []string {
	var ids []string
	for part := range chunk.Chunk {
		id := schema.PartID(chunk.Job, part)
		if c.isWanted(id) && !chunk.ended().Has(part) {
			ids = append(ids, id)
		}
	}
	return ids
}

// remove deletes items in one transaction. If one of them has moved, all stay wanted for the next round. So do the jobs
// of a chunk, each of which may have got a key of its own since the claims were read.
func (c *canceler) remove(ctx context.Context, q *store.Queue, items []Job) error {
	removed, err := c.admin.remove(ctx, q, items, false)
	c.removed += removed
	jobs := 0
	for _, item := range items {
		jobs += item.left()
	}
	if removed == jobs {
		for _, item := range items {
			delete(c.wanted, item.Job)
		}
	}
	return err
}

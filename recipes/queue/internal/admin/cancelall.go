package admin

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/progress"
	"github.com/latchkey-go/latchkey/recipes/internal/bulk"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// lookupsMax is up to how many IDs a call looks up one by one, instead of listing the queue.
const lookupsMax = 60

// CancelAll removes the jobs and dead letters that have the IDs, and returns how many. It looks up a few one by one.
//
// For more it works in rounds, because jobs move meanwhile. A round lists the queue's keys, reads the values of those
// that can hold a wanted job, and deletes them. Jobs that a round finds but none can remove are looked up one by one.
func (a *Admin) CancelAll(ctx context.Context, ids []string) (int, error) {
	c := canceler{admin: a, wanted: make(map[string]segments, len(ids))}
	for _, id := range ids {
		c.wanted[id] = segmentsOf(id)
	}
	if len(c.wanted) > lookupsMax {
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

func (s segments) addTo(endings map[string]bool) {
	endings[s.letter] = true
	endings[s.item] = true
	endings[s.chunk] = true
}

func (c *canceler) cancelEach(ctx context.Context, ids []string) error {
	for _, id := range ids {
		err := c.admin.Cancel(ctx, id)
		if err == nil {
			c.removed++
			progress.Add(ctx, 1)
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
		before := c.advance()
		if err := c.round(ctx); err != nil {
			return err
		}
		if c.advance() == before {
			break
		}
	}
	return nil
}

// advance grows with each job that is removed, unpacked or no longer wanted.
func (c *canceler) advance() int { return c.removed + c.unpacked - len(c.wanted) }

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
	if err := c.removeParts(ctx, q, rest); err != nil {
		return err
	}
	r := c.newRemover(q)
	for _, item := range rest.running {
		if err := r.add(ctx, item); err != nil {
			return err
		}
	}
	return r.Flush(ctx)
}

// list returns the keys that can hold a wanted job.
func (c *canceler) list(ctx context.Context) ([]client.KV, error) {
	endings := make(map[string]bool)
	for _, s := range c.wanted {
		s.addTo(endings)
	}
	return c.admin.keysEndingIn(ctx, endings, schema.ItemPrefix, schema.DeadPrefix)
}

// keysEndingIn returns the keys below some prefixes that have one of the last segments.
func (a *Admin) keysEndingIn(ctx context.Context, endings map[string]bool, prefixes ...string) ([]client.KV, error) {
	var ranges []store.Range
	for _, prefix := range prefixes {
		ranges = append(ranges, store.Below(prefix))
	}
	return a.listKeys(ctx, ranges, func(key string) bool { return endings[schema.Record(key)] })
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
	running []Job                  // items that hold only wanted jobs
	parts   map[string][]schema.Op // the wanted jobs that have to be taken out of their chunks, with their pages of the record
	chunks  []client.KV            // the keys of those chunks
}

// recorder makes the pages of a round. It stops at the record's limit, because further pages would only push out these.
type recorder struct {
	store *store.Store
	keep  schema.Keep
	pages int
}

func (r *recorder) hasRoom() bool { return r.pages < r.keep.Jobs }

// page returns the put that records a job, or none. As in Cancel, dead letters and whole chunks get none.
func (r *recorder) page(ctx context.Context, j Job) []schema.Op {
	if !r.hasRoom() || j.State == Dead || j.Chunk > 0 {
		return nil
	}
	r.pages++
	return r.store.RecordRemoval(ctx, r.keep, j.Item, schema.Canceled)
}

// removeWaiting deletes the items at some keys that hold only wanted jobs and are not running. It leaves a chunk whose jobs
// are to be recorded, because only a comparison of the journals shows that none of them has ended meanwhile.
func (c *canceler) removeWaiting(ctx context.Context, q *store.Queue, keys []client.KV) (remainder, error) {
	keep, err := c.admin.readKeep(ctx)
	if err != nil {
		return remainder{}, err
	}
	claims, err := readClaims(ctx, c.admin.store.Latest(), schema.ClaimPrefix)
	if err != nil {
		return remainder{}, err
	}
	now := time.Now().UnixMilli()
	rest := remainder{parts: make(map[string][]schema.Op)}
	record := recorder{store: c.admin.store, keep: keep}
	r := c.newRemover(q)
	for kv, err := range c.admin.withValues(ctx, keys) {
		if err != nil {
			return remainder{}, err
		}
		item := jobOf(kv, claims, now)
		c.noteUnpacked(item)
		parts := c.wantedParts(item)
		isWhole := c.isWanted(item.Job) || len(parts) > 0 && len(parts) == item.left()
		recordsParts := record.hasRoom() && !item.isHeld() && len(parts) == item.left()
		if len(parts) > 0 && (!isWhole || recordsParts) {
			for _, part := range parts {
				rest.parts[part.Job] = record.page(ctx, part)
			}
			rest.chunks = append(rest.chunks, client.KV{Key: kv.Key, CreateRevision: kv.CreateRevision})
			continue
		}
		if !isWhole {
			continue
		}
		item.page = record.page(ctx, item)
		item.Payload = nil
		item.value = nil
		if item.State == Running {
			rest.running = append(rest.running, item)
		} else if err := r.add(ctx, item); err != nil {
			return remainder{}, err
		}
	}
	return rest, r.Flush(ctx)
}

// removeParts takes jobs out of their chunks. Those that a worker holds go one by one.
func (c *canceler) removeParts(ctx context.Context, q *store.Queue, rest remainder) error {
	e := editor{admin: c.admin, queue: q, wanted: make(map[string]bool), plan: rest.partRemoval}
	for id := range rest.parts {
		e.wanted[id] = true
	}
	removed, err := e.run(ctx, rest.chunks)
	c.removed += removed
	if err != nil {
		return err
	}
	for id := range rest.parts {
		if !e.wanted[id] {
			delete(c.wanted, id)
		}
	}
	return c.cancelEach(ctx, slices.Sorted(maps.Keys(e.wanted)))
}

// partRemoval returns the edit that removes jobs of one chunk, with their progress, and records them. Each job's writes are
// nested, so that they count as one operation.
func (r remainder) partRemoval(jobs []Job, journals client.Revision) (edit, error) {
	if jobs[0].isHeld() {
		return edit{}, ErrClaimed
	}
	t := leaveChunk(jobs, journals)
	for _, j := range jobs {
		remains := schema.Nest(schema.Txn{Then: slices.Concat(progressRemoval(j), r.parts[j.Job])})
		remains.Key = j.Job // so that combine tells it from those of other jobs
		t.Then = append(t.Then, remains)
	}
	return edit{txn: t}, nil
}

func (c *canceler) newRemover(q *store.Queue) remover {
	write := func(ctx context.Context, items []Job) (int, error) { return c.remove(ctx, q, items) }
	return remover{Writer: bulk.NewWriter(write), admin: c.admin}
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
func (c *canceler) wantedParts(chunk Job) (parts []Job) {
	for part := range chunk.Chunk {
		if c.isWanted(schema.PartID(chunk.Job, part)) && !chunk.ended().Has(part) {
			parts = append(parts, chunk.unpack(part))
		}
	}
	return parts
}

// remove deletes items in one transaction. If one of them has moved, all stay wanted for the next round. So do the jobs
// of a chunk, each of which may have got a key of its own since the claims were read.
func (c *canceler) remove(ctx context.Context, q *store.Queue, items []Job) (int, error) {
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
	return removed, err
}

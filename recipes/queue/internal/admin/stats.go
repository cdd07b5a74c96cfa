package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

const (
	// headKeys is how many unclaimed items of each lane Stats considers for Oldest, and
	// estimateHeadKeys how many EstimateStats does.
	headKeys         = 64
	estimateHeadKeys = 16
	// exactKeysMax is up to how many keys of jobs EstimateStats is Stats.
	exactKeysMax = 1024
	// reportsMax is how many tallies are read.
	reportsMax = 1024
	// crashedMax is how many of the claims that have counted a crash have their items read.
	crashedMax = 8
)

// Stats are the counts of a queue. Package queue documents the fields.
type Stats struct {
	Ready, Delayed, Running, Dead int
	Expired                       int64
	Paused                        bool
	Config                        schema.Config
	Workers                       []Worker
	Oldest, StalledSince          time.Time
	Failed, Moved                 int64
	Recent                        store.Report
	Crashes                       int
	CrashedJob                    string
}

// Worker is a member of the fleet.
type Worker struct {
	store.WorkerInfo
	ID     string
	Shards int
}

// Stats counts the jobs at one revision or, while history is compacted faster than that takes, without one.
func (a *Admin) Stats(ctx context.Context) (Stats, error) { return a.stats(ctx, false) }

func (a *Admin) stats(ctx context.Context, keysOnly bool) (Stats, error) {
	st, err := (&census{client: a.store.Client, reader: a.store.Snapshot(), head: headKeys, keysOnly: keysOnly}).take(ctx)
	if errors.Is(err, client.ErrCompacted) {
		return (&census{client: a.store.Client, reader: a.store.Latest(), head: headKeys, keysOnly: keysOnly}).take(ctx)
	}
	return st, err
}

// EstimateStats is Stats with a bounded cost. estimated reports that Ready was extrapolated. With keysOnly it reads
// no item, and so finds none of Oldest, StalledSince and Crashes.
func (a *Admin) EstimateStats(ctx context.Context, keysOnly bool) (st Stats, estimated bool, err error) {
	c := &census{client: a.store.Client, reader: a.store.Latest(), head: estimateHeadKeys, sample: true, keysOnly: keysOnly}
	switch keys, err := c.reader.Count(ctx, store.Below(schema.ItemPrefix)); {
	case err != nil:
		return st, false, err
	case keys <= exactKeysMax:
		st, err = a.stats(ctx, keysOnly)
		return st, false, err
	}
	st, err = c.take(ctx)
	return st, c.estimated, err
}

// census is the state of one call of Stats.
type census struct {
	Stats
	client *client.Client
	reader *store.Reader
	now    int64
	claims map[string]*claim // only those whose items exist
	groups map[string]*claim // each group's oldest claim
	// runnable has the jobs that findOldest has considered.
	runnable []Job
	// oldChunk is the size of a chunk of an earlier release, whose key does not tell it; 0 if none was seen.
	oldChunk int
	// lastFailure is the revision at which a failed attempt was last counted.
	lastFailure client.Revision

	head      int  // unclaimed items to read of each lane
	sample    bool // extrapolate instead of reading the rest
	keysOnly  bool // read no item
	estimated bool // Ready was extrapolated
}

func (c *census) take(ctx context.Context) (_ Stats, err error) {
	c.now = time.Now().UnixMilli()
	if err := c.readFleet(ctx); err != nil {
		return Stats{}, err
	}
	if err := c.readClaims(ctx); err != nil {
		return Stats{}, err
	}
	c.countClaims()
	if err := c.findCrashed(ctx); err != nil {
		return Stats{}, err
	}
	if err := c.countItems(ctx); err != nil {
		return Stats{}, err
	}
	c.Ready, c.Delayed = max(0, c.Ready), max(0, c.Delayed) // without a revision, claimed items may have gone
	if err := c.readCounters(ctx); err != nil {
		return Stats{}, err
	}
	c.Dead, err = c.reader.Count(ctx, store.Below(schema.DeadPrefix))
	if err != nil {
		return Stats{}, err
	}
	if err := c.findStall(ctx); err != nil {
		return Stats{}, err
	}
	return c.Stats, nil
}

// readCounters reads the counters and the tallies, whose keys are adjacent.
func (c *census) readCounters(ctx context.Context) error {
	var reports []store.Report
	for kv, err := range c.reader.Values(ctx, store.Range{From: schema.FailedPrefix, End: keyrange.PrefixEnd(schema.TallyPrefix)}) {
		var r store.Report
		switch n := schema.Counted(kv.Key, kv.Version); {
		case err != nil:
			return err
		case strings.HasPrefix(kv.Key, schema.FailedPrefix):
			c.Failed += n
			c.lastFailure = max(c.lastFailure, kv.ModRevision)
		case strings.HasPrefix(kv.Key, schema.MovedPrefix):
			c.Moved += n
		case strings.HasPrefix(kv.Key, schema.ExpiredPrefix):
			c.Expired += n
		case json.Unmarshal(kv.Value, &r) == nil:
			reports = append(reports, r)
		}
		if len(reports) == reportsMax {
			break
		}
	}
	c.Recent = store.Merge(reports)
	return nil
}

// readClaims reads the journals, and drops the entries whose items have ended.
func (c *census) readClaims(ctx context.Context) (err error) {
	if c.claims, err = readClaims(ctx, c.reader, schema.ClaimPrefix); err != nil {
		return err
	}
	keys := slices.Collect(maps.Keys(c.claims))
	found, err := c.getAll(ctx, len(keys), func(i int, at client.GetOption) client.Op { return client.OpGet(keys[i], client.KeysOnly(), at) })
	for i, res := range found {
		if len(res.KVs) == 0 || int64(res.KVs[0].CreateRevision) != c.claims[keys[i]].Create {
			delete(c.claims, keys[i])
		}
	}
	return err
}

// getAll executes n reads in few transactions. get makes each of them, at the census's revision.
func (c *census) getAll(ctx context.Context, n int, get func(i int, at client.GetOption) client.Op) ([]*client.GetResult, error) {
	at := client.AtRevision(c.reader.Revision)
	return getAll(ctx, c.client, n, func(i int) client.Op { return get(i, at) })
}

func getAll(ctx context.Context, c *client.Client, n int, get func(i int) client.Op) (out []*client.GetResult, _ error) {
	for len(out) < n {
		txn := c.Txn()
		for i := len(out); i < min(n, len(out)+itemsPerTxn); i++ {
			txn.Then(get(i))
		}
		res, err := txn.Commit(ctx)
		if err != nil {
			return nil, err
		}
		for _, r := range res.Results {
			out = append(out, r.Get)
		}
	}
	return out, nil
}

// countClaims corrects what countItems makes of the keys of claimed items.
func (c *census) countClaims() {
	slots := make(map[string]int)
	for _, w := range c.Workers {
		slots[w.ID] = w.Concurrency
	}
	bucket := func(due int64) *int {
		if due > c.now {
			return &c.Delayed
		}
		return &c.Ready
	}
	c.groups = make(map[string]*claim)
	for _, claim := range slices.SortedFunc(maps.Values(c.claims), byAge) {
		if claim.Group != "" && c.groups[claim.Group] == nil {
			c.groups[claim.Group] = claim
		}
		left := max(1, schema.JobsIn(claim.Key)-claim.Done.Len())
		if worker := schema.Record(claim.journal); claim.state(c.now) == Running {
			claim.running = min(left, slots[worker])
			slots[worker] -= claim.running
		}
		*bucket(schema.DueTime(claim.Key)) -= left + claim.Done.Len()
		*bucket(claim.due()) += left - claim.running
		c.Running += claim.running
	}
}

func byAge(a, b *claim) int {
	return cmp.Or(cmp.Compare(a.Create, b.Create), strings.Compare(a.Key, b.Key))
}

// findCrashed sets Crashes and CrashedJob. An adoption counts a crash in the claim; a retry or the split of a chunk
// moves earlier ones to the item. So a job that goes on crashing workers has a claim with a crash.
func (c *census) findCrashed(ctx context.Context) error {
	if c.keysOnly {
		return nil
	}
	crashed := slices.DeleteFunc(slices.Collect(maps.Values(c.claims)), func(c *claim) bool { return c.Crashes == 0 })
	slices.SortFunc(crashed, func(a, b *claim) int { return cmp.Or(cmp.Compare(b.Crashes, a.Crashes), strings.Compare(a.Key, b.Key)) })
	for _, claim := range crashed[:min(len(crashed), crashedMax)] {
		kv, err := c.reader.Get(ctx, claim.Key)
		if errors.Is(err, store.ErrNotFound) {
			continue
		}
		if err != nil {
			return err
		}
		j := jobOf(kv, c.claims, c.now)
		if j.Crashes <= c.Crashes {
			continue
		}
		c.Crashes, c.CrashedJob = j.Crashes, j.Job
		for part := range j.Chunk {
			if !j.ended().Has(part) {
				c.CrashedJob = schema.PartID(j.Job, part)
				break
			}
		}
	}
	return nil
}

// countItems counts the jobs as if none were claimed, and finds the oldest.
func (c *census) countItems(ctx context.Context) error {
	var future, ready []store.Range
	for _, n := range c.Config.All() {
		future = append(future, futureOf(n, c.now))
		ready = append(ready, store.Range{From: schema.DueOf(n), End: futureOf(n, c.now).From})
		for lane := range c.Config.Lanes {
			ready = append(ready, store.Below(schema.LaneOf(n, lane)))
		}
	}
	counts, err := c.getAll(ctx, len(future), func(i int, at client.GetOption) client.Op {
		return client.OpGet(future[i].From, client.Range(future[i].End), client.CountOnly(), at)
	})
	if err != nil {
		return err
	}
	for _, res := range counts {
		c.Delayed += int(res.Count)
	}
	claimsOf := make(map[int]int64)
	for key := range c.claims {
		claimsOf[schema.ShardOf(key)]++
	}
	heads, err := c.getAll(ctx, len(ready), func(i int, at client.GetOption) client.Op {
		limit := client.Limit(int64(c.head) + claimsOf[schema.ShardOf(ready[i].From)])
		return client.OpGet(ready[i].From, client.Range(ready[i].End), client.KeysOnly(), limit, at)
	})
	if err != nil {
		return err
	}
	if err := c.findOldest(ctx, heads); err != nil {
		return err
	}
	if c.sample && (c.Config.Packed || c.oldChunk > 0) {
		return c.estimateReady(ctx, heads)
	}
	for i, head := range heads {
		jobs, err := c.countReady(ctx, ready[i], head)
		if err != nil {
			return err
		}
		c.Ready += jobs
	}
	return nil
}

// estimateReady adds the jobs of the ranges whose first keys were read to Ready.
func (c *census) estimateReady(ctx context.Context, heads []*client.GetResult) error {
	var lanes []*client.GetResult
	for _, head := range heads {
		if len(head.KVs) > 0 && schema.DueTime(head.KVs[0].Key) == 0 {
			lanes = append(lanes, head)
		} else {
			c.Ready += int(head.Count) // delayed jobs are not packed
		}
	}
	totals, exact, err := sequence.Estimate(ctx, c.client, lanes, func(_ int, kv client.KV) int64 {
		if jobs := schema.JobsIn(kv.Key); jobs > 1 {
			return int64(jobs)
		}
		return int64(max(c.oldChunk, 1))
	})
	for _, jobs := range totals {
		c.Ready += int(jobs)
	}
	c.estimated = !exact || c.oldChunk > 0
	return err
}

// countReady counts the jobs of a range whose first keys were read.
func (c *census) countReady(ctx context.Context, r store.Range, head *client.GetResult) (jobs int, err error) {
	switch {
	case c.oldChunk > 0 && head.Count > 0:
		for kv, err := range c.reader.Items(ctx, r) {
			if err != nil {
				return 0, err
			}
			jobs += jobOf(kv, nil, 0).Jobs()
		}
	case !head.More:
		for _, kv := range head.KVs {
			jobs += schema.JobsIn(kv.Key)
		}
	case c.Config.Packed && !schema.IsDue(head.KVs[0].Key): // delayed jobs are not packed
		return c.reader.CountJobs(ctx, r)
	default:
		jobs = int(head.Count)
	}
	return jobs, nil
}

// findOldest sets Oldest from the first keys of the ranges that are ready. Jobs in lanes are
// ordered by their commits, the others by their due times.
func (c *census) findOldest(ctx context.Context, heads []*client.GetResult) error {
	if c.keysOnly {
		return nil
	}
	var lanes, due []client.KV
	for _, head := range heads {
		for _, kv := range head.KVs {
			switch claim := c.claims[kv.Key]; {
			case claim != nil && (claim.due() > c.now || claim.running+claim.Done.Len() >= schema.JobsIn(kv.Key)):
			case c.dueOf(kv) > 0:
				due = append(due, kv)
			default:
				lanes = append(lanes, kv)
			}
		}
	}
	slices.SortStableFunc(lanes, func(a, b client.KV) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
	slices.SortStableFunc(due, func(a, b client.KV) int { return cmp.Compare(c.dueOf(a), c.dueOf(b)) })
	if err := c.firstRunnable(ctx, lanes); err != nil {
		return err
	}
	return c.firstRunnable(ctx, due)
}

func (c *census) dueOf(kv client.KV) int64 {
	if claim := c.claims[kv.Key]; claim != nil {
		return claim.due()
	}
	return schema.DueTime(kv.Key)
}

// firstRunnable lowers Oldest to the first of the items that does not wait for its group. If
// c.head in a row do, the next one stands for all the others.
func (c *census) firstRunnable(ctx context.Context, items []client.KV) error {
	for i, item := range items {
		kv, err := c.reader.Get(ctx, item.Key)
		if errors.Is(err, store.ErrNotFound) {
			continue
		}
		if err != nil {
			return err
		}
		j := jobOf(kv, c.claims, c.now)
		if j.Jobs() > schema.JobsIn(kv.Key) {
			c.oldChunk = j.Jobs()
		}
		if first := c.groups[j.Group]; first != nil && first != j.claim && i < c.head {
			continue
		}
		c.runnable = append(c.runnable, j)
		if since := time.UnixMilli(max(j.Enqueued, j.Due)); c.Oldest.IsZero() || since.Before(c.Oldest) {
			c.Oldest = since
		}
		break
	}
	return nil
}

// readFleet reads the configuration, the pause and the workers.
func (c *census) readFleet(ctx context.Context) error {
	owned := make(map[string]int)
	for kv, err := range c.reader.Values(ctx, store.Below(schema.ManagePrefix)) {
		switch {
		case kv.Key == schema.ConfigKey:
			c.Config, err = store.ParseConfig(store.KV(kv))
		case kv.Key == schema.PauseKey:
			c.Paused = true
		case strings.HasPrefix(kv.Key, schema.TokenPrefix): // which sort before the workers
			owned[schema.ParseToken(store.KV(kv)).Worker]++
		case strings.HasPrefix(kv.Key, schema.WorkerPrefix):
			w := Worker{ID: schema.Record(kv.Key), Shards: owned[schema.Record(kv.Key)]}
			_ = json.Unmarshal(kv.Value, &w.WorkerInfo) // only for display
			c.Workers = append(c.Workers, w)
		}
		if err != nil {
			return err
		}
	}
	if c.Config.Shards == 0 {
		return store.ErrNoQueue
	}
	return nil
}

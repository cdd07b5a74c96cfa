package admin

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// smallQueueKeys is the number of item keys up to which a queue is counted exactly, even if an estimate would suffice.
// An item is the key of one job, or of a chunk of several jobs.
const smallQueueKeys = 1024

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
	BlockedGroups                 []BlockedGroup
	BlockedGroupCount             int
	Finished                      int
	Keep                          schema.Keep
	PausedTenants                 int
}

// Stats counts the jobs exactly, at one revision if possible.
func (a *Admin) Stats(ctx context.Context) (Stats, error) {
	return a.readExactly(ctx, snapshotOf(a.store), readStats)
}

// EstimateStats is like Stats, but its cost does not grow with the backlog. estimated reports that Ready was extrapolated.
func (a *Admin) EstimateStats(ctx context.Context) (_ Stats, estimated bool, _ error) {
	return a.readWithBoundedCost(ctx, readStats)
}

// EstimateCounts is like EstimateStats, but reads no item's value. Oldest, StalledSince, Crashes, CrashedJob and
// BlockedGroups stay zero.
func (a *Admin) EstimateCounts(ctx context.Context) (_ Stats, estimated bool, _ error) {
	return a.readWithBoundedCost(ctx, readCounts)
}

// readFunc is readStats or readCounts.
type readFunc func(context.Context, source, precision) (_ Stats, estimated bool, _ error)

// precision says how much of the backlog a readFunc reads.
type precision struct {
	headKeys   int // how many keys of unclaimed items are read from the start of each range of ready items
	readView   func(context.Context, source) (*view, error)
	countReady func(ctx context.Context, v *view, heads []head, legacyChunkSize int) (readyCount, error)
}

var (
	exact   = precision{headKeys: 64, readView: readViewWithLines, countReady: countReadyExactly}
	sampled = precision{headKeys: 16, readView: readViewWithSample, countReady: estimateReady}
)

// readExactly calls read on a snapshot. If its revision is compacted meanwhile, readExactly starts again, and each
// request then reads the latest revision.
func (a *Admin) readExactly(ctx context.Context, snapshot source, read readFunc) (Stats, error) {
	stats, _, err := read(ctx, snapshot, exact)
	if errors.Is(err, client.ErrCompacted) {
		stats, _, err = read(ctx, latestOf(a.store), exact)
	}
	return stats, err
}

// readWithBoundedCost reads a small queue exactly, and samples a large queue.
func (a *Admin) readWithBoundedCost(ctx context.Context, read readFunc) (_ Stats, estimated bool, _ error) {
	snapshot := snapshotOf(a.store)
	keys, err := snapshot.reader.Count(ctx, store.Below(schema.ItemPrefix))
	if err != nil {
		return Stats{}, false, err
	}
	if keys > smallQueueKeys {
		return read(ctx, latestOf(a.store), sampled)
	}
	snapshot.items = &keys
	stats, err := a.readExactly(ctx, snapshot, read)
	return stats, false, err
}

// readCounts returns the fields of Stats that need no item's value.
func readCounts(ctx context.Context, from source, p precision) (_ Stats, estimated bool, _ error) {
	v, err := p.readView(ctx, from)
	if err != nil {
		return Stats{}, false, err
	}
	items, err := readBacklog(ctx, v, p.headKeys)
	if err != nil {
		return Stats{}, false, err
	}
	ready, err := p.countReady(ctx, v, items.heads, noLegacyChunks)
	if err != nil {
		return Stats{}, ready.estimated, err
	}
	totals, err := readCounters(ctx, v)
	if err != nil {
		return Stats{}, ready.estimated, err
	}
	return newStats(v, ready.jobs, items.delayed, totals), ready.estimated || v.tenants.estimated, nil
}

// readStats returns all fields of Stats. It takes the steps of readCounts, and also reads some items' values to find
// the most crashed job, the oldest job, the jobs of blocked groups and a stall.
func readStats(ctx context.Context, from source, p precision) (_ Stats, estimated bool, _ error) {
	v, err := p.readView(ctx, from)
	if err != nil {
		return Stats{}, false, err
	}
	crashed, err := findMostCrashed(ctx, v)
	if err != nil {
		return Stats{}, false, err
	}
	items, err := readBacklog(ctx, v, p.headKeys)
	if err != nil {
		return Stats{}, false, err
	}
	oldest, err := findOldest(ctx, v, items.heads, p.headKeys)
	if err != nil {
		return Stats{}, false, err
	}
	ready, err := p.countReady(ctx, v, items.heads, oldest.legacyChunkSize)
	if err != nil {
		return Stats{}, ready.estimated, err
	}
	totals, err := readCounters(ctx, v)
	if err != nil {
		return Stats{}, ready.estimated, err
	}

	var success *client.KV
	if v.fleet.config.HasTenants() {
		jobs, kv, err := readOldestOfTenants(ctx, v)
		if err != nil {
			return Stats{}, ready.estimated, err
		}
		oldest.jobs = append(oldest.jobs, jobs...)
		success = &kv
	}

	stats := newStats(v, ready.jobs, items.delayed, totals)
	stats.Crashes = crashed.crashes
	stats.CrashedJob = crashed.id
	stats.Oldest = oldest.waitingSince()
	stats.BlockedGroups, err = describeBlocked(ctx, v)
	if err != nil {
		return Stats{}, ready.estimated, err
	}
	stall := stallFinder{view: v, stats: stats, runnable: oldest.jobs, lastFailure: totals.lastFailure, success: success}
	stats.StalledSince, err = stall.find(ctx)
	if err != nil {
		return Stats{}, ready.estimated, err
	}
	return stats, ready.estimated || v.tenants.estimated, nil
}

// newStats combines the counts. ready and delayed were counted by the items' keys, as if no job were claimed, so
// newStats corrects them for the claims, and adds the view's items of tenants. Without a fixed revision, a claimed item
// can end before the keys are counted, which could make a sum negative.
func newStats(v *view, ready, delayed int, totals counters) Stats {
	correction := correctionFor(v.claimsByAge, v.now)
	return Stats{
		Ready:   max(0, ready+v.tenants.ready+correction.ready),
		Delayed: max(0, delayed+v.tenants.delayed+correction.delayed),
		Running: correction.running,
		Dead:    totals.dead,
		Expired: totals.expired,
		Failed:  totals.failed,
		Moved:   totals.moved,
		Recent:  totals.recent,
		Paused:  v.fleet.paused,
		Config:  v.fleet.config,
		Workers: v.fleet.workers,

		BlockedGroupCount: len(blockingClaims(v)),
		Finished:          totals.finished,
		Keep:              v.fleet.keep,
		PausedTenants:     len(v.fleet.pausedTenants),
	}
}

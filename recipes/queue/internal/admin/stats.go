package admin

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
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

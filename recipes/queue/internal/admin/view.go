package admin

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// source reads a queue's keys, either all at one revision or each at the latest.
type source struct {
	client *client.Client
	reader *store.Reader
}

// snapshotOf returns a source whose reads are all at the revision of its reader's first read.
func snapshotOf(s *store.Store) source { return source{client: s.Client, reader: s.Snapshot()} }

// latestOf returns a source that always reads the latest revision.
func latestOf(s *store.Store) source { return source{client: s.Client, reader: s.Latest()} }

// atRevision returns the option that makes a read through s.client use the same revision as s.reader.
func (s source) atRevision() client.GetOption { return client.AtRevision(s.reader.Revision) }

// view is the common input of the steps that compute Stats: the time, the workers, and the items that the workers have
// claimed. The steps do not change a view.
type view struct {
	source
	now         int64 // ms since 1970
	fleet       fleet
	claims      map[string]*claim // by the item's key; only claims whose items exist
	claimsByAge []*claim          // the same claims, the oldest item first
}

// readView reads the fleet and the claims.
func readView(ctx context.Context, from source) (_ *view, err error) {
	v := &view{source: from, now: time.Now().UnixMilli()}
	v.fleet, err = readFleet(ctx, from.reader)
	if err != nil {
		return nil, err
	}
	v.claims, err = readLiveClaims(ctx, from)
	if err != nil {
		return nil, err
	}
	v.claimsByAge = slices.SortedFunc(maps.Values(v.claims), byAge)
	estimateRunning(v.claimsByAge, v.fleet.workers, v.now)
	return v, nil
}

// readJob reads an item, and combines it with its claim. The error is store.ErrNotFound if the item no longer exists.
func (v *view) readJob(ctx context.Context, key string) (Job, error) {
	kv, err := v.reader.Get(ctx, key)
	if err != nil {
		return Job{}, err
	}
	return jobOf(kv, v.claims, v.now), nil
}

// dueOf returns when an item may run, in ms since 1970; 0 if the item never had to wait.
func (v *view) dueOf(key string) int64 {
	if c := v.claims[key]; c != nil {
		return c.due()
	}
	return schema.DueTime(key)
}

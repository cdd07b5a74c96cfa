package admin

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// source reads a queue's keys, either all at one revision or each at the latest.
type source struct {
	client *client.Client
	reader *store.Reader
	items  *int // the number of item keys at the revision of a snapshot, if they were counted
}

// snapshotOf returns a source whose reads are all at the revision of its reader's first read.
func snapshotOf(s *store.Store) source { return source{client: s.Client, reader: s.Snapshot()} }

// latestOf returns a source that always reads the latest revision.
func latestOf(s *store.Store) source { return source{client: s.Client, reader: s.Latest()} }

// atRevision returns the option that makes a read through s.client use the same revision as s.reader.
func (s source) atRevision() client.GetOption { return client.AtRevision(s.reader.Revision) }

// firstKeys returns the read of the first keys of a range, without their values, and of the number of all its keys.
func (s source) firstKeys(keys store.Range, limit int) sharedread.Read {
	return sharedread.Range(keys.From, keys.End, client.KeysOnly(), client.Limit(int64(limit)), s.atRevision())
}

// view is the common input of the steps that compute Stats: the time, the workers, the items that the workers have
// claimed, and the lines of tenants. The steps do not change a view.
type view struct {
	source
	now         int64 // ms since 1970
	fleet       fleet
	claims      map[string]*claim // by the item's key; only claims whose items exist
	claimsByAge []*claim          // the same claims, the oldest item first
	holds       *holds
	tenants     tenantItems // zero unless the view is from readViewWithLines or readViewWithSample
	dead        *int        // the number of dead letters, if it was read with the lines
	listing     *keyList    // nil unless listFewItems has read the keys of all items
}

// readView reads the fleet and the claims.
func readView(ctx context.Context, from source) (*view, error) {
	v, err := readFleetView(ctx, from)
	if err != nil {
		return nil, err
	}
	return v, v.readClaims(ctx)
}

// readFleetView returns a view that has no claims yet.
func readFleetView(ctx context.Context, from source) (_ *view, err error) {
	v := &view{source: from, now: time.Now().UnixMilli()}
	v.fleet, err = readFleet(ctx, from)
	return v, err
}

// readClaims reads and sets the claims whose items exist.
func (v *view) readClaims(ctx context.Context) error {
	claims, err := readClaims(ctx, v.reader, schema.ClaimPrefix)
	if err != nil {
		return err
	}
	if err := dropEndedClaims(ctx, v.source, claims, slices.Collect(maps.Keys(claims))); err != nil {
		return err
	}
	v.setClaims(claims)
	return nil
}

// setClaims sets the claims, and what follows from them.
func (v *view) setClaims(claims map[string]*claim) {
	v.claims = claims
	v.claimsByAge = slices.SortedFunc(maps.Values(claims), byAge)
	estimateRunning(v.claimsByAge, v.fleet.workers, v.now)
	v.holds = newHolds(v.fleet, v.claimsByAge, v.now)
}

// readJob reads an item, and returns it as jobWithoutPayload does. The error is store.ErrNotFound if the item no longer exists.
func (v *view) readJob(ctx context.Context, key string) (Job, error) {
	res, err := sharedread.Get(ctx, v.client, sharedread.Key(key, v.atRevision()).OfPayload())
	if err != nil {
		return Job{}, err
	}
	if len(res.KVs) == 0 {
		return Job{}, store.ErrNotFound
	}
	return v.jobWithoutPayload(res.KVs[0]), nil
}

// jobWithoutPayload combines an item with its claim. It frees the payload, because many queues may be read at once.
func (v *view) jobWithoutPayload(kv client.KV) Job {
	j := jobOf(kv, v.claims, v.now)
	j.Payload = nil
	j.value = nil
	return j
}

// dueOf returns when an item may run, in ms since 1970; 0 if the item never had to wait.
func (v *view) dueOf(key string) int64 {
	if c := v.claims[key]; c != nil {
		return c.due()
	}
	return schema.DueTime(key)
}

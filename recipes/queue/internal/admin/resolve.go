package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// Matches has the IDs of the jobs that have some short IDs.
type Matches map[string]map[string]bool

// Resolve finds the jobs that have some short IDs. It reads the keys of all items, dead letters, results and pages of
// the record once, at one revision.
func (a *Admin) Resolve(ctx context.Context, shorts []string) (Matches, error) {
	found := make(Matches)
	byChunk := make(map[string][]string) // a job that was not packed counts as its own chunk
	for _, short := range shorts {
		found[short] = make(map[string]bool)
		byChunk[chunkOf(short)] = append(byChunk[chunkOf(short)], short)
	}
	r := a.store.Snapshot()
	for _, prefix := range []string{schema.ItemPrefix, schema.DeadPrefix, schema.ResultKey("")} { // the last has the record too
		for kv, err := range r.Keys(ctx, store.Below(prefix)) {
			if err == nil {
				err = found.note(ctx, r, kv.Key, byChunk[chunkOf(schema.ShortID(kv.Key))])
			}
			if err != nil {
				return nil, err
			}
		}
	}
	return found, nil
}

// note adds the jobs with any of the short IDs that a key holds.
func (m Matches) note(ctx context.Context, r *store.Reader, key string, shorts []string) error {
	for _, short := range shorts {
		if !mayHold(key, short) {
			continue
		}
		id, err := idInKey(ctx, r, key)
		if err != nil {
			return err
		}
		if _, part, packed := schema.ParsePartID(short); packed {
			id = schema.PartID(chunkOf(id), part)
		}
		m[short][id] = true
	}
	return nil
}

// One returns the ID of the only job that has a short ID.
func (m Matches) One(short string) (string, error) {
	ids := slices.Sorted(maps.Keys(m[short]))
	switch len(ids) {
	case 0:
		return "", store.ErrNotFound
	case 1:
		return ids[0], nil
	default:
		return "", fmt.Errorf("%w: the short ID is ambiguous; use one of %s", store.ErrOption, strings.Join(ids, ", "))
	}
}

// mayHold reports whether a key is that of the job with a short ID, of its chunk, or of a page with jobs of its chunk.
func mayHold(key, short string) bool {
	name := schema.ShortID(key)
	chunk, _, packed := schema.ParsePartID(short)
	if packed && strings.HasPrefix(key, schema.FinishedPrefix) {
		return chunkOf(name) == chunk
	}
	return name == short || name == chunk
}

// chunkOf returns the ID of the chunk that a job was packed in. It returns any other ID as it is.
func chunkOf(id string) string {
	chunk, _, _ := schema.ParsePartID(id)
	return chunk
}

// idInKey returns the ID of the job or chunk that a key is named after.
func idInKey(ctx context.Context, r *store.Reader, key string) (string, error) {
	if !strings.HasPrefix(key, schema.ItemPrefix) {
		return schema.Record(key), nil
	}
	kv, err := r.Get(ctx, key) // the key of a delayed job does not have its whole ID
	if err != nil {
		return "", err
	}
	return jobOf(kv, nil, 0).Job, nil
}

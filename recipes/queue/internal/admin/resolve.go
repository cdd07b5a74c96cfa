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

// Resolve returns the ID of the job that has a short ID. It reads the keys of all items, dead letters, results and pages of
// the record, at one revision.
func (a *Admin) Resolve(ctx context.Context, short string) (string, error) {
	r := a.store.Snapshot()
	found := make(map[string]bool)
	for _, prefix := range []string{schema.ItemPrefix, schema.DeadPrefix, schema.ResultKey("")} { // the last has the record too
		for kv, err := range r.Keys(ctx, store.Below(prefix)) {
			if err != nil {
				return "", err
			}
			if !mayHold(kv.Key, short) {
				continue
			}
			id, err := idInKey(ctx, r, kv.Key)
			if err != nil {
				return "", err
			}
			if _, part, packed := schema.ParsePartID(short); packed {
				id = schema.PartID(chunkOf(id), part)
			}
			found[id] = true
		}
	}
	ids := slices.Sorted(maps.Keys(found))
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
	tag, _, _ := strings.Cut(short, "-")
	if !strings.Contains(key, tag) { // cheaper than what follows, and decides for the keys of other writers
		return false
	}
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

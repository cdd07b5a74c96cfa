package admin

import (
	"context"
	"iter"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file selects dead letters for a redrive or a deletion. They come in the order of their deaths, which is that of their groups.

// Letters are the keys of dead letters, without their values.
type Letters []client.KV

// LettersNamed returns the dead letters of some jobs. It skips the other IDs.
func (a *Admin) LettersNamed(ctx context.Context, ids []string) (Letters, error) {
	found, err := getAll(ctx, a.store.Client, len(ids), func(i int) client.Op {
		return client.OpGet(schema.DeadKey(ids[i]), client.KeysOnly())
	})
	var letters Letters
	for _, res := range found {
		letters = append(letters, res.KVs...)
	}
	return letters, err
}

// LettersMatching returns the dead letters that a filter with the state Dead selects. It outlasts compactions.
//
// The order of the keys is not that of a group, whose jobs can have several priorities and shards. So the limit decides
// only how many of a group's letters are selected, and those are the ones that have died first.
func (a *Admin) LettersMatching(ctx context.Context, f Filter) (Letters, error) {
	var letters Letters
	groups := make(map[string]Letters) // all matching letters of the groups that are selected
	places := make(map[string]int)     // how many of them are within the limit
	selected := 0
	isFull := func() bool { return f.Limit > 0 && selected == f.Limit }
	err := a.eachItem(ctx, f, false, func(j Job) bool {
		key := client.KV{Key: j.Key, CreateRevision: client.Revision(j.Create)}
		if !isFull() {
			selected++
			if j.Group == "" {
				letters = append(letters, key)
			} else {
				places[j.Group]++
			}
		}
		if places[j.Group] > 0 {
			groups[j.Group] = append(groups[j.Group], key)
		}
		return !isFull() || len(groups) > 0
	})
	for name, group := range groups {
		slices.SortFunc(group, byBurial)
		letters = append(letters, group[:places[name]]...)
	}
	return letters, err
}

// ReadLetters yields each letter once with its value, in the order of their deaths. It skips letters that are gone, also if their
// jobs have died again.
func (a *Admin) ReadLetters(ctx context.Context, letters Letters) iter.Seq2[client.KV, error] {
	letters = slices.SortedFunc(slices.Values(letters), byBurial)
	letters = slices.CompactFunc(letters, func(a, b client.KV) bool { return a.Key == b.Key })
	return a.withValues(ctx, letters)
}

// DeleteLetters deletes the dead letters of some jobs, and returns how many. It skips the other IDs.
func (a *Admin) DeleteLetters(ctx context.Context, ids []string) (int, error) {
	q, err := a.store.Load(ctx)
	if err != nil {
		return 0, err
	}
	letters, err := a.LettersNamed(ctx, ids)
	if err != nil {
		return 0, err
	}
	r := a.newRemover(q)
	for kv, err := range a.ReadLetters(ctx, letters) {
		if err == nil {
			err = r.add(ctx, jobOf(kv, nil, 0))
		}
		if err != nil {
			return r.Done(), err
		}
	}
	err = r.Flush(ctx)
	return r.Done(), err
}

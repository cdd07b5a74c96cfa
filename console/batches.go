package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/recipes/batch"
)

const (
	// The list of all sets has setsPerPage of them, each with at most setPreview open and as many ended batches.
	setsPerPage = 10
	setPreview  = 5
	// sortedPerItem is how many keys that the server sorts count as one item that it sends.
	sortedPerItem = 10
)

type rawSet = batch.Set[json.RawMessage]

// setView is a set of batches with some of them.
type setView struct {
	Name string
	batch.Stats
	OpenRows      []batchView
	Latest        endedList
	DeadFollowUps int
	Err           error // why the set could not be read
}

// FollowUpQueue is the name of the queue of the set's follow-ups.
func (s setView) FollowUpQueue() string { return batch.FollowUpQueue(s.Name) }

// endedList has the batches of a set that ended last, newest first.
type endedList struct {
	Rows []batchView
	Read time.Time
	kept int // how many the server has sorted
}

// Rows returns the open batches, and then the ended ones. An ID that is in both lists comes once, as open: the list of
// the ended ones can be older than a retry, or than a later batch with the ID.
func (s setView) Rows() []batchView {
	isOpen := func(ended batchView) bool {
		return slices.ContainsFunc(s.OpenRows, func(open batchView) bool { return open.ID == ended.ID })
	}
	return slices.Concat(s.OpenRows, slices.DeleteFunc(slices.Clone(s.Latest.Rows), isOpen))
}

type batchesPage struct {
	Sets  []setView
	Names listing[string]
	Limit int   // of the open batches of a set, and of the ended ones
	Err   error // why sets may be missing
}

// batches lists the batches of the named set, or a few of each set.
func (v *visitor) batches(ctx context.Context, r request) (batchesPage, error) {
	if name := r.Get("name"); name != "" {
		set, err := v.readSet(ctx, name, pageSize)
		if errors.Is(err, batch.ErrNotFound) {
			return batchesPage{}, nil
		}
		return batchesPage{Sets: []setView{set}, Limit: pageSize}, err
	}
	names, err := v.sampler.BatchSets(ctx)
	if len(names) == 0 {
		return batchesPage{}, err
	}
	out := batchesPage{Limit: setPreview, Err: err}
	out.Names = paginateBy(setsPerPage, r, names, func(name string) string { return name })
	for _, name := range out.Names.Rows {
		set, err := v.readSet(ctx, name, setPreview)
		if errors.Is(err, batch.ErrNotFound) {
			continue // its last batch has just been deleted
		}
		set.Err = err
		out.Sets = append(out.Sets, set)
	}
	return out, ctx.Err()
}

// readSet reads at most limit open batches of a set, and as many ended ones.
func (v *visitor) readSet(ctx context.Context, name string, limit int) (setView, error) {
	out := setView{Name: name}
	set, err := batch.OpenExisting(ctx, v.client, name)
	if err != nil {
		return out, err
	}
	out.Stats, err = set.Stats(ctx)
	if err != nil {
		return out, err
	}
	out.OpenRows, err = openBatches(ctx, set, min(limit, out.Open))
	if err != nil {
		return out, err
	}
	out.DeadFollowUps = v.sampler.Queue(ctx, out.FollowUpQueue()).Dead // a batch's page reports the error
	out.Latest, err = v.endedBatches.Get(ctx, fmt.Sprintf("%d:%s", limit, name), 0, func() (endedList, error) {
		latest, err := set.Latest(ctx, limit)
		list := endedList{Read: time.Now(), kept: out.Ended}
		for _, status := range latest {
			list.Rows = append(list.Rows, batchView{status})
		}
		return list, err
	})
	return out, err
}

// openBatches returns the first n open batches of a set.
func openBatches(ctx context.Context, set *rawSet, n int) ([]batchView, error) {
	if n == 0 {
		return nil, nil
	}
	var rows []batchView
	for status, err := range set.List(ctx) {
		if err != nil || !status.Ended.IsZero() {
			return rows, err
		}
		rows = append(rows, batchView{status})
		if len(rows) == n {
			break
		}
	}
	return rows, nil
}

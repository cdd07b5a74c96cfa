package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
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

// has reports whether the list has that batch, and not only an earlier one with its ID.
func (l endedList) has(b batchView) bool {
	return slices.ContainsFunc(l.Rows, func(ended batchView) bool { return ended.ID == b.ID && ended.Started.Equal(b.Started) })
}

// Rows returns the open batches, and then the ended ones. One that ended between the two reads comes once.
func (s setView) Rows() []batchView {
	open := slices.DeleteFunc(slices.Clone(s.OpenRows), s.Latest.has)
	return append(open, s.Latest.Rows...)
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

type batchPage struct {
	batchView
	Set          setView  // without its batches
	FollowUp     *jobView // nil unless the job is in its queue
	FollowUpErr  error    // why it could not be read
	Failures     []batch.Failure
	MoreFailures bool
}

func (v *visitor) batch(ctx context.Context, r request) (batchPage, error) {
	out := batchPage{Set: setView{Name: r.Get("name")}}
	set, err := batch.OpenExisting(ctx, v.client, out.Set.Name)
	if err != nil {
		return out, err
	}
	out.Status, err = set.Status(ctx, r.Get("id"))
	if err != nil {
		return out, err
	}
	out.Set.Stats, err = set.Stats(ctx)
	if err != nil {
		return out, err
	}
	out.readFollowUp(ctx, set)
	err = out.readFailures(ctx, set)
	return out, err
}

// readFollowUp keeps its error for the page: a visitor may read the set without being allowed to read its queue.
func (p *batchPage) readFollowUp(ctx context.Context, set *rawSet) {
	if p.Open() {
		return
	}
	job, err := set.FollowUpJob(ctx, p.ID)
	switch {
	case err == nil:
		p.FollowUp = &jobView{Info: job}
	case !errors.Is(err, queue.ErrNotFound):
		p.FollowUpErr = err
	}
}

func (p *batchPage) readFailures(ctx context.Context, set *rawSet) error {
	if p.Failed == 0 {
		return nil
	}
	for failure, err := range set.Failures(ctx, p.ID) {
		if err != nil {
			return err
		}
		if len(p.Failures) == pageSize {
			p.MoreFailures = true
			break
		}
		p.Failures = append(p.Failures, failure)
	}
	return nil
}

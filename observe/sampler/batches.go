package sampler

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/internal/traceback"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	// openBatchesMax limits the open batches that are read for one set.
	openBatchesMax = 1000
	// deadFollowUpsMax limits the dead letters that are read for one set.
	deadFollowUpsMax = 8
)

// BatchSet is the figures of one set of batches.
type BatchSet struct {
	Name string
	batch.Stats
	// Omitted counts the open batches beyond the first 1,000, which the fields below do not cover.
	Omitted int
	// Pending, Succeeded and Failed count the jobs of the open batches, as of their last sweep.
	Pending, Succeeded, Failed int
	// Oldest is the open batch that started first. It is zero if there is none. A retried batch keeps its start.
	Oldest batch.Status
	// UnsweptSince is since when batches have been open without a Sweeper, or with a SweepError. It is zero for the first
	// minute. If the sampler has never seen the set swept, it is when Oldest started. A batch that the sampler has seen
	// opened again by a retry counts from then.
	UnsweptSince time.Time
	// Unsealed has the batches that have waited for their seal for five minutes, and were not seen to gain a job in the
	// last five. The oldest comes first.
	Unsealed []batch.Status

	err error // why there are no figures
}

func (s *Sampler) batchSet(ctx context.Context, name string) BatchSet {
	out, err := s.batchSets.Get(ctx, name, s.conf.Interval, func() (BatchSet, error) { return s.readBatchSet(name) })
	out.err = err
	return out
}

func (s *Sampler) readBatchSet(name string) (BatchSet, error) {
	ctx, cancel := context.WithTimeout(s.ctx, readTimeout)
	defer cancel()
	set, err := batch.OpenExisting(ctx, s.client, name)
	if err != nil {
		return BatchSet{}, err
	}
	stats, err := set.Stats(ctx)
	if err != nil {
		return BatchSet{}, err
	}
	var open []batch.Status
	if stats.Open > 0 {
		open, err = readOpenBatches(ctx, set)
		if err != nil {
			return BatchSet{}, err
		}
	}
	out := BatchSet{Name: name, Stats: stats, Omitted: max(0, stats.Open-openBatchesMax)}
	for _, b := range open {
		out.Pending += b.Pending
		out.Succeeded += b.Succeeded
		out.Failed += b.Failed
	}
	if len(open) > 0 {
		out.Oldest = open[0]
	}
	progress := s.history.batches.add(name, stats, open)
	out.UnsweptSince = progress.unsweptSince()
	out.Unsealed = progress.unsealed(open)
	return out, nil
}

// readOpenBatches returns the first openBatchesMax open batches, sorted by their start.
func readOpenBatches(ctx context.Context, set *batch.Set[json.RawMessage]) ([]batch.Status, error) {
	var open []batch.Status
	for b, err := range set.List(ctx) {
		if err != nil {
			return nil, err
		}
		if !b.Ended.IsZero() || len(open) == openBatchesMax {
			break
		}
		open = append(open, b)
	}
	slices.SortStableFunc(open, func(a, b batch.Status) int { return a.Started.Compare(b.Started) })
	return open, nil
}

// FollowUps returns the queue of a batch set's follow-ups, and whether the survey has read it.
func (n Namespace) FollowUps(set string) (Queue, bool) {
	name := batch.FollowUpQueue(set)
	i := slices.IndexFunc(n.Queues, func(q Queue) bool { return q.Name == name })
	if i < 0 {
		return Queue{}, false
	}
	return n.Queues[i], true
}

// DeadFollowUp is the follow-up of a batch that has become a dead letter.
type DeadFollowUp struct {
	Batch string // the batch's ID
	Error string // of the last attempt
}

// DeadFollowUps returns up to 8 dead follow-ups of a batch set. They are read with their payloads, so a survey only
// counts them, and the result is shared for five intervals.
func (s *Sampler) DeadFollowUps(ctx context.Context, set string) ([]DeadFollowUp, error) {
	results, err := each(ctx, s.root.tasks, parallel, []string{set}, func(set string) (r deadFollowUpsResult) {
		read := func() ([]DeadFollowUp, error) { return s.readDeadFollowUps(set) }
		r.dead, r.err = s.deadFollowUps.Get(ctx, set, idleIntervals*s.conf.Interval, read)
		return r
	})
	if err != nil {
		return nil, err
	}
	return results[0].dead, results[0].err
}

type deadFollowUpsResult struct {
	dead []DeadFollowUp
	err  error
}

func (s *Sampler) readDeadFollowUps(set string) ([]DeadFollowUp, error) {
	ctx, cancel := context.WithTimeout(s.ctx, readTimeout)
	defer cancel()
	q, err := queue.Open[[]byte](ctx, s.client, batch.FollowUpQueue(set), queue.MustExist())
	if err != nil {
		return nil, err
	}
	var dead []DeadFollowUp
	for job, err := range q.Items(ctx, queue.Filter{State: queue.Dead, Limit: deadFollowUpsMax}) {
		if err != nil {
			return nil, err
		}
		var ended batch.Ended[json.RawMessage]
		err = json.Unmarshal(job.Payload, &ended)
		if err == nil && ended.ID != "" { // anything else was not enqueued by a batch
			dead = append(dead, DeadFollowUp{Batch: ended.ID, Error: traceback.Strip(job.LastError)})
		}
	}
	return dead, nil
}

package agent

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"sync"

	"github.com/latchkey-go/latchkey/recipes/batch"
)

// refusals has the jobs of a held batch whose request has failed, and that no later one has added. The recipe keeps the same
// record, but never sees a request that fails at its parameters, its size, its admission or the opening of its queue.
// The zero value has none. It is safe for concurrent use.
type refusals struct {
	mu   sync.Mutex
	jobs map[batchJob]error
}

type batchJob struct{ queue, key string }

func (rs *refusals) add(job batchJob, err error) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.jobs == nil {
		rs.jobs = make(map[batchJob]error)
	}
	rs.jobs[job] = err
}

// remove forgets the refusals of jobs that the batch now has.
func (rs *refusals) remove(queue string, items []batch.Item[[]byte]) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	for _, it := range items {
		delete(rs.jobs, batchJob{queue, it.Key})
	}
}

// check returns an error that names one of the jobs, if there are any.
func (rs *refusals) check() error {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if len(rs.jobs) == 0 {
		return nil
	}
	byName := func(a, b batchJob) int { return cmp.Or(cmp.Compare(a.queue, b.queue), cmp.Compare(a.key, b.key)) }
	job := slices.MinFunc(slices.Collect(maps.Keys(rs.jobs)), byName)
	return fmt.Errorf("the batch is not sealed, because job %.200q of queue %.200q was not added: %w", job.key, job.queue, rs.jobs[job])
}

// noteRefusedAdd records the jobs of a failed batch-add, before its caller gets the response. The request may be invalid.
func (a *Agent) noteRefusedAdd(queue, rawQuery string, jobs []input, err error) {
	query, _ := url.ParseQuery(rawQuery) // it returns the valid parameters too
	held, _, _ := a.receipts.find(query.Get("batch"))
	if held == nil || held.hold.batch == nil {
		return
	}
	if jobs == nil {
		jobs = []input{{Key: new(query.Get("key"))}}
	}
	for _, job := range jobs {
		key := cmp.Or(job.Key, new(""))
		held.hold.batch.refused.add(batchJob{queue, *key}, err)
	}
}

package outage

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/names"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// The handlers of a batchProgram write these keys, after the ID of the batch. Their versions count the commits.
const (
	goodJob   = "good"
	brokenJob = "broken"
	onSuccess = "OnSuccess"
	onFailure = "OnFailure"
)

var sweeperKey = layout.BatchRoot + names.Join(name) + "/" + layout.BatchCollector

// commits are those counts for one batch.
type commits map[string]int

// batchProgram is a process with a set that allows retries, and the queue of its jobs. It needs virtual time.
type batchProgram struct {
	t      *testing.T
	client *client.Client
	set    *batch.Set[string]
	jobs   *queue.Queue[string]
	// repaired lets the job brokenJob succeed in this process.
	repaired atomic.Bool
}

func newBatchProgram(t *testing.T, c *client.Client) *batchProgram {
	set, err := batch.Open[string](t.Context(), c, name, batch.AllowRetry())
	require.NoError(t, err)
	jobs, err := queue.Open[string](t.Context(), c, name, queue.WithShards(1))
	require.NoError(t, err)
	return &batchProgram{t: t, client: c, set: set, jobs: jobs}
}

func commitsOf(id string) string { return "commits/" + id + "/" }

// run runs the set and a worker until the test ends.
func (p *batchProgram) run() {
	count := func(handler string) queue.Handler[batch.Ended[string]] {
		return func(_ context.Context, j *queue.Job[batch.Ended[string]]) error {
			j.Tx().Put(commitsOf(j.Value.ID)+handler, nil)
			return nil
		}
	}
	followUp := batch.FollowUp[string]{OnSuccess: count(onSuccess), OnFailure: count(onFailure)}
	var running sync.WaitGroup
	p.t.Cleanup(running.Wait)
	running.Go(func() { assert.NoError(p.t, p.set.Run(p.t.Context(), followUp)) })
	running.Go(func() { assert.NoError(p.t, p.jobs.Run(p.t.Context(), p.work)) })
}

func (p *batchProgram) work(_ context.Context, j *queue.Job[string]) error {
	if j.Value == brokenJob && !p.repaired.Load() {
		return queue.Discard(errors.New("not repaired"))
	}
	j.Tx().Put(commitsOf(p.set.Of(j.RawJob).ID())+j.Value, nil)
	return nil
}

// create calls Create once. The keys of the jobs are their values.
func (p *batchProgram) create(ctx context.Context, id string, jobs ...string) error {
	return p.set.Create(ctx, id, "", func(b *batch.Batch) error {
		for _, job := range jobs {
			if err := batch.Add(ctx, b, p.jobs, job, job); err != nil {
				return err
			}
		}
		return nil
	})
}

// mustCreate repeats create until the batch is sealed. It writes nothing if an earlier call has done that.
func (p *batchProgram) mustCreate(id string, jobs ...string) {
	err := p.insist(func(ctx context.Context) error { return p.create(ctx, id, jobs...) })
	if !errors.Is(err, batch.ErrExists) {
		require.NoError(p.t, err)
	}
}

// insist repeats a call for as long as the documentation advises that, and at most for half of a retry's hold.
func (p *batchProgram) insist(call func(context.Context) error) error {
	deadline := time.Now().Add(time.Minute / 2)
	for {
		err := call(p.t.Context())
		again := isRepeatable(err) || errors.Is(err, client.ErrUncertain) || errors.Is(err, client.ErrClusterChanged)
		if !again || time.Now().After(deadline) {
			return err
		}
		bubble.Sleep(probeTime)
	}
}

func (p *batchProgram) keys(prefix string) []client.KV {
	res, err := repeat(p.t.Context(), func() (*client.GetResult, error) { return p.client.Get(p.t.Context(), prefix, client.Prefix()) })
	require.NoError(p.t, err)
	return res.KVs
}

func (p *batchProgram) commits(id string) commits {
	counts := make(commits)
	for _, kv := range p.keys(commitsOf(id)) {
		counts[kv.Key[len(commitsOf(id)):]] = int(kv.Version)
	}
	return counts
}

// awaitCommit returns when a handler has committed for a batch. Unlike Wait, it does not sweep.
func (p *batchProgram) awaitCommit(id, handler string, limit time.Duration) {
	p.t.Helper()
	for began := time.Now(); p.commits(id)[handler] == 0; bubble.Sleep(probeTime) {
		require.Less(p.t, time.Since(began), limit, "%s has not run in %s", handler, p.client.Prefix()+commitsOf(id))
	}
}

package agent

import (
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	// giveBackTime is how soon a blocked process gives back the jobs that it has not started.
	giveBackTime = 20 * time.Second
	// handlingTime is how long the other worker may then need for them on an overloaded machine.
	handlingTime = 10 * time.Second
	// blockedJobs is more than the concurrency of the scenario "blocking", which is 4.
	blockedJobs = 6
)

// blockCase is a worker whose first handler blocks its runtime.
type blockCase struct {
	tls     bool
	size    int  // of a job
	backlog bool // all jobs wait when the worker starts; otherwise the others arrive when it is blocked
	only    string
	env     []string
}

// Guarantee of agent: Blocked runtimes.
func TestBlockedProcessGivesBackJobsThatItHasNotStarted(t *testing.T) {
	s := newParallelSite(t, 1)
	c := s.lastingClient()
	ca := certtest.New(t)
	urls := map[bool]string{false: s.agent(longTTL).URL, true: s.tlsAgent(ca.Issue("agent")).URL}
	loop := []string{"BLOCK=loop"}
	cases := map[string]blockCase{
		"later":        {size: 1},
		"backlog":      {size: 1, backlog: true},
		"backlog-tls":  {size: 1, backlog: true, tls: true},
		"large":        {size: largeJob},
		"large-tls":    {size: largeJob, tls: true},
		"loop":         {size: 1, only: "asyncio", env: loop},
		"loop-backlog": {size: 1, only: "asyncio", env: loop, backlog: true},
	}
	var running sync.WaitGroup
	defer running.Wait()
	for name, b := range cases {
		names := slices.Collect(maps.Keys(languages))
		if b.only != "" {
			names = []string{b.only}
		}
		running.Go(func() {
			t.Run(name, func(t *testing.T) {
				eachOf(&site{t: t, ctx: s.ctx}, names, func(p *programs) {
					p.name += "-" + name
					p.env = append([]string{caVariable + ca.File()}, b.env...)
					b.run(p, c, urls[b.tls])
				})
			})
		})
		pause(s.ctx, time.Second) // spreads the CPU time that the processes need to start
	}
}

func (b blockCase) run(p *programs, c *client.Client, url string) {
	q := p.openQueue(c)
	early := 1
	if b.backlog {
		early = blockedJobs
	}
	ids := p.addJobs(q, early, b.size)
	worker := p.startStreams(url, "blocking").expect("blocked")
	ids = append(ids, p.addJobs(q, blockedJobs-early, b.size)...)
	blocked := time.Now()

	// A thread can send the start of its job just before another thread takes the GIL for good.
	started := 1
	if b.backlog && p.language == "python" {
		started = 2
	}
	other := p.startOtherWorker(q)
	p.await("the jobs are not given back", func() bool { return len(other.handled()) >= blockedJobs-started })
	p.t.Logf("given back after %.1f s", time.Since(blocked).Seconds())
	require.Less(p.t, time.Since(blocked), giveBackTime+handlingTime)

	require.NoError(p.t, worker.in.Close())
	p.awaitEmpty(q)
	worker.terminate()
	handled := other.handled()
	for _, line := range p.read("started") {
		require.Equal(p.t, "1", line[1], "attempt")
		handled = append(handled, line[0])
	}
	require.NotEmpty(p.t, p.read("started"))
	require.ElementsMatch(p.t, ids, handled, "each job runs once")
}

func (p *programs) openQueue(c *client.Client) *queue.Queue[[]byte] {
	q, err := queue.Open[[]byte](p.ctx, c, p.name, queue.WithCodec(client.Raw()))
	require.NoError(p.t, err)
	return q
}

// addJobs enqueues random bytes, which a stream carries in their longest form.
func (p *programs) addJobs(q *queue.Queue[[]byte], count, size int) (ids []string) {
	for range count {
		data := make([]byte, size)
		_, _ = rand.Read(data)
		id, err := q.Enqueue(p.ctx, data)
		require.NoError(p.t, err)
		ids = append(ids, string(id))
	}
	return ids
}

func (p *programs) stats(q *queue.Queue[[]byte]) queue.Stats {
	stats, err := q.Stats(p.ctx)
	require.NoError(p.t, err)
	return stats
}

// awaitEmpty returns when all jobs are completed.
func (p *programs) awaitEmpty(q *queue.Queue[[]byte]) {
	p.t.Helper()
	p.await("jobs are left", func() bool {
		stats := p.stats(q)
		return stats.Ready+stats.Delayed+stats.Running+stats.Dead == 0
	})
}

// otherWorker completes jobs in Go until the test ends. Each must be in its first attempt.
type otherWorker struct {
	mu  sync.Mutex
	ids []string
}

func (p *programs) startOtherWorker(q *queue.Queue[[]byte]) *otherWorker {
	w := &otherWorker{}
	var working sync.WaitGroup
	p.t.Cleanup(working.Wait)
	working.Go(func() {
		_ = q.Run(p.t.Context(), func(_ context.Context, j *queue.Job[[]byte]) error {
			assert.Equal(p.t, 1, j.Attempt, "attempt of %s", j.ID)
			w.mu.Lock()
			defer w.mu.Unlock()
			w.ids = append(w.ids, string(j.ID))
			return nil
		})
	})
	return w
}

// handled returns the id of each delivery.
func (w *otherWorker) handled() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.ids)
}

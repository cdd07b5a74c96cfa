package outage

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	drainQuota = 4 << 20
	// drainJobs is so many that the records of their failures would exceed the quota at each fill.
	drainJobs    = 2048
	drainBackoff = 20 * time.Second
	// groupSize is the number of consecutive jobs that have one group, or of messages that have one key.
	groupSize = 2
)

var drainKinds = []string{"plain", "packed", "grouped", "topic"}

// drainCase is a backlog whose handlers all fail for a while.
type drainCase struct {
	kind     string
	onStore  bool          // the quota is the store's, and not that of a prefix
	fill     int64         // percent of the quota that the backlog and other data take
	failing  int           // percent of the jobs that go on failing after the outage
	attempts int           // before a job is a dead letter
	took     time.Duration // for an attempt that fails
	workers  int
	restarts int
}

// newDrainCase returns each kind with each quota for any eight consecutive seeds.
func newDrainCase(seed int, r *rand.Rand) drainCase {
	c := drainCase{
		kind:     drainKinds[seed%len(drainKinds)],
		onStore:  seed/len(drainKinds)%2 == 1,
		fill:     oneOf[int64](r, 50, 70, 89),
		failing:  oneOf(r, 0, 1, 10, 50),
		attempts: oneOf(r, 1, 1000, 1000),
		took:     oneOf(r, 0, 0, 600*time.Millisecond),
		workers:  oneOf(r, 1, 1, 3),
		restarts: r.IntN(3),
	}
	if c.kind == "topic" { // only dead letters take space there, and let a partition pass its failing messages
		c.attempts = 1
		c.failing = min(c.failing, 10)
	}
	return c
}

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

// drainRun is a run of a drainCase. Job i has the value i.
type drainRun struct {
	*teams
	drainCase
	stops []func() // of the workers

	mu    sync.Mutex // protects the fields below
	fails func(job int) bool
	calls int
	done  [drainJobs]bool
}

// Recording failures stays within the quota. When the outage ends, the healthy jobs pass those that still fail, and
// when those are repaired too, nothing is left.
//
// Guarantee of server: Failures near a quota.
func TestEveryBacklogDrains(t *testing.T) {
	// The default run has a topic in a full prefix, and a queue in a full store.
	first := testrun.Size(3, 0, 0)
	for seed := first; seed < testrun.Size(5, 16, 64); seed++ {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				r := rand.New(rand.NewPCG(uint64(seed), 0))
				d := newDrainRun(t, newDrainCase(seed, r))
				var broken [drainJobs]bool
				for i := range broken {
					broken[i] = r.IntN(100) < d.failing
				}

				d.setFails(func(job int) bool { return job > 0 }) // the outage begins after a success
				for range 1 + d.restarts {
					d.restart()
					d.member.Elapse(drainBackoff * 3 / 2)
					require.Less(t, d.usage(), d.usageMax(), "failures take too much")
				}

				d.setFails(func(job int) bool { return broken[job] })
				d.awaitEnds("the healthy jobs have ended", func(job int) bool {
					first := job - job%groupSize
					return broken[job] || d.kind == "grouped" && broken[first]
				})
				if d.restarts > 0 {
					d.restart()
				}
				d.setFails(func(int) bool { return false })
				d.awaitEnds("all jobs have ended", func(int) bool { return false })
				if d.kind != "topic" || d.failing == 0 { // the dead letters that healthy messages wait for may fill the store
					b := d.client("b")
					d.await("another team can write", func() bool { return errorOf(b.Put(d.ctx, "own", nil)) == nil })
				}
				if d.kind != "topic" {
					d.awaitEmpty(d.queue(d.client("a"), "jobs"))
				}
			})
		})
	}
}

// newDrainRun stores the backlog, and other data up to the fill.
func newDrainRun(t *testing.T, c drainCase) *drainRun {
	t.Logf("%+v", c)
	d := &drainRun{drainCase: c}
	if c.onStore {
		d.teams = newTeams(t, drainQuota)
	} else {
		d.teams = newTeams(t, 1<<30)
		d.setQuota("a/", drainQuota)
	}
	t.Cleanup(d.stop)
	a := d.client("a")
	if c.kind == "topic" {
		d.publishBacklog(a)
	} else {
		d.enqueueBacklog(a)
	}
	for i := 0; d.usage() < drainQuota*c.fill/100; i++ {
		require.NoError(t, errorOf(a.Put(d.ctx, fmt.Sprint("other/", i), make([]byte, 32<<10))))
		d.member.Elapse(100 * time.Millisecond)
	}
	return d
}

func (d *drainRun) openQueue(c *client.Client) *queue.Queue[int] {
	q, err := queue.Open[int](d.ctx, c, "jobs", queue.WithShards(2), queue.WithMaxAttempts(d.attempts),
		queue.WithBackoff(func(int) time.Duration { return drainBackoff }))
	require.NoError(d, err)
	return q
}

func (d *drainRun) openTopic(c *client.Client) *pubsub.Topic[int] {
	topic, err := pubsub.Open[int](d.ctx, c, "events", pubsub.WithPartitions(2), pubsub.Unlimited())
	require.NoError(d, err)
	return topic
}

func (d *drainRun) enqueueBacklog(c *client.Client) {
	pack := 1
	if d.kind == "packed" {
		pack = 64
	}
	p, err := d.openQueue(c).Producer(queue.WithPack(pack), queue.WithLinger(time.Second))
	require.NoError(d, err)
	for i := range drainJobs {
		var opts []queue.EnqueueOption
		if d.kind == "grouped" {
			opts = append(opts, queue.Group(strconv.Itoa(i/groupSize)))
		}
		require.NoError(d, errorOf(p.Send(d.ctx, i, opts...)))
	}
	require.NoError(d, p.Close(d.ctx))
}

func (d *drainRun) publishBacklog(c *client.Client) {
	p := d.openTopic(c).Publisher()
	for i := range drainJobs {
		require.NoError(d, errorOf(p.Publish(d.ctx, i, pubsub.Key(strconv.Itoa(i/groupSize)))))
	}
	require.NoError(d, p.Close(d.ctx))
}

// usageMax is what failures may fill. Only the dead letters of a topic use the reserve, of their own prefix.
func (d *drainRun) usageMax() int64 {
	if d.kind == "topic" && !d.onStore {
		return drainQuota + reserveBytes*3/8
	}
	return drainQuota
}

func (d *drainRun) usage() int64 {
	if !d.onStore {
		return d.used()
	}
	usage, err := d.root.Usage(d.ctx)
	require.NoError(d, err)
	return usage.Used
}

func (d *drainRun) setFails(fails func(job int) bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fails = fails
}

func (d *drainRun) handle(ctx context.Context, job int) error {
	err := d.result(job)
	if err != nil {
		backoff.Sleep(ctx, d.took)
	}
	return err
}

// result makes an attempt. Each error has another text.
func (d *drainRun) result(job int) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls++
	if d.fails(job) {
		return fmt.Errorf("call %d: %s", d.calls, strings.Repeat("x", 900))
	}
	assert.False(d, d.done[job], "job %d succeeds twice", job)
	if d.kind == "grouped" && d.attempts > 1 && job%groupSize > 0 {
		assert.True(d, d.done[job-1], "job %d passes its group", job)
	}
	d.done[job] = true
	return nil
}

// restart replaces the workers by new ones with new clients.
func (d *drainRun) restart() {
	d.stop()
	for range d.workers {
		c := d.client("a")
		run := d.worker(c)
		ctx, cancel := context.WithCancel(d.ctx)
		ended := make(chan error, 1)
		go func() { ended <- run(ctx) }()
		d.stops = append(d.stops, func() {
			cancel()
			if err := <-ended; !errors.Is(err, context.Canceled) {
				assert.NoError(d, err)
			}
		})
	}
}

func (d *drainRun) worker(c *client.Client) func(context.Context) error {
	const slots = 48
	if d.kind == "topic" {
		group := d.openTopic(c).Group("group")
		handle := func(ctx context.Context, m *pubsub.Msg[int]) error { return d.handle(ctx, m.Value) }
		return func(ctx context.Context) error {
			return group.Run(ctx, handle, pubsub.WithMaxAttempts(d.attempts), pubsub.WithConcurrency(slots))
		}
	}
	q := d.openQueue(c)
	handle := func(ctx context.Context, j *queue.Job[int]) error { return d.handle(ctx, j.Value) }
	return func(ctx context.Context) error { return q.Run(ctx, handle, queue.WithConcurrency(slots)) }
}

func (d *drainRun) stop() {
	for _, stop := range d.stops {
		stop()
	}
	d.stops = nil
}

// dead returns the jobs that are dead letters.
func (d *drainRun) dead() (dead [drainJobs]bool) {
	c := d.root.Namespace("a/")
	if d.kind == "topic" {
		for letter, err := range d.openTopic(c).Group("group").Dead(d.ctx) {
			require.NoError(d, err)
			dead[letter.Msg.Value] = true
		}
		return dead
	}
	for letter, err := range d.openQueue(c).Items(d.ctx, queue.Filter{State: queue.Dead}) {
		require.NoError(d, err)
		job, err := strconv.Atoi(string(letter.Payload))
		require.NoError(d, err)
		dead[job] = true
	}
	return dead
}

// awaitEnds waits until each job has succeeded, is a dead letter, or is excused.
func (d *drainRun) awaitEnds(what string, excused func(job int) bool) {
	d.await(what, func() bool {
		d.member.Elapse(drainBackoff / 2)
		dead := d.dead()
		d.mu.Lock()
		defer d.mu.Unlock()
		for job, done := range d.done {
			if !done && !dead[job] && !excused(job) {
				return false
			}
		}
		return true
	})
}

//go:build integration

package delivery

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/optiontest"
)

const (
	// shortTime is the longest value of an option that passes within a run.
	shortTime = 20 * time.Second
	// defaultTime is the default of both options.
	defaultTime = 24 * time.Hour
	crawlDepth  = 2
	dataPrefix  = "data of "
)

// taskQueues are the queues of a batch's jobs.
var taskQueues = []string{"pages", "images"}

// task is the value of a batch's job. Each key is used in both queues.
type task struct {
	Batch      string // the name of its plan
	Queue, Key string

	Depth   int  // the levels of jobs that it adds
	Bad     bool // handlers may discard it until they are repaired
	Expires bool
}

// effectKey identifies the task, and is written by its transaction.
func (t task) effectKey() string { return effectsOf(t.Batch) + t.Queue + "/" + t.Key }

func effectsOf(planName string) string { return effectPrefix + planName + "/" }

// children returns the tasks that the handler adds. All parents in a queue add the second one.
func (t task) children() []task {
	if t.Depth == 0 {
		return nil
	}
	return []task{
		{Batch: t.Batch, Queue: t.Queue, Key: t.Key + "/child", Depth: t.Depth - 1},
		{Batch: t.Batch, Queue: t.Queue, Key: "shared"},
	}
}

// plan is what the producers of one batch are to do. It does not change.
type plan struct {
	name  string // unique
	id    string // of the batch; a later plan may have it too
	roots []batch.Item[task]
	// unfinished says that fill always fails after it has added the roots.
	unfinished bool

	opts              []batch.Option
	sealTimeout, keep time.Duration
	allowsRetry       bool
}

func (p *plan) data() string { return dataPrefix + p.name }

// planNameIn returns the name of the plan that has the data.
func planNameIn(data string) string { return strings.TrimPrefix(data, dataPrefix) }

func (p *plan) setSealTimeout(d time.Duration) {
	p.sealTimeout = d
	p.opts = append(p.opts, batch.WithSealTimeout(d))
}

func (p *plan) setKeep(d time.Duration) {
	p.keep = d
	p.opts = append(p.opts, batch.WithKeep(d))
}

func (p *plan) allowRetry() {
	p.allowsRetry = true
	p.opts = append(p.opts, batch.AllowRetry())
}

var batchOptions = optiontest.Generator[plan]{
	"WithSealTimeout": func(r *rand.Rand, p *plan) { p.setSealTimeout(optiontest.OrExtreme(r, drawShortTime(r))) },
	"WithKeep":        func(r *rand.Rand, p *plan) { p.setKeep(optiontest.OrExtreme(r, drawShortTime(r))) },
	"AllowRetry":      func(_ *rand.Rand, p *plan) { p.allowRetry() },
	"WithFollowUpTimeout": func(r *rand.Rand, p *plan) {
		p.opts = append(p.opts, batch.WithFollowUpTimeout(optiontest.OrExtreme(r, handlerTimeout)))
	},
}

func TestBatchOptionsAreComplete(t *testing.T) { batchOptions.Complete(t, "../../recipes/batch") }

// drawShortTime returns shortTime, halved up to six times.
func drawShortTime(r *rand.Rand) time.Duration { return shortTime >> r.IntN(7) }

// newPlan draws a plan. Unless mayStay is set, the batch is deleted within the run.
func newPlan(r *random, id string, mayStay bool) *plan {
	p := &plan{name: id, id: id, unfinished: r.oneIn(8), sealTimeout: defaultTime, keep: defaultTime}
	source := r.split().source
	batchOptions.Draw(source, p)
	if p.unfinished {
		p.setSealTimeout(drawShortTime(source))
	}
	if !mayStay {
		p.setKeep(drawShortTime(source))
	}
	mayFail := r.oneIn(2)
	for i := range pick(r, 0, 1, 2, 4, 4, 8, 8, 24) {
		for _, name := range taskQueues {
			p.roots = append(p.roots, drawRoot(r, task{Batch: id, Queue: name, Key: fmt.Sprint(i)}, mayFail))
		}
	}
	return p
}

func drawRoot(r *random, t task, mayFail bool) batch.Item[task] {
	t.Depth = pick(r, 0, 0, 0, 0, crawlDepth)
	t.Bad = mayFail && r.oneIn(4)
	t.Expires = mayFail && r.oneIn(4)
	opts := pick(r, nil, nil,
		[]queue.EnqueueOption{queue.Group(t.Batch)},
		[]queue.EnqueueOption{queue.Delay(r.upTo(maxPause))},
		[]queue.EnqueueOption{queue.Unique(t.effectKey())},
		[]queue.EnqueueOption{queue.KeepResult(time.Second)},
	)
	if t.Expires {
		opts = []queue.EnqueueOption{queue.TTL(time.Millisecond + r.upTo(100*time.Millisecond))}
	}
	return batch.Item[task]{Key: t.Key, Value: t, Opts: opts}
}

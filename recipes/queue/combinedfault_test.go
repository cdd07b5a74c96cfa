package queue_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/combined"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// combinedTrial has callers that follow the protocol of package combined, and plain producers. They share two processes,
// whose transactions are slow, lost or late, or lose their responses.
type combinedTrial struct {
	*rig
	processes [2]*process
	calls     sync.WaitGroup // the producers, and the requests that they no longer wait for
	late      sync.WaitGroup

	mu       sync.Mutex // protects what follows
	random   *rand.Rand
	reported map[string]queue.ID // by value: what its producer was told
	doubtful map[string]bool     // the values of plain jobs with an uncertain outcome
	ran      map[string][]queue.ID
}

func (c *combinedTrial) intN(n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.random.IntN(n)
}

func (c *combinedTrial) upTo(ms int) time.Duration {
	return time.Duration(c.intN(ms)) * time.Millisecond
}

func (c *combinedTrial) anyQueue() *queue.Queue[string] { return c.processes[c.intN(2)].Queue }

func (c *combinedTrial) intercept(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	txn, ok := req.(*pb.TxnRequest)
	if !ok {
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	bubble.Sleep(c.upTo(10))
	switch c.intN(12) {
	case 0:
	case 1:
		_ = invoke(ctx, method, req, reply, cc, opts...)
	case 2:
		held := proto.Clone(txn)
		c.late.Go(func() {
			bubble.Sleep(c.upTo(200))
			_ = invoke(context.WithoutCancel(ctx), method, held, new(pb.TxnResponse), cc)
		})
	default:
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	return conformance.BrokenConnection(opts)
}

// report notes the ID that a job was reported to have. All reports of a job must agree.
func (c *combinedTrial) report(value string, id queue.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if earlier, ok := c.reported[value]; ok {
		assert.Equal(c.t, earlier, id, value)
	}
	c.reported[value] = id
}

// request makes a combined request, and reports whether it was seen to succeed. Some requests reach their process late,
// and some go on after the caller has stopped waiting.
func (c *combinedTrial) request(r combined.Request, values []string) bool {
	succeeded := make(chan bool, 1)
	c.calls.Go(func() {
		bubble.Sleep(c.upTo(40))
		ctx, cancel := context.WithTimeout(c.t.Context(), c.upTo(300))
		defer cancel()
		ids, err := fixture.EnqueueCombined(ctx, c.anyQueue(), r, values...)
		for i, id := range ids {
			c.report(values[i], id)
		}
		if errors.Is(err, combined.ErrOutOfTurn) {
			c.add("out of turn", 1)
		}
		succeeded <- err == nil
	})
	select {
	case ok := <-succeeded:
		return ok
	case <-time.After(c.upTo(150)):
		return false
	}
}

// retry enqueues a job alone until it has an outcome.
func (c *combinedTrial) retry(job combined.Job, value string) {
	for attempt := range 100 {
		ctx, cancel := context.WithTimeout(c.t.Context(), c.upTo(200*(attempt+1)))
		id, found, err := fixture.RetryCombined(ctx, c.anyQueue(), job, value)
		cancel()
		if err == nil {
			c.add(fmt.Sprint("found ", found), 1)
			c.report(value, id)
			return
		}
		assert.NotErrorIs(c.t, err, combined.ErrOutOfTurn)
	}
	c.t.Errorf("the job %s has no outcome", value)
}

func (c *combinedTrial) runCaller(name string) {
	r := requestOf(name, 1)
	for round := range 12 {
		values := make([]string, 1+c.intN(3))
		for i := range values {
			values[i] = fmt.Sprint(name, "/", round, "/", i)
		}
		if c.request(r, values) {
			r.Number++
			continue
		}
		for i, value := range values {
			job := combined.Job{Request: r, Index: uint64(i)}
			c.calls.Go(func() { c.retry(job, value) })
		}
		r = requestOf(fmt.Sprint(name, "-", round), 1+uint64(c.intN(2))) // 2 is like a caller whose key has expired
	}
}

func (c *combinedTrial) runPlainProducer() {
	for round := range 30 {
		value := fmt.Sprint("plain/", round)
		id, err := c.anyQueue().Enqueue(c.t.Context(), value)
		if err == nil {
			c.report(value, id)
			continue
		}
		assert.ErrorIs(c.t, err, client.ErrUncertain)
		c.mu.Lock()
		c.doubtful[value] = true
		c.mu.Unlock()
	}
}

func (c *combinedTrial) run() {
	stop := c.open(queue.WithShards(2)).work(func(_ context.Context, job *queue.Job[string]) error {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.ran[job.Value] = append(c.ran[job.Value], job.ID)
		return nil
	})
	for i := range c.processes {
		p := c.connect(grpc.WithUnaryInterceptor(c.intercept))
		var err error
		p.Queue, err = queue.Open[string](c.t.Context(), p.client, "q")
		require.NoError(c.t, err)
		c.processes[i] = p
	}
	for i := range 6 {
		c.calls.Go(func() { c.runCaller(fmt.Sprint("caller", i)) })
	}
	c.calls.Go(c.runPlainProducer)
	c.calls.Wait()
	c.Elapse(5 * time.Second)
	c.late.Wait()
	stop()
}

func TestCombinedJobsAreAddedOnceUnderFaults(t *testing.T) {
	met := make(map[string]int)
	for seed := range testrun.Size[uint64](5, 20, 200) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				c := &combinedTrial{
					rig: r, random: rand.New(rand.NewPCG(seed, 0)),
					reported: make(map[string]queue.ID), doubtful: make(map[string]bool), ran: make(map[string][]queue.ID),
				}
				c.run()
				for value, id := range c.reported {
					require.Equal(t, []queue.ID{id}, c.ran[value], value)
				}
				for value, ids := range c.ran {
					require.Len(t, ids, 1, value)
					require.True(t, c.reported[value] != "" || c.doubtful[value], value)
				}
				for _, event := range []string{"found true", "found false", "out of turn"} {
					met[event] += r.count(event)
				}
			})
		})
	}
	for event, count := range met {
		require.Positive(t, count, event)
	}
}

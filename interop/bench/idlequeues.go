package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/console"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	// idleKinds is the length of the cycle in which fillIdleQueue repeats its kinds of queues.
	idleKinds = 10
	// idleBacklog is the number of jobs in the longest of them.
	idleBacklog = 2 * plainPerCall
	// scrapeRest is longer than the time for which a console reuses its figures.
	scrapeRest = 3 * time.Second
)

// measureIdleQueues measures what a console costs beside some queues without traffic.
func measureIdleQueues(queues int) func(context.Context, *scaleRun) error {
	return func(ctx context.Context, s *scaleRun) error {
		if err := s.open(true); err != nil {
			return err
		}
		r := &idleQueuesRun{scaleRun: s, queues: s.number(queues)}
		working, stop := context.WithCancel(ctx)
		var workers errgroup.Group
		err := s.each(ctx, r.queues, func(ctx context.Context, _, i int) error {
			q, err := fillIdleQueue(ctx, s.client(0), i)
			if err == nil && i%idleKinds == 0 {
				workers.Go(func() error {
					return q.Run(working, func(context.Context, *queue.Job[string]) error { return nil })
				})
			}
			return err
		})
		if err == nil {
			err = r.measure(ctx)
		}
		stop()
		return errors.Join(err, workers.Wait())
	}
}

// fillIdleQueue creates queue i. Of ten queues, one each has a backlog, a few ready jobs, a few delayed jobs and a dead
// letter. The others are empty.
func fillIdleQueue(ctx context.Context, c *client.Client, i int) (*queue.Queue[string], error) {
	q, err := queue.Open[string](ctx, c, fmt.Sprintf("idle-%05d", i))
	if err != nil {
		return nil, err
	}
	enqueue := func(jobs int, opts ...queue.EnqueueOption) error {
		for ; jobs > 0; jobs -= plainPerCall {
			items := make([]queue.Item[string], min(jobs, plainPerCall))
			for i := range items {
				items[i] = queue.Item[string]{Value: payload, Opts: opts}
			}
			if _, err := q.EnqueueBatch(ctx, items...); err != nil {
				return err
			}
		}
		return nil
	}
	switch i % idleKinds {
	case 1:
		return q, enqueue(idleBacklog)
	case 2:
		return q, enqueue(5)
	case 3:
		return q, enqueue(5, queue.Delay(time.Hour))
	case 4:
		id, err := q.Enqueue(ctx, payload)
		if err != nil {
			return nil, err
		}
		return q, q.Bury(ctx, id)
	}
	return q, nil
}

// idleQueuesRun counts the traffic of its consoles.
type idleQueuesRun struct {
	*scaleRun
	queues          int
	requests, bytes atomic.Int64
}

func (r *idleQueuesRun) count(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	err := invoke(ctx, method, req, reply, cc, opts...)
	r.requests.Add(1)
	for _, message := range []any{req, reply} {
		if m, ok := message.(proto.Message); ok {
			r.bytes.Add(int64(proto.Size(m)))
		}
	}
	return err
}

func (r *idleQueuesRun) measure(ctx context.Context) (err error) {
	c, err := client.New(client.Config{
		Endpoints:   r.cluster.Endpoints(),
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(r.count)},
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := wait(ctx, scrapeRest); err != nil { // the workers take their shards
		return err
	}
	err = r.noteCostOf("new console, unwatched", func() error {
		unwatched := console.New(c, console.Config{})
		defer unwatched.Close()
		return wait(ctx, r.duration)
	})
	if err != nil {
		return err
	}
	var scraped *console.Console
	err = r.noteCostOf("start and first scrape", func() error {
		scraped = console.New(c, console.Config{})
		return r.scrape(ctx, scraped, "first")
	})
	if scraped != nil {
		defer scraped.Close()
	}
	if err != nil {
		return err
	}
	if err := wait(ctx, scrapeRest); err != nil {
		return err
	}
	return r.noteCostOf("second scrape", func() error { return r.scrape(ctx, scraped, "second") })
}

// scrape reads the metrics, and notes how many queues they cover.
func (r *idleQueuesRun) scrape(ctx context.Context, h http.Handler, which string) error {
	req := httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/metrics", nil)
	req.RemoteAddr = "127.0.0.1:1"
	res := httptest.NewRecorder()
	h.ServeHTTP(res, req)
	if res.Code != http.StatusOK {
		return fmt.Errorf("scrape: status %d: %s", res.Code, res.Body)
	}
	r.note("queues in the "+which+" scrape", "", float64(strings.Count(res.Body.String(), "\nlatchkey_queue_workers{")))
	return nil
}

// noteCostOf notes the consoles' traffic and the CPU time during a step.
func (r *idleQueuesRun) noteCostOf(name string, step func() error) error {
	before, _, err := r.cluster.Usage()
	if err != nil {
		return err
	}
	own := ownCPU()
	r.requests.Store(0)
	r.bytes.Store(0)
	if err := step(); err != nil {
		return err
	}
	own = ownCPU() - own
	after, _, err := r.cluster.Usage()
	if err != nil {
		return err
	}
	r.note(name+": requests", "", float64(r.requests.Load()))
	r.note(name+": bytes", "MB", float64(r.bytes.Load())/(1<<20))
	r.note(name+": console's CPU", "ms", own.Seconds()*1e3)
	r.note(name+": members' CPU", "ms", (after.CPU-before.CPU).Seconds()*1e3)
	return nil
}

package main

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	tenantWorkers      = 4
	tenantConcurrency  = 8
	tenantSlots        = tenantWorkers * tenantConcurrency
	tenantPayloadBytes = 16
	tenantPoll         = 5 * time.Millisecond
)

// tenantFleet is a queue of its own, with a producer and workers whose handlers only wait.
type tenantFleet struct {
	*queue.Queue[[]byte] // the producer's

	endpoints []string
	jobTime   time.Duration
	received  atomic.Int64 // bytes, on all connections of the workers
	slots     slotMeter
}

func (s *scaleRun) openTenantFleet(ctx context.Context, name string, jobTime time.Duration) (*tenantFleet, error) {
	if len(s.clients) == 0 {
		if err := s.open(true); err != nil {
			return nil, err
		}
	}
	q, err := queue.Open[[]byte](ctx, s.client(0), name, queue.WithCodec[[]byte](rawCodec{}))
	if err != nil {
		return nil, err
	}
	return &tenantFleet{Queue: q, endpoints: s.cluster.Endpoints(), jobTime: jobTime}, nil
}

func tenantJob(tenant string) queue.Item[[]byte] {
	return queue.Item[[]byte]{Value: make([]byte, tenantPayloadBytes), Opts: []queue.EnqueueOption{queue.Tenant(tenant)}}
}

// fill enqueues so many jobs in all, for the tenants in turn.
func (f *tenantFleet) fill(ctx context.Context, jobs int, tenants ...string) error {
	calls := (jobs + plainPerCall - 1) / plainPerCall
	return inParallel(ctx, plainCallers, calls, func(ctx context.Context, _, call int) error {
		var items []queue.Item[[]byte]
		for i := call * plainPerCall; i < min(jobs, (call+1)*plainPerCall); i++ {
			items = append(items, tenantJob(tenants[i%len(tenants)]))
		}
		_, err := f.EnqueueBatch(ctx, items...)
		return err
	})
}

// work runs the workers until ctx ends.
func (f *tenantFleet) work(ctx context.Context) error {
	workers, ctx := errgroup.WithContext(ctx)
	for range tenantWorkers {
		workers.Go(func() error { return f.runWorker(ctx) })
	}
	return workers.Wait()
}

func (f *tenantFleet) runWorker(ctx context.Context) error {
	c, err := client.New(client.Config{Endpoints: f.endpoints, Dialer: f.dial})
	if err != nil {
		return err
	}
	defer c.Close()
	// Open must not fail because a short measurement has already ended.
	q, err := queue.Open[[]byte](context.WithoutCancel(ctx), c, f.Name(), queue.WithCodec[[]byte](rawCodec{}))
	if err != nil {
		return err
	}
	return q.Run(ctx, f.handle, queue.WithConcurrency(tenantConcurrency))
}

func (f *tenantFleet) handle(ctx context.Context, j *queue.Job[[]byte]) error {
	f.slots.start(j.Tenant, time.Now())
	defer func() { f.slots.end(j.Tenant, time.Now()) }()
	return wait(ctx, f.jobTime)
}

func (f *tenantFleet) dial(ctx context.Context, endpoint string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", strings.TrimPrefix(endpoint, "http://"))
	if err != nil {
		return nil, err
	}
	return countedConn{conn, &f.received}, nil
}

// countedConn adds the bytes that it receives to a counter.
type countedConn struct {
	net.Conn
	received *atomic.Int64
}

func (c countedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.Add(int64(n))
	return n, err
}

// slotMeter records how the tenants use the workers' slots. Its zero value is ready.
type slotMeter struct {
	mu      sync.Mutex // protects what follows
	starts  int
	tenants map[string]slotUse
}

// slotUse is one tenant's.
type slotUse struct {
	firstStart time.Time
	running    int
	busy       time.Duration // the sum of its handlers' times, up to asOf
	asOf       time.Time
}

func (u slotUse) at(now time.Time) slotUse {
	u.busy += time.Duration(u.running) * now.Sub(u.asOf)
	u.asOf = now
	return u
}

func (m *slotMeter) start(tenant string, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.tenants == nil {
		m.tenants = make(map[string]slotUse)
	}
	use := m.tenants[tenant].at(now)
	use.running++
	if use.firstStart.IsZero() {
		use.firstStart = now
	}
	m.tenants[tenant] = use
	m.starts++
}

func (m *slotMeter) end(tenant string, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	use := m.tenants[tenant].at(now)
	use.running--
	m.tenants[tenant] = use
}

// use returns a tenant's use until now, which includes the handlers that still run.
func (m *slotMeter) use(tenant string, now time.Time) slotUse {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.tenants[tenant].at(now)
}

// started counts the starts of all tenants.
func (m *slotMeter) started() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.starts
}

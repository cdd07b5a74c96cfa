package queue_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// turnFleet runs workers, and records whose jobs they start. A job whose value is a duration takes so long, the job "fail"
// fails, and any other job ends at once.
type turnFleet struct {
	rig      *rig
	received receivedBytes

	mu      sync.Mutex // protects what follows
	starts  []turnStart
	running map[string]int // by tenant
	peak    map[string]int
}

type turnStart struct {
	id      queue.ID
	tenant  string
	attempt int
	at      time.Time
}

// receivedBytes counts the responses and watch events of clients, and records the largest.
type receivedBytes struct {
	total   atomic.Int64
	mu      sync.Mutex
	largest int
}

func (*receivedBytes) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (*receivedBytes) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (*receivedBytes) HandleConn(context.Context, stats.ConnStats)                       {}

func (b *receivedBytes) HandleRPC(_ context.Context, event stats.RPCStats) {
	in, ok := event.(*stats.InPayload)
	if !ok {
		return
	}
	b.total.Add(int64(in.WireLength))
	b.mu.Lock()
	defer b.mu.Unlock()
	b.largest = max(b.largest, in.WireLength)
}

func (r *rig) turnFleet() *turnFleet {
	return &turnFleet{rig: r, running: make(map[string]int), peak: make(map[string]int)}
}

// open returns a process whose requests take a millisecond, and whose reads are counted.
func (f *turnFleet) open(opts ...grpc.DialOption) *process {
	delay := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		bubble.Sleep(time.Millisecond)
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	p := f.rig.connect(append(opts, grpc.WithChainUnaryInterceptor(delay), grpc.WithStatsHandler(&f.received))...)
	var err error
	p.Queue, err = queue.Open[string](f.rig.t.Context(), p.client, "q")
	require.NoError(f.rig.t, err)
	return p
}

// start adds workers, and returns a function that stops them.
func (f *turnFleet) start(workers, slots int) (stop func()) {
	var stops []func()
	for range workers {
		stops = append(stops, f.open().work(f.handle, queue.WithConcurrency(slots), queue.WithDrainTimeout(0)))
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

func (f *turnFleet) handle(ctx context.Context, j *queue.Job[string]) error {
	f.begin(j)
	defer f.end(j)
	if j.Value == "fail" {
		return queue.Retry(errors.New("failed"), time.Hour)
	}
	takes, _ := time.ParseDuration(j.Value)
	select {
	case <-time.After(takes):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (f *turnFleet) begin(j *queue.Job[string]) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.starts = append(f.starts, turnStart{id: j.ID, tenant: j.Tenant, attempt: j.Attempt, at: time.Now()})
	f.running[j.Tenant]++
	f.peak[j.Tenant] = max(f.peak[j.Tenant], f.running[j.Tenant])
}

func (f *turnFleet) end(j *queue.Job[string]) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.running[j.Tenant]--
}

// turnPeriod is what a turnFleet has done in some time.
type turnPeriod struct {
	starts   []turnStart
	byTenant map[string]int // starts
	peak     map[string]int // jobs at once, by tenant
}

// observe lets time pass, and returns what has happened since the last call.
func (f *turnFleet) observe(d time.Duration) turnPeriod {
	f.rig.Elapse(d)
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	period := turnPeriod{starts: f.starts, byTenant: make(map[string]int), peak: f.peak}
	for _, s := range f.starts {
		period.byTenant[s.tenant]++
	}
	f.starts = nil
	f.peak = make(map[string]int)
	for tenant, n := range f.running {
		f.peak[tenant] = n
	}
	return period
}

// startOf returns when a job has started in the period, or the zero time.
func (p turnPeriod) startOf(id queue.ID) time.Time {
	i := slices.IndexFunc(p.starts, func(s turnStart) bool { return s.id == id })
	if i < 0 {
		return time.Time{}
	}
	return p.starts[i].at
}

// sendBacklog adds n jobs.
func (p *process) sendBacklog(n int, value string, opts ...queue.EnqueueOption) {
	ctx := p.rig.t.Context()
	producer, err := p.Producer(queue.WithPack(1))
	require.NoError(p.rig.t, err)
	for range n {
		_, err := producer.Send(ctx, value, opts...)
		require.NoError(p.rig.t, err)
	}
	require.NoError(p.rig.t, producer.Close(ctx))
}

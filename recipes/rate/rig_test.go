package rate_test

import (
	"context"
	"log/slog"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/recipes/rate"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

const (
	name   = "crm"
	tenant = "acme"
	stored = "rate/crm/acme"
)

// rig has one member in virtual time.
type rig struct {
	t      *testing.T
	ctx    context.Context
	member *fixture.Member
	c      *client.Client
	cut    func(time.Duration)
	log    logtest.Recorder
}

func inBubble(t *testing.T, f func(*testing.T, *rig), changes ...func(*server.Config)) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := &rig{t: t, member: fixture.Start(t, changes...)}
		r.ctx = r.within(15 * time.Minute)
		r.c, r.cut = r.member.ClientWith(client.Config{Logger: r.log.Logger(slog.LevelWarn)})
		f(t, r)
	})
}

func (r *rig) within(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(r.t.Context(), d)
	r.t.Cleanup(cancel)
	return ctx
}

// canceledAfter returns a context without a deadline.
func (r *rig) canceledAfter(d time.Duration) context.Context {
	ctx, cancel := context.WithCancel(r.t.Context())
	time.AfterFunc(d, cancel)
	return ctx
}

// faultyClient returns a client that calls fault between each swap and its response.
func (r *rig) faultyClient(fault func(context.Context) error) *client.Client {
	intercept := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		err := invoke(ctx, method, req, reply, cc, opts...)
		if txn, ok := req.(*pb.TxnRequest); ok && err == nil && len(txn.GetFailure()) > 0 {
			return fault(ctx)
		}
		return err
	}
	c, _ := r.member.ClientWith(client.Config{
		Logger:      r.log.Logger(slog.LevelWarn),
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(intercept)},
	})
	return c
}

func (r *rig) keys() []client.KV { return must(r.c.Get(r.ctx, "rate/", client.Prefix())).KVs }

// load calls Wait in loops, and records when the calls return.
type load struct {
	t     *testing.T
	ctx   context.Context
	limit rate.Limit
	burst int
	wg    sync.WaitGroup

	mu     sync.Mutex
	grants []time.Time // one for each permit
	shares []int       // the permits of each call of add
}

func (r *rig) load(limit rate.Limit, burst int, d time.Duration) *load {
	return &load{t: r.t, ctx: r.canceledAfter(d), limit: limit, burst: burst}
}

func (l *load) add(c *client.Client, callers, permits int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	share := len(l.shares)
	l.shares = append(l.shares, 0)
	for range callers {
		l.wg.Go(func() {
			for {
				if err := rate.New(c, name, l.limit, l.burst).WaitN(l.ctx, tenant, permits); err != nil {
					assert.ErrorIs(l.t, err, context.Canceled)
					return
				}
				l.record(share, permits)
			}
		})
	}
}

func (l *load) record(share, permits int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.shares[share] += permits
	for range permits {
		l.grants = append(l.grants, time.Now())
	}
}

// finish waits for the callers, and checks that no window exceeds the bound by more than extra permits.
func (l *load) finish(extra float64) {
	l.t.Helper()
	l.wg.Wait()
	most := math.Inf(-1)
	for i, first := range l.grants {
		for j, last := range l.grants[i:] {
			most = max(most, float64(j+1-l.burst)-last.Sub(first).Seconds()*float64(l.limit))
		}
	}
	require.LessOrEqual(l.t, most, extra+0.01, "permits beyond burst + rate × t")
}

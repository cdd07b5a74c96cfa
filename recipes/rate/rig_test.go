package rate_test

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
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
	// claims and grants are the prefixes of the keys beside stored.
	claims = "rate/crm/acme.claim."
	grants = "rate/crm/acme.grant."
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
	return r.clientWith(afterSwap(func(ctx context.Context, _ *pb.TxnResponse) error { return fault(ctx) }))
}

// afterSwap calls fault between each swap and its response.
func afterSwap(fault func(context.Context, *pb.TxnResponse) error) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		err := invoke(ctx, method, req, reply, cc, opts...)
		if txn, ok := req.(*pb.TxnRequest); ok && err == nil && len(txn.GetFailure()) > 0 {
			return fault(ctx, reply.(*pb.TxnResponse))
		}
		return err
	}
}

func (r *rig) clientWith(interceptors ...grpc.UnaryClientInterceptor) *client.Client {
	c, _ := r.member.ClientWith(client.Config{
		Logger:      r.log.Logger(slog.LevelWarn),
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(interceptors...)},
	})
	return c
}

// away adds a round trip to each request.
func away(roundTrip time.Duration) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		backoff.Sleep(ctx, roundTrip/2)
		err := invoke(ctx, method, req, reply, cc, opts...)
		if !backoff.Sleep(ctx, roundTrip/2) {
			return status.FromContextError(ctx.Err()).Err()
		}
		return err
	}
}

// ignoringClaims refuses the transactions that read claims. The client then uses only the bucket.
func ignoringClaims(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	txn, _ := req.(*pb.TxnRequest)
	if slices.ContainsFunc(txn.GetSuccess(), func(op *pb.RequestOp) bool { return string(op.GetRequestRange().GetKey()) == claims }) {
		return rpctypes.ErrGRPCPermissionDenied
	}
	return invoke(ctx, method, req, reply, cc, opts...)
}

func (r *rig) keys() []client.KV { return must(r.c.Get(r.ctx, "rate/", client.Prefix())).KVs }

// load takes permits in loops, and records the calls that have got them.
type load struct {
	t     *testing.T
	ctx   context.Context
	limit rate.Limit
	burst int
	wg    sync.WaitGroup
	// mayTimeOut accepts an Allow that loses every swap until its timeout, as it can beside clients that ignore claims.
	mayTimeOut bool

	mu     sync.Mutex
	grants []grant // one for each permit, in the order of their ends
	shares []int   // the permits of each client
}

type grant struct{ began, ended time.Time }

func (r *rig) load(limit rate.Limit, burst int, d time.Duration) *load {
	return &load{t: r.t, ctx: r.canceledAfter(d), limit: limit, burst: burst}
}

// add starts callers of WaitN.
func (l *load) add(c *client.Client, callers, permits int) {
	l.start(callers, permits, func() error { return rate.New(c, name, l.limit, l.burst).WaitN(l.ctx, tenant, permits) })
}

// addAllow starts a caller of Allow, which calls again after RetryAfter.
func (l *load) addAllow(c *client.Client) {
	l.start(1, 1, func() error { return rate.New(c, name, l.limit, l.burst).Allow(l.ctx, tenant) })
}

func (l *load) start(callers, permits int, take func() error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	share := len(l.shares)
	l.shares = append(l.shares, 0)
	for range callers {
		l.wg.Go(func() {
			for l.ctx.Err() == nil {
				began := time.Now()
				err := take()
				if limited, ok := errors.AsType[*rate.LimitedError](err); ok {
					backoff.Sleep(l.ctx, limited.RetryAfter)
				} else if err == nil {
					l.record(share, permits, began)
				} else if !l.mayTimeOut || !errors.Is(err, context.DeadlineExceeded) {
					assert.ErrorIs(l.t, err, context.Canceled)
					return
				}
			}
		})
	}
}

func (l *load) record(share, permits int, began time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.shares[share] += permits
	for range permits {
		l.grants = append(l.grants, grant{began, time.Now()})
	}
}

// finish waits for the callers, and checks that the calls that end within any window exceed the bound by at most extra permits.
func (l *load) finish(extra float64) {
	l.t.Helper()
	l.wg.Wait()
	most := math.Inf(-1)
	for i, first := range l.grants {
		for j, last := range l.grants[i:] {
			most = max(most, l.excess(j+1, first.ended, last.ended))
		}
	}
	require.LessOrEqual(l.t, most, extra+0.01, "permits beyond burst + rate × t")
}

// finishWhole is finish for the calls that begin and end within a window. No delay of a client lets those exceed the bound.
func (l *load) finishWhole() {
	l.t.Helper()
	l.wg.Wait()
	most := math.Inf(-1)
	for _, first := range l.grants {
		permits := 0
		for _, last := range l.grants {
			if !last.began.Before(first.began) {
				permits++
				most = max(most, l.excess(permits, first.began, last.ended))
			}
		}
	}
	require.LessOrEqual(l.t, most, 0.01, "permits beyond burst + rate × t")
}

func (l *load) excess(permits int, from, to time.Time) float64 {
	return float64(permits-l.burst) - to.Sub(from).Seconds()*float64(l.limit)
}

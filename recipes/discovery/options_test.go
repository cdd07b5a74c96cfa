package discovery_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/discovery/discoverygrpc"
	"github.com/latchkey-go/latchkey/tests/fixture"
	"github.com/latchkey-go/latchkey/tests/optiontest"
)

type instance = discovery.Instance[int]

// settle is long enough for everything in the background to happen.
const settle = 5 * time.Second

// combination is a drawn set of options. The zero value has none.
type combination struct {
	session, wait, trouble bool
	health                 *discovery.Health // without Check
	drain, keepLost        *time.Duration
	ejection               *discovery.Ejection
	scheme                 string
	resolverKeepsLess      bool
}

func between(r *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(r.Int64N(int64(most-least)))
}

var generator = optiontest.Generator[combination]{
	"WithSession": func(_ *rand.Rand, c *combination) { c.session = true },
	"WithWait":    func(_ *rand.Rand, c *combination) { c.wait = true },
	"WithHealth": func(r *rand.Rand, c *combination) {
		c.health = &discovery.Health{
			Every: optiontest.OrExtreme(r, between(r, 200*time.Millisecond, time.Second)), Timeout: optiontest.OrExtreme(r, 0),
			Fall: r.IntN(4), Rise: r.IntN(4),
		}
	},
	"WithDrainTimeout": func(r *rand.Rand, c *combination) {
		c.drain = new(optiontest.OrExtreme(r, time.Duration(r.IntN(3))*time.Second))
	},
	"KeepLost": func(r *rand.Rand, c *combination) {
		c.keepLost = new(optiontest.OrExtreme(r, time.Duration(r.IntN(2))*2*settle))
	},
	"OnTrouble": func(_ *rand.Rand, c *combination) { c.trouble = true },
	"WithEjection": func(r *rand.Rand, c *combination) {
		duration := func() time.Duration { return optiontest.OrExtreme(r, between(r, 0, time.Minute)) }
		c.ejection = &discovery.Ejection{
			Errors: r.IntN(5), Window: duration(), Time: duration(), Max: duration(),
			Share: r.IntN(101), Off: r.IntN(5) == 0,
		}
	},
	"Scheme":   func(_ *rand.Rand, c *combination) { c.scheme = "etcd" },
	"Watching": func(_ *rand.Rand, c *combination) { c.resolverKeepsLess = true },
}

func TestOptionsInCombination(t *testing.T) {
	t.Parallel()
	generator.Complete(t, ".", "discoverygrpc")
	optiontest.Run(t, testrun.Size[uint64](3, 8, 100), func(t *testing.T, c optiontest.Case) {
		var o combination
		t.Log(c.Callers, "callers:", generator.Draw(c.Rand, &o))
		require.Empty(t, violations(t, c, o, ""))
	})

}

// A defect makes the callers behave as a wrong implementation would.
func TestOptionsCatchPlantedDefects(t *testing.T) {
	t.Parallel()
	for defect, want := range map[string]string{
		"ids are not exclusive": "two instances have the id", "batches are merged": "losses", "failures are ignored": "healthy instance",
	} {
		found := violations(t, optiontest.NewCase(2), combination{session: true, wait: true}, defect)
		require.Contains(t, fmt.Sprint(found), want, defect)
	}
}

func TestImpossibleOptionsAreRefusedAtOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := fixture.Start(t).Client()
		ended, err := c.NewSession(t.Context())
		require.NoError(t, err)
		require.NoError(t, ended.Close(t.Context()))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = discovery.Register(ctx, c, instance{Service: "s", Addr: "h:1"}, discovery.WithSession(ended), discovery.WithWait(),
			discovery.WithHealth(discovery.Health{Check: func(context.Context) error { return errors.New("starting") }}))
		require.ErrorIs(t, err, client.ErrSessionClosed)
		p := discovery.NewProvider(c, "s", discovery.ZoneFirst[int]("east", nil))
		defer p.Close()
		_, _, err = p.Pick(ctx)
		require.ErrorIs(t, err, client.ErrInvalid)
		require.NoError(t, ctx.Err())
	})
}

// world is one run in virtual time. It collects the failed assertions.
type world struct {
	optiontest.Case
	combination
	t       *testing.T
	defect  string
	member  *fixture.Member
	clients []*client.Client

	joined, left, lost atomic.Int64 // what the callers have done
	mu                 sync.Mutex   // protects found
	found              []string
}

func (w *world) Errorf(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.found = append(w.found, fmt.Sprintf(format, args...))
}

func violations(t *testing.T, c optiontest.Case, o combination, defect string) []string {
	w := &world{Case: c, combination: o, defect: defect}
	bubble.Test(t, func(t *testing.T) {
		w.t, w.member = t, fixture.Start(t)
		w.clients = []*client.Client{w.member.Client(), w.member.Client()}
		w.churn()
		w.balance()
	})
	return w.found
}

// churn lets the callers compete for ids. A watcher that is cut off meanwhile must report all that they did.
func (w *world) churn() {
	ctx, cancel := context.WithTimeout(w.t.Context(), 10*time.Minute)
	defer cancel()
	var watching, callers sync.WaitGroup
	var joined, left, lost int
	c, cut := w.member.CuttableClient()
	watching.Go(func() {
		var last time.Time
		for s, err := range discovery.Watch[int](ctx, c, "churn") {
			if err != nil {
				return
			}
			if w.defect == "batches are merged" && time.Now().Equal(last) {
				continue
			}
			last = time.Now()
			joined, left, lost = joined+len(s.Joined), left+len(s.Left), lost+len(s.Lost)
		}
	})
	w.member.Elapse(time.Second)
	cut(between(w.Rand, 0, 2*settle))
	ids := make([]slot, 1+w.Callers/3)
	for i := range w.Callers {
		id, crash, c := i%len(ids), w.IntN(2) == 0, w.clients[w.IntN(2)]
		callers.Go(func() { w.live(ctx, c, fmt.Sprint(id), &ids[id], crash || i == 0) })
	}
	callers.Wait()
	w.member.Elapse(4 * settle)
	cancel()
	watching.Wait()
	assert.Equal(w, []int64{w.joined.Load(), w.left.Load(), w.lost.Load()}, []int64{int64(joined), int64(left), int64(lost)},
		"joins, departures and losses")
	for i := range ids {
		assert.Positive(w, ids[i].served.Load(), "a free id was refused to all")
	}
}

// slot counts the instances that have an id now, and that have had it.
type slot struct{ holders, served atomic.Int32 }

func (w *world) hold(s *slot) {
	w.joined.Add(1)
	s.served.Add(1)
	assert.EqualValues(w, 1, s.holders.Add(1), "two instances have the id")
}

func (w *world) registerOptions(s *client.Session, sick *atomic.Bool) (opts []discovery.RegisterOption) {
	if w.session {
		opts = append(opts, discovery.WithSession(s))
	}
	if w.wait {
		opts = append(opts, discovery.WithWait())
	}
	if w.drain != nil {
		opts = append(opts, discovery.WithDrainTimeout(*w.drain))
	}
	if w.health != nil {
		h := *w.health
		h.Check = func(context.Context) error { return map[bool]error{true: errors.New("sick")}[sick.Load()] }
		opts = append(opts, discovery.WithHealth(h))
	}
	return opts
}

// live is the life of one instance: it registers, is updated, falls sick and recovers, and drains or crashes.
func (w *world) live(ctx context.Context, c *client.Client, id string, s *slot, crash bool) {
	session, err := c.NewSession(ctx)
	if !assert.NoError(w, err) {
		return
	}
	defer func() { _ = session.Close(ctx) }()
	if w.defect == "ids are not exclusive" {
		id = ""
	}
	var sick atomic.Bool
	r, err := discovery.Register(ctx, c, instance{Service: "churn", ID: id, Addr: "h:1"}, w.registerOptions(session, &sick)...)
	if !w.wait && errors.Is(err, discovery.ErrDuplicateID) || !assert.NoError(w, err) {
		return
	}
	w.hold(s)
	w.member.Elapse(time.Second)
	assert.NoError(w, r.Update(ctx, func(in *instance) error { in.Meta++; return nil }))
	if w.health != nil && w.health.Every < settle { // else no second check is due
		s.holders.Add(-1)
		w.lost.Add(1)
		sick.Store(true)
		w.member.Elapse(settle)
		assert.False(w, r.Registered(), "a sick instance is registered")
		sick.Store(false)
		for !r.Registered() && r.Context().Err() == nil && ctx.Err() == nil {
			w.member.Elapse(10 * time.Millisecond)
		}
		if w.wait && errors.Is(context.Cause(r.Context()), discovery.ErrDuplicateID) {
			return // a waiting caller has taken the id
		}
		w.hold(s)
	}
	assert.True(w, r.Registered() && r.Instance().Meta == 1, "the instance is registered with its update")
	if crash && w.session {
		s.holders.Add(-1)
		w.lost.Add(1)
		return
	}
	w.checkDrain(ctx, r)
	s.holders.Add(-1)
	w.left.Add(1)
	assert.NoError(w, r.Close(ctx))
}

// checkDrain drains an instance. With an extreme timeout, only the context ends that.
func (w *world) checkDrain(ctx context.Context, r *discovery.Registration[int]) {
	if w.drain == nil || *w.drain < settle {
		assert.NoError(w, r.Drain(ctx))
		return
	}
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	assert.ErrorIs(w, r.Drain(ctx), context.DeadlineExceeded)
}

// balance sends requests to a service in which all instances but "0" fail, and which then loses them all.
func (w *world) balance() {
	ctx, c := w.t.Context(), w.clients[0]
	session, err := c.NewSession(ctx)
	require.NoError(w.t, err)
	weights := make(map[string]uint32) // by id, which is also the address
	for i := range 3 + w.IntN(6) {
		in := instance{Service: "api", ID: fmt.Sprint(i), Addr: fmt.Sprint(i), Zone: fmt.Sprint(min(i, 1)), Weight: 1 + w.Uint32N(9)}
		_, err := discovery.Register(ctx, c, in, discovery.WithSession(session))
		require.NoError(w.t, err)
		weights[in.ID] = in.Weight
	}
	require.NoError(w.t, discovery.Drain(ctx, c, "api", "2"))
	delete(weights, "2")
	_, err = c.Put(ctx, "api/broken", []byte("text"))
	require.NoError(w.t, err)
	var told atomic.Int32
	p := w.provider(func(error) { told.Add(1) })
	defer p.Close()
	call := w.dial(weights)
	w.requests(p, weights)
	w.weightedCalls(call, weights)

	require.NoError(w.t, c.Revoke(ctx, session.ID()))
	for _, after := range []time.Duration{settle, 3 * settle} {
		w.member.Elapse(settle)
		_, _, err = p.Pick(ctx)
		assert.Equal(w, w.keepLost == nil || *w.keepLost > after, err == nil, "a pick %v after all were lost: %v", after, err)
		_, err = call()
		assert.Equal(w, !w.resolverKeepsLess || after == settle, err == nil, "a call %v after all were lost: %v", after, err)
		w.member.Elapse(settle)
	}
	assert.Equal(w, w.trouble, told.Load() == 1, "OnTrouble was called %d times for the broken value", told.Load())
}

func (w *world) provider(trouble func(error)) *discovery.Provider[int] {
	var opts []discovery.ProviderOption
	if w.keepLost != nil {
		opts = append(opts, discovery.KeepLost(*w.keepLost))
	}
	if w.trouble {
		opts = append(opts, discovery.OnTrouble(trouble))
	}
	if w.ejection != nil {
		opts = append(opts, discovery.WithEjection(*w.ejection))
	}
	s := []discovery.Strategy[int]{discovery.RoundRobin[int](), discovery.LeastLoaded[int](), discovery.ConsistentHash[int]()}[w.IntN(3)]
	if w.IntN(2) == 0 {
		s = discovery.ZoneFirst("1", s)
	}
	return discovery.NewProvider(w.clients[1], "api", s, opts...)
}

// requests checks that concurrent picks get instances that are up, and that they learn which one is healthy.
func (w *world) requests(p *discovery.Provider[int], up map[string]uint32) {
	request := func(key int) (healthy bool) {
		in, done, err := p.PickKey(w.t.Context(), fmt.Sprint(key))
		if !assert.NoError(w, err) || !assert.Contains(w, up, in.ID) {
			return false
		}
		if in.ID != "0" && w.defect != "failures are ignored" {
			err = errors.New("connection refused")
		}
		done(err)
		return in.ID == "0"
	}
	var callers sync.WaitGroup
	for i := range w.Callers {
		callers.Go(func() {
			for k := range 2000 / w.Callers {
				request(i*2000 + k)
			}
		})
	}
	callers.Wait()
	healthy := 0
	for key := range 200 {
		if request(key) {
			healthy++
		}
	}
	if w.ejection == nil || !w.ejection.Off {
		assert.GreaterOrEqual(w, healthy, 170, "requests of 200 that reach the healthy instance")
	}
}

// dial starts a gRPC server for each address, and returns a function that makes a call and tells where it went.
func (w *world) dial(addresses map[string]uint32) (call func() (string, error)) {
	var last atomic.Value
	listeners := make(map[string]*bufconn.Listener)
	for addr := range addresses {
		s := grpc.NewServer(grpc.UnaryInterceptor(func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, h grpc.UnaryHandler) (any, error) {
			last.Store(addr)
			return h(ctx, req)
		}))
		healthpb.RegisterHealthServer(s, health.NewServer())
		l := bufconn.Listen(1 << 10)
		listeners[addr] = l
		go func() { _ = s.Serve(l) }() // the bubble waits for it
		w.t.Cleanup(s.Stop)
	}
	scheme, opts := discoverygrpc.DefaultScheme, []discoverygrpc.Option(nil)
	if w.scheme != "" {
		scheme, opts = w.scheme, append(opts, discoverygrpc.Scheme(w.scheme))
	}
	if w.resolverKeepsLess {
		opts = append(opts, discoverygrpc.Watching(discovery.KeepLost(2*settle)))
	}
	conn, err := grpc.NewClient(scheme+":///api", grpc.WithResolvers(discoverygrpc.NewBuilder(w.clients[1], opts...)),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			if !assert.Contains(w, listeners, addr, "gRPC connects to an instance that is not up") {
				return nil, net.ErrClosed
			}
			return listeners[addr].DialContext(ctx)
		}))
	require.NoError(w.t, err)
	w.t.Cleanup(func() { _ = conn.Close() })
	conn.Connect()
	w.member.Elapse(time.Second)
	return func() (string, error) {
		_, err := healthpb.NewHealthClient(conn).Check(w.t.Context(), &healthpb.HealthCheckRequest{})
		addr, _ := last.Load().(string)
		return addr, err
	}
}

func (w *world) weightedCalls(call func() (string, error), weights map[string]uint32) {
	const callsPerWeight = 5
	got := make(map[string]int)
	for _, weight := range weights {
		for range callsPerWeight * weight {
			addr, err := call()
			assert.NoError(w, err)
			got[addr]++
		}
	}
	for addr, weight := range weights {
		assert.InDelta(w, callsPerWeight*weight, got[addr], 3, "calls by weight: %v for %v", got, weights)
	}
}

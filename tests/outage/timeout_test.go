package outage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// timeoutCase is what happens to the cluster around a wait.
type timeoutCase struct {
	name     string
	members  int // default: 1
	deadline time.Duration
	distance time.Duration // the round trip to the cluster
	cold     bool          // the client has no session, unless the row needs one
	cancels  bool          // the caller cancels just before the deadline
	before   func(*waitRig)
	during   func(*waitRig) // starts with the waits
	away     bool
}

// after delays a fault.
func after(d time.Duration, fault func(*waitRig)) func(*waitRig) {
	return func(r *waitRig) {
		bubble.Sleep(d)
		fault(r)
	}
}

// lasting repairs a fault after d.
func lasting(d time.Duration, fault func(*waitRig)) func(*waitRig) {
	return func(r *waitRig) {
		fault(r)
		bubble.Sleep(d)
		r.repair()
	}
}

const ms = time.Millisecond

var timeoutCases = []timeoutCase{
	{name: "healthy", deadline: 3 * time.Second},
	{name: "healthy, short deadline", deadline: 10 * ms, cold: true},
	{name: "distant", distance: 400 * ms, deadline: 4 * time.Second},
	{name: "distant, request in flight", distance: 100 * ms, deadline: 150 * ms},
	{name: "distant, deadline below a round trip", distance: 200 * ms, deadline: 120 * ms, cold: true},
	{name: "short outage is over", deadline: 2 * time.Second, during: lasting(1800*ms, (*waitRig).silence)},
	{name: "long outage is over", deadline: 6 * time.Second, during: lasting(3*time.Second, (*waitRig).refuse)},
	{name: "leader has changed", members: 3, deadline: 3 * time.Second, during: after(time.Second, (*waitRig).killLeader)},
	{name: "canceled early in an outage", deadline: time.Second, before: (*waitRig).refuse, cancels: true, cold: true},

	{name: "refused", deadline: 30 * ms, before: (*waitRig).refuse, away: true},
	{name: "refused, no session", deadline: time.Second, before: (*waitRig).refuse, cold: true, away: true},
	{name: "reset, then silent", deadline: 100 * ms, before: (*waitRig).resetAndSilence, away: true},
	{name: "silent", deadline: 100 * ms, before: (*waitRig).silence, away: true},
	{name: "silent, no session", deadline: time.Second, before: (*waitRig).silence, cold: true, away: true},
	{name: "silent and distant", distance: 200 * ms, deadline: time.Second, before: (*waitRig).silence, away: true},
	{name: "no quorum", members: 3, deadline: 100 * ms, before: (*waitRig).killFollowers, away: true},
	{name: "refused while waiting", deadline: 2 * time.Second, during: after(1950*ms, (*waitRig).refuse), away: true},
	{name: "silent while waiting", deadline: 2 * time.Second, during: after(1590*ms, (*waitRig).silence), away: true},
	{name: "no quorum while waiting", members: 3, deadline: 2 * time.Second, during: after(1590*ms, (*waitRig).killFollowers), away: true},
}

// Each wait has its own client, so that none profits from the confirmation of another.
//
// Guarantee of docs/guarantees.md: Timeouts.
func TestTimeoutSaysWhetherTheClusterWasAway(t *testing.T) {
	for _, tc := range timeoutCases {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, tc.run)
		})
	}
}

func (tc timeoutCase) run(t *testing.T) {
	r := newWaitRig(t, max(tc.members, 1), tc.distance)
	waits := make([]waitFunc, len(timedWaits))
	clients := make([]*client.Client, len(timedWaits))
	var all sync.WaitGroup
	for i, row := range timedWaits {
		if row.clusterOnly && tc.before == nil {
			continue
		}
		all.Go(func() {
			clients[i] = r.newClient()
			space := fmt.Sprintf("row%d/", i)
			s := waitStage{t: t, ctx: t.Context(), c: clients[i].Namespace(space), other: r.cluster.Client().Namespace(space)}
			got(s.c.Get(s.ctx, name))
			if !tc.cold {
				got(s.c.Session(s.ctx))
			}
			waits[i] = row.prepare(s)
		})
	}
	all.Wait()
	bubble.Sleep(time.Second)
	if tc.before != nil {
		tc.before(r)
	}
	for i, wait := range waits {
		if wait != nil {
			all.Go(func() { tc.check(t, timedWaits[i], wait) })
		}
	}
	if tc.during != nil {
		tc.during(r)
	}
	all.Wait()
	r.repair()
	for _, c := range clients { // together, because each can take seconds
		if c != nil {
			all.Go(func() { _ = c.Close() })
		}
	}
	all.Wait()
}

func (tc timeoutCase) check(t *testing.T, row timedWait, wait waitFunc) {
	ctx, cancel := context.WithTimeout(t.Context(), tc.deadline)
	defer cancel()
	end := context.DeadlineExceeded
	if tc.cancels {
		end = context.Canceled
		defer time.AfterFunc(tc.deadline-ms, cancel).Stop()
	}
	began := time.Now()
	err := wait(ctx)
	if !assert.ErrorIs(t, err, end, row.name) {
		return
	}
	about := []any{"%s: %v", row.name, err}
	if !row.drains && (!row.leaves || tc.away) {
		assert.LessOrEqual(t, time.Since(began), tc.deadline, about...)
	}
	assert.Equal(t, tc.away, errors.Is(err, client.ErrUnavailable), about...)
	assert.False(t, errors.Is(err, client.ErrUncertain) && !row.uncertain, about...)
	switch text := err.Error(); {
	case tc.cancels:
	case tc.away:
		assert.Equal(t, 1, strings.Count(text, "the cluster is unavailable"), about...)
		assert.NotContains(t, text, "held", about...)
	case tc.deadline < 10*tc.distance:
		assert.NotContains(t, text, "unavailable", about...)
	default:
		assert.NotContains(t, text, "unavailable", about...)
		assert.Contains(t, text, row.says, about...)
		if tc.deadline >= 100*ms {
			assert.Equal(t, 1, strings.Count(text, "the cluster is available"), about...)
		}
	}
}

func TestWaitsShareTheirConfirmations(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newWaitRig(t, 1, 0)
		var lists atomic.Int64
		count := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if method == pb.Cluster_MemberList_FullMethodName {
				lists.Add(1)
			}
			return invoke(ctx, method, req, reply, cc, opts...)
		}
		gate := barrier.NewGate(r.newClient(grpc.WithChainUnaryInterceptor(count)), name)
		require.NoError(t, gate.Hold(t.Context()))
		bubble.Sleep(time.Second)
		lists.Store(0)

		var all sync.WaitGroup
		for i := range 1000 {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second+time.Duration(i)*ms)
				defer cancel()
				assert.ErrorContains(t, gate.Wait(ctx), "the cluster is available")
			})
		}
		bubble.Sleep(1600 * ms)
		require.Zero(t, lists.Load(), "long before the deadlines")
		all.Wait()
		require.InDelta(t, 10, lists.Load(), 1, "for deadlines within one second")
	})
}

func TestSeriesOfShortWaitsNoticesASilentOutage(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newWaitRig(t, 1, 0)
		defer r.repair()
		c := r.newClient()
		got(c.Session(t.Context()))
		bubble.Sleep(time.Second)
		r.silence()
		var err error
		for range 10 {
			ctx, cancel := context.WithTimeout(t.Context(), 10*ms)
			_, err = lock.New(c, name).Acquire(ctx)
			cancel()
		}
		require.ErrorIs(t, err, client.ErrUnavailable)
	})
}

// The deadline passes at each stage of the client's first connection.
func TestNewClientDoesNotBlameAHealthyCluster(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newWaitRig(t, 1, 10*ms)
		got(lock.New(r.cluster.Client(), name).Acquire(t.Context()))
		for deadline := 2 * ms; deadline < 100*ms; deadline += 5 * ms {
			c := r.newClient()
			ctx, cancel := context.WithTimeout(t.Context(), deadline)
			_, err := lock.New(c, name).Acquire(ctx)
			cancel()
			assert.ErrorIs(t, err, context.DeadlineExceeded, deadline)
			assert.NotErrorIs(t, err, client.ErrUnavailable, deadline)
			assert.NoError(t, c.Close())
		}
		bubble.Sleep(time.Second) // for what the network still carries
	})
}

// waitRig is a cluster, and the network between it and the clients that wait.
type waitRig struct {
	t        *testing.T
	cluster  *servertest.Cluster
	distance time.Duration
	killed   []int

	mu       sync.Mutex // protects what follows
	conns    []net.Conn
	refusing bool
	passing  chan struct{} // closed while the network carries data
}

func newWaitRig(t *testing.T, members int, distance time.Duration) *waitRig {
	r := &waitRig{t: t, cluster: servertest.New(t, members), distance: distance, passing: make(chan struct{})}
	close(r.passing)
	got(r.cluster.Client().Session(t.Context()))
	return r
}

// newClient returns a client whose session outlasts the outages.
func (r *waitRig) newClient(opts ...grpc.DialOption) *client.Client {
	return fixture.NewClient(r.t, r.cluster.Endpoints(), client.Config{Dialer: r.dial, DialOptions: opts, SessionTTL: time.Minute})
}

func (r *waitRig) dial(ctx context.Context, endpoint string) (net.Conn, error) {
	server, err := memnet.Dial(ctx, endpoint)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refusing {
		return nil, errors.Join(errors.New("connection refused"), server.Close())
	}
	near, far := net.Pipe()
	r.conns = append(r.conns, far, server)
	go r.carry(server, far)
	go r.carry(far, server)
	return near, nil
}

// carry copies one direction of a connection, in half the round trip.
func (r *waitRig) carry(to, from net.Conn) {
	type packet struct {
		data []byte
		due  time.Time
	}
	packets := make(chan packet, 1024)
	defer close(packets)
	go func() {
		defer to.Close()
		for p := range packets {
			if r.distance > 0 {
				bubble.Sleep(time.Until(p.due))
			}
			r.mu.Lock()
			passing := r.passing
			r.mu.Unlock()
			<-passing
			_, _ = to.Write(p.data) // the reader of to notices a failure
		}
	}()
	buf := make([]byte, 4096)
	for {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		packets <- packet{bytes.Clone(buf[:n]), time.Now().Add(r.distance / 2)}
	}
}

func (r *waitRig) silence() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.passing = make(chan struct{})
}

func (r *waitRig) refuse() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refusing = true
	r.resetLocked()
}

func (r *waitRig) resetAndSilence() {
	r.silence()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.resetLocked()
}

func (r *waitRig) resetLocked() {
	for _, conn := range r.conns {
		_ = conn.Close()
	}
	r.conns = nil
}

func (r *waitRig) killLeader() { r.cluster.Kill(r.cluster.Leader()) }

// killFollowers leaves a leader that responds, and does not know yet that it has no quorum.
func (r *waitRig) killFollowers() {
	leader := r.cluster.Leader()
	r.killed = []int{(leader + 1) % 3, (leader + 2) % 3}
	for _, i := range r.killed {
		r.cluster.Member(i).Kill()
	}
}

func (r *waitRig) repair() {
	for _, i := range r.killed {
		r.cluster.Kill(i)
		r.cluster.Restart(i)
	}
	r.killed = nil
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refusing = false
	select {
	case <-r.passing:
	default:
		close(r.passing)
	}
}

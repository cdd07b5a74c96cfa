package barrier_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
	"github.com/latchkey-go/latchkey/tests/optiontest"
)

// drawn are the options of one case.
type drawn struct {
	sessions bool // each caller has a session of its own
	member   string
	onLoss   *barrier.LossPolicy
	action   time.Duration // how long it takes; 0 if there is none
}

var generator = optiontest.Generator[drawn]{
	"WithSession": func(_ *rand.Rand, d *drawn) { d.sessions = true },
	"WithMember":  func(r *rand.Rand, d *drawn) { d.member = strings.Repeat("m", 1+r.IntN(200)) },
	"WithOnLoss":  func(r *rand.Rand, d *drawn) { d.onLoss = new(barrier.LossPolicy(r.IntN(10) / 3)) }, // 3 does not exist
	"WithAction":  func(r *rand.Rand, d *drawn) { d.action = time.Duration(1+r.IntN(30)) * time.Millisecond },
}

// rounds is how often the members of a cyclic barrier or phaser meet. A member is lost, if any, after the first time.
const rounds = 3

// meeting is one kind of barrier, used by all callers of a case with the same options.
type meeting struct {
	drawn
	ctx     context.Context
	fail    context.CancelCauseFunc // the first violation ends the case
	callers int
	parties int   // of the double barrier
	loss    bool  // one member is lost
	hasty   bool  // every other caller waits with short deadlines, and repeats the call
	runs    int32 // how often the action must run in a round
	clients []*client.Client

	arrived, actions [rounds]atomic.Int32

	mu          sync.Mutex // protects generations
	generations map[uint64]*generation
}

// generation is what the members of one generation have reported.
type generation struct {
	first    barrier.Arrival
	indexes  []int
	finished int
}

var kinds = map[string]func(*meeting){"double": (*meeting).double, "cyclic": (*meeting).cyclic, "phaser": (*meeting).phaser, "gate": (*meeting).gate}

func TestOptionsInCombination(t *testing.T) {
	t.Parallel()
	generator.Complete(t, ".")
	optiontest.Run(t, testrun.Size[uint64](4, 12, 200), func(t *testing.T, c optiontest.Case) {
		var d drawn
		names := generator.Draw(c.Rand, &d)
		parties, processes, loss, hasty := 1+c.IntN(c.Callers), 1+c.IntN(4), c.IntN(2) == 0, c.IntN(2) == 0
		bubble.Test(t, func(t *testing.T) {
			endpoints := servertest.One(t).Endpoints()
			for kind, run := range kinds {
				m := &meeting{drawn: d, callers: c.Callers, parties: parties, loss: loss, hasty: hasty}
				err := m.hold(t, client.Config{Endpoints: endpoints, Namespace: t.Name() + kind}, processes, time.Minute, run)
				require.NoError(t, err, "%s with %v: %d callers in %d processes, loss %t, hasty %t", kind, names, c.Callers, processes, loss, hasty)
			}
		})
	})

}

func TestUnsupportedOptionsAreRefused(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c, ctx := servertest.One(t).Client(), t.Context()
		action := barrier.WithAction(func(context.Context, *barrier.Trip) error { return nil })
		_, phaserErr := barrier.NewPhaser(c, "a", action).Register(ctx)
		for want, err := range map[string]error{
			"WithAction for NewDouble or NewPhaser": phaserErr,
			"WithAction for NewGate":                barrier.NewGate(c, "a", action).Hold(ctx),
			"WithMember for NewGate":                barrier.NewGate(c, "a", barrier.WithMember("m")).Wait(ctx),
			"WithOnLoss for NewGate":                barrier.NewGate(c, "a", barrier.WithOnLoss(barrier.Break)).Open(ctx),
		} {
			require.ErrorIs(t, err, barrier.ErrOption)
			require.ErrorContains(t, err, want)
		}
	})
}

// The defects are planted between the recipe and the server.
func TestOptionsInCombinationFindsPlantedDefects(t *testing.T) {
	t.Parallel()
	var claim atomic.Pointer[[]byte]
	var repeated atomic.Bool
	for want, plant := range map[string]func(req *pb.TxnRequest, send func() *pb.TxnResponse){
		"2 parties, not 4": func(_ *pb.TxnRequest, send func() *pb.TxnResponse) { // an arrival counts twice, and two complete the generation
			if r := send().GetResponses(); len(r) >= 4 && r[3].GetResponseRange() != nil {
				r[3].GetResponseRange().Count *= 2
				if len(r) > 4 && len(r[4].GetResponseRange().GetKvs()) > 2 {
					r[4].GetResponseRange().Kvs = r[4].GetResponseRange().Kvs[:2]
				}
			}
		},
		"left waiting": func(req *pb.TxnRequest, send func() *pb.TxnResponse) { // the last arrival is not noticed
			if r := send().GetResponses(); len(r) >= 4 && len(req.Compare) > 0 && r[3].GetResponseRange() != nil {
				r[3].GetResponseRange().Count = 0
			}
		},
		"action has run": func(req *pb.TxnRequest, send func() *pb.TxnResponse) { // the end of the action is stored as a new claim
			for _, op := range req.Success {
				if put := op.GetRequestPut(); bytes.Contains(put.GetValue(), []byte(`"acting"`)) {
					claim.CompareAndSwap(nil, &put.Value)
				} else if bytes.Contains(put.GetValue(), []byte(`"trip"`)) && repeated.CompareAndSwap(false, true) {
					put.Value = *claim.Load()
				}
			}
			send()
		},
	} {
		t.Run(want, func(t *testing.T) {
			intercept := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) (err error) {
				txn, ok := req.(*pb.TxnRequest)
				if !ok {
					return invoke(ctx, method, req, reply, cc, opts...)
				}
				plant(txn, func() *pb.TxnResponse {
					err = invoke(ctx, method, req, reply, cc, opts...)
					return reply.(*pb.TxnResponse)
				})
				return err
			}
			cfg := client.Config{Namespace: t.Name(), DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(intercept)}}
			m, limit := &meeting{callers: 4}, time.Minute
			switch want {
			case "left waiting":
				limit = 500 * time.Millisecond
			case "action has run":
				m.action = time.Millisecond
			}
			bubble.Test(t, func(t *testing.T) {
				cfg.Endpoints = servertest.One(t).Endpoints()
				require.ErrorContains(t, m.hold(t, cfg, 1, limit, (*meeting).cyclic), want)
			})
		})
	}
}

// hold runs the meeting, and returns the first violation of a guarantee.
func (m *meeting) hold(t *testing.T, cfg client.Config, processes int, limit time.Duration, run func(*meeting)) error {
	ctx, cancel := context.WithTimeoutCause(t.Context(), limit, errors.New("a caller is left waiting"))
	defer cancel()
	m.ctx, m.fail = context.WithCancelCause(ctx)
	defer m.fail(nil)
	m.generations = make(map[uint64]*generation)
	cfg.SessionTTL = time.Minute
	for range processes {
		c := fixture.NewClient(t, cfg.Endpoints, cfg)
		defer c.Close()
		m.clients = append(m.clients, c)
	}
	run(m)
	return context.Cause(m.ctx)
}

// check fails the meeting unless ok, and returns whether the meeting goes on.
func (m *meeting) check(ok bool, format string, args ...any) bool {
	if !ok {
		m.fail(fmt.Errorf(format, args...))
	}
	return m.ctx.Err() == nil
}

// expect checks that err is want, which may be nil.
func (m *meeting) expect(err, want error) bool {
	return m.check(errors.Is(err, want), "got error %v, want %v", err, want)
}

// each calls f for n callers at once, each with its client and options.
func (m *meeting) each(n int, f func(i int, c *client.Client, opts []barrier.Option)) {
	var callers sync.WaitGroup
	for i := range n {
		callers.Go(func() {
			c := m.clients[i%len(m.clients)]
			opts := m.options()
			if m.sessions {
				s, err := c.NewSession(m.ctx)
				m.expect(err, nil)
				opts = append(opts, barrier.WithSession(s))
			}
			f(i, c, opts)
		})
	}
	callers.Wait()
}

func (m *meeting) options() (opts []barrier.Option) {
	if m.member != "" {
		opts = append(opts, barrier.WithMember(m.member))
	}
	if m.onLoss != nil {
		opts = append(opts, barrier.WithOnLoss(*m.onLoss))
	}
	if m.action > 0 {
		opts = append(opts, barrier.WithAction(func(ctx context.Context, trip *barrier.Trip) error {
			m.check(int(m.arrived[trip.Generation].Load()) == trip.Parties, "the action runs before all have arrived")
			select {
			case <-time.After(m.action):
			case <-ctx.Done():
			}
			m.actions[trip.Generation].Add(1)
			return nil
		}))
	}
	return opts
}

func (m *meeting) policy(fallback barrier.LossPolicy) barrier.LossPolicy {
	if m.onLoss == nil {
		return fallback
	}
	return *m.onLoss
}

// refuses reports whether the options cannot work, and checks that call then says so before it even looks at its context.
func (m *meeting) refuses(option, policy bool, call func(context.Context) error) bool {
	ended, cancel := context.WithCancel(m.ctx)
	cancel()
	switch {
	case option:
		m.expect(call(ended), barrier.ErrOption)
	case policy:
		m.expect(call(ended), barrier.ErrPolicy)
	}
	return option || policy
}

// patiently makes a call that may be repeated after its deadline.
func (m *meeting) patiently(caller int, call func(context.Context) error) error {
	for limit := time.Millisecond; m.hasty && caller%2 == 0 && m.ctx.Err() == nil; limit *= 2 {
		ctx, cancel := context.WithTimeout(m.ctx, limit)
		err := call(ctx)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
	}
	return call(m.ctx)
}

// lose deletes a member's key, and waits until the member knows.
func (m *meeting) lose(life context.Context, key string) {
	_, err := m.clients[0].Delete(m.ctx, key)
	m.expect(err, nil)
	select {
	case <-life.Done():
	case <-m.ctx.Done():
	}
}

// report checks that the members of a generation agree.
func (m *meeting) report(a barrier.Arrival, parties int) *generation {
	m.mu.Lock()
	defer m.mu.Unlock()
	g := m.generations[a.Generation]
	if g == nil {
		g = &generation{first: a}
		m.generations[a.Generation] = g
	}
	m.check(a.Parties == parties && len(a.Members) == parties, "%d parties, not %d", a.Parties, parties)
	m.check(a.Token == g.first.Token && slices.Equal(a.Members, g.first.Members), "members disagree: %v and %v", a, g.first)
	m.check(a.Index >= 0 && a.Index < parties && !slices.Contains(g.indexes, a.Index), "index %d after %v", a.Index, g.indexes)
	m.check(m.member == "" || a.Members[0] == m.member[:min(len(m.member), 128)], "the name is %q", a.Members[0])
	g.indexes = append(g.indexes, a.Index)
	for number, other := range m.generations {
		m.check(number >= a.Generation || other.first.Token < a.Token, "the token of generation %d does not grow", a.Generation)
	}
	return g
}

// double sends the callers through in as many generations as they fill.
func (m *meeting) double() {
	policy := m.policy(barrier.Break)
	if m.refuses(m.action > 0, policy > barrier.Shrink, func(ctx context.Context) error {
		_, err := barrier.NewDouble(m.clients[0], "b", m.parties, m.options()...).Enter(ctx)
		return err
	}) {
		return
	}
	m.each(m.callers-m.callers%m.parties, func(i int, c *client.Client, opts []barrier.Option) {
		in, err := barrier.NewDouble(c, "b", m.parties, opts...).Enter(m.ctx)
		if !m.expect(err, nil) {
			return
		}
		g, loses := m.report(in.Arrival(), m.parties), m.loss && in.Arrival().Generation == 0
		m.mu.Lock()
		g.finished++
		m.mu.Unlock()
		if loses && in.Arrival().Index == 0 {
			m.lose(in.Context(), in.Key())
			m.check(in.Leave(m.ctx) != nil, "a lost member leaves without an error")
			return
		}
		err = m.patiently(i, in.Leave)
		if loses && policy == barrier.Break {
			m.expect(err, barrier.ErrBroken)
			return
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		m.expect(err, nil)
		m.check(g.finished == m.parties, "a member has left before all had finished")
	})
}

// meetInRounds is the life of one member of a cyclic barrier or phaser. Caller 0 is the one that is lost, and lost reports
// whether it comes back. await gets the number of members that the round must have.
func (m *meeting) meetInRounds(caller int, policy barrier.LossPolicy, lost func() bool, await func(round, members int) error) {
	for round := range rounds {
		members, afterLoss := m.callers, m.loss && round > 0
		if m.loss && round == 1 && caller == 0 && !lost() {
			return
		}
		if afterLoss && policy == barrier.Shrink {
			members--
		}
		m.arrived[round].Add(1)
		err := await(round, members)
		if afterLoss && policy == barrier.Break {
			m.expect(err, barrier.ErrBroken)
			return
		}
		if !m.expect(err, nil) {
			return
		}
		m.check(int(m.arrived[round].Load()) == members, "a member has passed before all had arrived")
		m.check(m.actions[round].Load() == m.runs, "the action has run %d times", m.actions[round].Load())
	}
}

func (m *meeting) cyclic() {
	if m.action > 0 {
		m.runs = 1
	}
	policy := m.policy(barrier.Break)
	if m.refuses(false, policy > barrier.Shrink, func(ctx context.Context) error {
		_, err := barrier.NewCyclic(m.clients[0], "b", m.callers, m.options()...).Join(ctx)
		return err
	}) {
		return
	}
	m.each(m.callers, func(i int, c *client.Client, opts []barrier.Option) {
		b := barrier.NewCyclic(c, "b", m.callers, opts...)
		party, err := b.Join(m.ctx)
		if !m.expect(err, nil) {
			return
		}
		m.meetInRounds(i, policy, func() bool {
			if m.lose(party.Context(), party.Key()); policy != barrier.Wait {
				return false
			}
			party, err = b.Join(m.ctx)
			return m.expect(err, nil)
		}, func(round, members int) error {
			return m.patiently(i, func(ctx context.Context) error {
				a, err := party.Await(ctx)
				if err == nil && m.check(a.Generation == uint64(round), "generation %d in round %d", a.Generation, round) {
					m.report(a, members)
				}
				return err
			})
		})
	})
}

func (m *meeting) phaser() {
	policy := m.policy(barrier.Shrink)
	if m.refuses(m.action > 0, policy == barrier.Wait || policy > barrier.Shrink, func(ctx context.Context) error {
		_, err := barrier.NewPhaser(m.clients[0], "b", m.options()...).Register(ctx)
		return err
	}) {
		return
	}
	var registered sync.WaitGroup
	registered.Add(m.callers)
	m.each(m.callers, func(i int, c *client.Client, opts []barrier.Option) {
		p := barrier.NewPhaser(c, "b", opts...)
		member, err := p.Register(m.ctx)
		registered.Done()
		if registered.Wait(); !m.expect(err, nil) {
			return
		}
		m.meetInRounds(i, policy, func() bool {
			m.lose(member.Context(), member.Key())
			return false
		}, func(round, _ int) error {
			var phase uint64
			err := m.patiently(i, func(ctx context.Context) (err error) {
				phase, err = member.Arrive(ctx)
				return err
			})
			if round == 0 && m.loss && errors.Is(err, barrier.ErrBroken) { // a repeated call, which the next round has overtaken
				err = nil
			}
			if err == nil && m.check(phase == uint64(round), "arrived in phase %d in round %d", phase, round) {
				_, err = p.AwaitAdvance(m.ctx, phase)
			}
			return err
		})
	})
}

// gate has every caller try to close the gate, and wait at it until the last one opens it. One client's callers hold it.
func (m *meeting) gate() {
	if opts := m.options(); m.refuses(len(opts) > 0, false, barrier.NewGate(m.clients[0], "b", opts...).Hold) {
		return
	}
	var holder atomic.Pointer[client.Client]
	m.each(m.callers, func(_ int, c *client.Client, opts []barrier.Option) {
		g := barrier.NewGate(c, "b", opts...)
		if err := g.Hold(m.ctx); err != nil {
			m.expect(err, barrier.ErrHeld)
		} else {
			holder.CompareAndSwap(nil, c)
			m.check(holder.Load() == c, "two clients hold the gate")
		}
		if int(m.arrived[0].Add(1)) == m.callers {
			m.expect(g.Open(m.ctx), nil)
		}
		m.expect(g.Wait(m.ctx), nil)
		m.check(int(m.arrived[0].Load()) == m.callers, "a caller has passed a closed gate")
	})
}

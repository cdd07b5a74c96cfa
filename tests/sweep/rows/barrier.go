package rows

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// The keys of a barrier, as docs/internals/keys.md has them.
const (
	barrierRecordKey = sweep.Name + ".gen"
	barrierMembers   = sweep.Name + "/g/m/"
	barrierArrivals  = sweep.Name + "/g/a/"
)

// barrierCaller is the name of the member under test.
const barrierCaller = "caller"

// barrierPause is the time between two polls, and between two attempts of a peer.
const barrierPause = 50 * time.Millisecond

func barrierRows() []sweep.Row {
	return append(latchRows(),
		sweep.Row{Name: "barrier.Double.Enter", Setup: barrierEnter},
		sweep.Row{Name: "barrier.Inside.Leave", Setup: barrierLeaveInside},
		sweep.Row{Name: "barrier.Cyclic.Join", Setup: barrierJoin},
		sweep.Row{Name: "barrier.Party.Await", Setup: barrierAwait(false, 0)},
		sweep.Row{Name: "barrier.Party.Await/action", Setup: barrierAwait(true, 0)},
		sweep.Row{Name: "barrier.Party.Await/action outlasts the deadline", Setup: barrierAwait(true, 4*time.Second)},
		sweep.Row{Name: "barrier.Party.Leave", Setup: barrierLeaveParty},
		sweep.Row{Name: "barrier.Inside.Fail", Setup: barrierFailInside},
		sweep.Row{Name: "barrier.Party.Fail", Covers: []string{"barrier.Registered.Fail"}, Setup: barrierFailParty},
		sweep.Row{Name: "barrier.Phaser.Register", Setup: barrierRegister},
		sweep.Row{Name: "barrier.Registered.Arrive", Setup: barrierArrive},
		sweep.Row{Name: "barrier.Registered.ArriveAndDeregister", Setup: barrierDeregister},
		sweep.Row{Name: "barrier.Phaser.Reset", Covers: []string{"barrier.Double.Reset", "barrier.Cyclic.Reset"}, Setup: barrierReset},
	)
}

// barrierState is a barrier at one revision.
type barrierState struct {
	Phase     int
	Abandoned []int
	Broken    *struct{ Reason string }

	members, arrivals int // of the caller
}

func readBarrier(t *sweep.Trial) (s barrierState) {
	for _, kv := range t.Keys(sweep.Name) {
		switch callers := strings.Contains(string(kv.Value), barrierCaller); {
		case kv.Key == barrierRecordKey:
			require.NoError(t, json.Unmarshal(kv.Value, &s))
		case callers && strings.HasPrefix(kv.Key, barrierMembers):
			s.members++
		case callers && strings.HasPrefix(kv.Key, barrierArrivals):
			s.arrivals++
		}
	}
	return s
}

// countedArrivals is the number of phases that the caller has arrived in, if none was completed without it.
func (s barrierState) countedArrivals() int { return s.Phase - len(s.Abandoned) + s.arrivals }

// barrierOp fills in what the rows of barriers with members have in common.
func barrierOp(t *sweep.Trial, op sweep.Op) sweep.Op {
	op.Resolves, op.Keeps, op.Keys = true, []string{barrierRecordKey}, []string{barrierRecordKey}
	if op.Recreate == nil {
		op.Recreate = func() { recreateBarrier(t) }
	}
	return op
}

// recreateBarrier leaves an empty barrier with other settings.
func recreateBarrier(t *sweep.Trial) {
	t.DeleteAll()
	_, err := t.Other.Txn().If(client.Missing(barrierRecordKey)).
		Then(client.OpPut(barrierRecordKey, []byte(`{"recipe":"cyclic","parties":7,"on_loss":1,"phase":0}`))).Commit(t.Ctx)
	require.NoError(t, err)
}

// barrierPeer repeats round in the background until stop is called. It returns when a key with the prefix exists.
func barrierPeer(t *sweep.Trial, prefix string, round func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Ctx)
	done := make(chan struct{})
	t.Go(func() {
		defer close(done)
		for again := true; again; again = backoff.Sleep(ctx, barrierPause) {
			round(ctx)
		}
	})
	for len(t.Keys(prefix)) == 0 {
		require.True(t, backoff.Sleep(ctx, barrierPause), "the peer does not arrive")
	}
	return func() {
		cancel()
		<-done
	}
}

// barrierAgain does what the manual says after ErrBroken and ErrLost: it starts over.
func barrierAgain(ctx context.Context, round func() error) error {
	for {
		if err := round(); !errors.Is(err, barrier.ErrBroken) && !errors.Is(err, barrier.ErrLost) || !backoff.Sleep(ctx, barrierPause) {
			return err
		}
	}
}

// doubleRig is a double barrier for two, with a peer that is waiting.
type doubleRig struct {
	*barrier.Double
	in       *barrier.Inside
	stopPeer func()
}

func newDoubleRig(t *sweep.Trial) *doubleRig {
	peer := barrier.NewDouble(t.Other, sweep.Name, 2)
	return &doubleRig{
		Double:   barrier.NewDouble(t.Client, sweep.Name, 2, barrier.WithMember(barrierCaller)),
		stopPeer: barrierPeer(t, barrierMembers, func(ctx context.Context) { _ = passDouble(ctx, peer) }),
	}
}

func passDouble(ctx context.Context, d *barrier.Double) error {
	in, err := d.Enter(ctx)
	if err != nil {
		return err
	}
	return in.Leave(ctx)
}

func (d *doubleRig) enter(ctx context.Context) (err error) {
	d.in, err = d.Enter(ctx)
	return err
}

func (d *doubleRig) works(ctx context.Context) error {
	if d.in != nil {
		_ = d.in.Leave(ctx) // the fault may have broken it
	}
	err := barrierAgain(ctx, func() error { return passDouble(ctx, d.Double) })
	if err == nil {
		d.stopPeer()
	}
	return err
}

func barrierEnter(t *sweep.Trial) sweep.Op {
	d := newDoubleRig(t)
	return barrierOp(t, sweep.Op{
		Call: d.enter, Acquires: true, Works: d.works,
		Effects: func() int { return readBarrier(t).members }, Interfere: func() { visitBarrier(t, true) },
	})
}

// visitBarrier makes another process come upon the barrier for two, which takes any step that is due.
func visitBarrier(t *sweep.Trial, double bool, opts ...barrier.Option) {
	ctx, cancel := context.WithTimeout(t.Ctx, 4*barrierPause)
	defer cancel()
	c := t.NewClient()
	if double {
		_ = passDouble(ctx, barrier.NewDouble(c, sweep.Name, 2, opts...))
	} else if party, err := barrier.NewCyclic(c, sweep.Name, 2, opts...).Join(ctx); err == nil {
		_ = party.Leave(t.Ctx)
	}
}

func barrierLeaveInside(t *sweep.Trial) sweep.Op {
	d := newDoubleRig(t)
	require.NoError(t, d.enter(t.Ctx))
	for len(t.Keys(barrierArrivals)) == 0 { // the caller is the last to leave
		require.True(t, backoff.Sleep(t.Ctx, barrierPause))
	}
	const inside = 1 // the phase
	return barrierOp(t, sweep.Op{
		Call: d.in.Leave, Repeat: d.in.Leave, Works: d.works, Interfere: func() { visitBarrier(t, true) },
		Effects: func() int {
			s := readBarrier(t)
			return s.arrivals + sweep.Count(s.Phase > inside && !slices.Contains(s.Abandoned, inside) && !slices.Contains(s.Abandoned, 0))
		},
	})
}

// cyclicRig is a cyclic barrier for two, with a peer that has arrived.
type cyclicRig struct {
	*barrier.Cyclic
	party    *barrier.Party
	stopPeer func()
}

func newCyclicRig(t *sweep.Trial, opts ...barrier.Option) *cyclicRig {
	peer := barrier.NewCyclic(t.Other, sweep.Name, 2, opts...)
	return &cyclicRig{
		Cyclic: barrier.NewCyclic(t.Client, sweep.Name, 2, append(opts, barrier.WithMember(barrierCaller))...),
		stopPeer: barrierPeer(t, barrierArrivals, func(ctx context.Context) {
			party, err := peer.Join(ctx)
			if err != nil {
				return
			}
			for err == nil {
				_, err = party.Await(ctx)
			}
			_ = party.Leave(t.Ctx)
		}),
	}
}

func (c *cyclicRig) join(ctx context.Context) (err error) {
	c.party, err = c.Join(ctx)
	return err
}

func (c *cyclicRig) works(ctx context.Context) error {
	if c.party != nil {
		_ = c.party.Leave(ctx) // the fault may have broken it
	}
	err := barrierAgain(ctx, func() error {
		party, err := c.Join(ctx)
		if err != nil {
			return err
		}
		_, err = party.Await(ctx)
		return errors.Join(err, party.Leave(ctx))
	})
	if err == nil {
		c.stopPeer()
	}
	return err
}

func barrierJoin(t *sweep.Trial) sweep.Op {
	c := newCyclicRig(t)
	return barrierOp(t, sweep.Op{
		Call: c.join, Acquires: true, Works: c.works,
		Effects: func() int { return readBarrier(t).members }, Interfere: func() { visitBarrier(t, false) },
	})
}

func barrierAwait(withAction bool, takes time.Duration) func(*sweep.Trial) sweep.Op {
	return func(t *sweep.Trial) sweep.Op {
		var runs atomic.Int32
		var opts []barrier.Option
		if withAction {
			opts = append(opts, barrier.WithAction(func(ctx context.Context, trip *barrier.Trip) error {
				if runs.Add(1) == 1 && trip.Generation == 0 {
					backoff.Sleep(ctx, takes)
				}
				return nil
			}))
		}
		c := newCyclicRig(t, opts...)
		require.NoError(t, c.join(t.Ctx))
		await := func(ctx context.Context) error {
			a, err := c.party.Await(ctx)
			if err != nil { // Await documents that its arrival stands whatever ends the wait
				return fmt.Errorf("%w: %w", client.ErrUncertain, err)
			}
			assert.Zero(t, a.Generation)
			assert.True(t, !withAction || runs.Load() > 0, "Await has returned before the action ran")
			return nil
		}
		return barrierOp(t, sweep.Op{
			Call: await, Repeat: await, Works: c.works, Interfere: func() { visitBarrier(t, false, opts...) },
			Effects: func() int {
				if t.Destroyed() { // another member may run the action again
					return readBarrier(t).countedArrivals()
				}
				return max(readBarrier(t).countedArrivals(), int(runs.Load()))
			},
		})
	}
}

func barrierLeaveParty(t *sweep.Trial) sweep.Op {
	c := newCyclicRig(t)
	require.NoError(t, c.join(t.Ctx))
	return barrierOp(t, sweep.Op{
		Call: c.party.Leave, Repeat: c.party.Leave, Works: c.works, Interfere: func() { visitBarrier(t, false) },
		Effects: func() int { return 1 - readBarrier(t).members },
	})
}

// errWork is why the member under test fails.
var errWork = errors.New("the work has failed")

// barrierFail fails a member whose peer stays, so that the record stays broken until Works.
func barrierFail(t *sweep.Trial, fail func(context.Context, error) error, op sweep.Op) sweep.Op {
	op.Call = func(ctx context.Context) error { return fail(ctx, errWork) }
	op.Repeat = op.Call
	op.Effects = func() int {
		broken := readBarrier(t).Broken
		return sweep.Count(broken != nil && strings.Contains(broken.Reason, errWork.Error()))
	}
	return barrierOp(t, op)
}

func barrierFailInside(t *sweep.Trial) sweep.Op {
	entered := make(chan *barrier.Inside, 1)
	t.Go(func() {
		peer, err := barrier.NewDouble(t.Other, sweep.Name, 2).Enter(t.Ctx)
		assert.NoError(t, err)
		entered <- peer
	})
	in, err := barrier.NewDouble(t.Client, sweep.Name, 2, barrier.WithMember(barrierCaller)).Enter(t.Ctx)
	require.NoError(t, err)
	peer := <-entered
	return barrierFail(t, in.Fail, sweep.Op{
		Interfere: func() { visitBarrier(t, true) },
		Works: func(ctx context.Context) error {
			_, _ = in.Fail(ctx, errWork), peer.Leave(ctx) // they report the failure, or the fault
			return barrierAgain(ctx, func() error { return passAlone(ctx, t) })
		},
	})
}

func barrierFailParty(t *sweep.Trial) sweep.Op {
	peer, err := barrier.NewCyclic(t.Other, sweep.Name, 2).Join(t.Ctx)
	require.NoError(t, err)
	party, err := barrier.NewCyclic(t.Client, sweep.Name, 2, barrier.WithMember(barrierCaller)).Join(t.Ctx)
	require.NoError(t, err)
	return barrierFail(t, party.Fail, sweep.Op{
		Interfere: func() { visitBarrier(t, false) },
		Works: func(ctx context.Context) error {
			_, _ = party.Leave(ctx), peer.Leave(ctx) // they report the failure, or the fault
			return barrierAgain(ctx, func() error { return passAlone(ctx, t) })
		},
	})
}

// passAlone uses the name for a barrier for one, once the earlier members are gone.
func passAlone(ctx context.Context, t *sweep.Trial) error {
	for len(t.Keys(barrierMembers)) > 0 && backoff.Sleep(ctx, barrierPause) {
	}
	return passDouble(ctx, barrier.NewDouble(t.Client, sweep.Name, 1))
}

// phaserRig is a phaser that breaks on a loss, so that only arrivals complete a phase.
type phaserRig struct {
	*barrier.Phaser
	t      *sweep.Trial
	member *barrier.Registered
}

func newPhaserRig(t *sweep.Trial, c *client.Client, name string) *phaserRig {
	return &phaserRig{t: t, Phaser: barrier.NewPhaser(c, sweep.Name, barrier.WithOnLoss(barrier.Break), barrier.WithMember(name))}
}

func (p *phaserRig) register(ctx context.Context) (err error) {
	p.member, err = p.Register(ctx)
	return err
}

// visit makes another process come upon the phaser, which takes any step that is due.
func (p *phaserRig) visit() {
	ctx, cancel := context.WithTimeout(p.t.Ctx, barrierPause)
	defer cancel()
	_, _ = newPhaserRig(p.t, p.t.NewClient(), "visitor").AwaitAdvance(ctx, 0) // the phase need not end
}

func (p *phaserRig) works(ctx context.Context) error {
	if p.member != nil {
		_ = p.member.ArriveAndDeregister(ctx) // the fault may have broken it
	}
	return barrierAgain(ctx, func() error {
		member, err := p.Register(ctx)
		if err != nil {
			return err
		}
		phase, err := member.Arrive(ctx)
		if err == nil {
			_, err = p.AwaitAdvance(ctx, phase)
		}
		return errors.Join(err, member.ArriveAndDeregister(ctx))
	})
}

func barrierRegister(t *sweep.Trial) sweep.Op {
	p := newPhaserRig(t, t.Client, barrierCaller)
	return barrierOp(t, sweep.Op{
		Call: p.register, Acquires: true, Works: p.works, Interfere: p.visit, Effects: func() int { return readBarrier(t).members },
	})
}

func barrierArrive(t *sweep.Trial) sweep.Op {
	p := newPhaserRig(t, t.Client, barrierCaller)
	require.NoError(t, p.register(t.Ctx))
	arrive := func(ctx context.Context) error {
		phase, err := p.member.Arrive(ctx)
		assert.Zero(t, phase)
		return err
	}
	return barrierOp(t, sweep.Op{
		Call: arrive, Repeat: arrive, Works: p.works, Interfere: p.visit, Effects: func() int { return readBarrier(t).countedArrivals() },
	})
}

func barrierDeregister(t *sweep.Trial) sweep.Op {
	p := newPhaserRig(t, t.Client, barrierCaller)
	require.NoError(t, p.register(t.Ctx))
	return barrierOp(t, sweep.Op{
		Call: p.member.ArriveAndDeregister, Repeat: p.member.ArriveAndDeregister, Works: p.works, Interfere: p.visit,
		Effects: func() int { return 1 - readBarrier(t).members },
	})
}

// barrierReset resets a phaser whose member, in another process, can complete phases meanwhile.
func barrierReset(t *sweep.Trial) sweep.Op {
	p := &phaserRig{t: t, Phaser: barrier.NewPhaser(t.Client, sweep.Name)}
	member, err := barrier.NewPhaser(t.Other, sweep.Name).Register(t.Ctx)
	require.NoError(t, err)
	var deleted atomic.Bool // which ends the phase for its members as a reset does
	return barrierOp(t, sweep.Op{
		Call: p.Reset,
		Effects: func() int {
			s := readBarrier(t)
			return len(s.Abandoned) + sweep.Count(s.Broken != nil) + sweep.Count(deleted.Load() || len(t.Keys(barrierRecordKey)) == 0)
		},
		Interfere: func() { _, _ = member.Arrive(t.Ctx) }, // it fails once the phase is broken
		Recreate:  func() { deleted.Store(true); recreateBarrier(t) },
		Works: func(ctx context.Context) error {
			_ = member.ArriveAndDeregister(ctx) // it reports the reset
			return p.works(ctx)
		},
	})
}

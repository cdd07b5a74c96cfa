//go:build integration

package careless

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// handle is a bare handle: the program decides when to give it up.
type handle struct {
	ctx    context.Context
	giveUp func(context.Context) error
}

// handleWay is a way to get a handle that one process has at a time.
type handleWay struct {
	name   string
	covers []string // the exported functions that it stands for
	traits holdTrait
	take   func(context.Context, *party) (handle, error)
	rival  runner
	feed   func(*party)
	waits  bool // giving up also waits for other processes, so it takes effect but may return the error of an ended context
}

var handles = []handleWay{
	{name: "Lock.Acquire", covers: []string{"lock.Lock.Acquire", "lock.Lock.TryAcquire"}, take: acquire()},
	{name: "Acquire WithReentrant", take: acquire(lock.WithReentrant())},
	{name: "AcquireAll", covers: []string{"lock.AcquireAll", "lock.TryAcquireAll"}, traits: delays, take: acquireAll},
	{name: "RWLock.Lock", covers: []string{"lock.RWLock.Lock", "lock.RWLock.TryLock"}, take: writeLock},
	{name: "RWLock.RLock", covers: []string{"lock.RWLock.RLock", "lock.RWLock.TryRLock"}, take: readLock, rival: doWrite},
	{name: "Upgrade", covers: []string{"lock.RWLock.ULock", "lock.UpgradeableHeld.Upgrade"}, take: upgrade},
	{name: "Downgrade", covers: []string{"lock.WriteHeld.Downgrade"}, take: downgrade},
	{name: "Semaphore.Acquire", covers: []string{"lock.Semaphore.Acquire", "lock.Semaphore.TryAcquire"}, take: permit},
	{name: "Campaign", covers: []string{"election.Election.Campaign"}, traits: rejoins, take: campaign},
	{name: "Double.Enter", covers: []string{"barrier.Double.Enter"}, take: enter, waits: true},
	{name: "Cyclic.Join", covers: []string{"barrier.Cyclic.Join"}, take: join},
	{name: "Gate.Hold", take: holdGate},
	{name: "Queue.Receive", covers: []string{"queue.Queue.Receive", "queue.Queue.Jobs"}, take: receiveOne, rival: handleJobs, feed: feedQueue},
}

// hold returns the hold of a program that works until the handle's context or its own ends, and then gives the handle up.
func (w handleWay) hold() hold {
	run := func(ctx context.Context, p *party, fn function) error {
		h, err := w.take(ctx, p)
		if err != nil {
			return err
		}
		work, cancel := context.WithCancel(h.ctx)
		defer cancel()
		defer context.AfterFunc(ctx, cancel)()
		err = fn(work, nil)
		return errors.Join(err, h.giveUp(work))
	}
	return hold{name: w.name, traits: w.traits, run: run, rival: w.rival, feed: w.feed}
}

type lockHandle interface {
	Context() context.Context
	Release(context.Context) error
}

func ofLock(h lockHandle, err error) (handle, error) {
	if err != nil {
		return handle{}, err
	}
	return handle{h.Context(), h.Release}, nil
}

func acquire(opts ...lock.Option) func(context.Context, *party) (handle, error) {
	return func(ctx context.Context, p *party) (handle, error) {
		return ofLock(lock.New(p.client, name, opts...).Acquire(ctx))
	}
}

func acquireAll(ctx context.Context, p *party) (handle, error) {
	return ofLock(lock.AcquireAll(ctx, p.client, []string{name, "zone"}, lock.WithDelay(2*time.Minute)))
}

func writeLock(ctx context.Context, p *party) (handle, error) {
	return ofLock(lock.NewRW(p.client, name).Lock(ctx))
}

func readLock(ctx context.Context, p *party) (handle, error) {
	return ofLock(lock.NewRW(p.client, name).RLock(ctx))
}

func upgrade(ctx context.Context, p *party) (handle, error) {
	u, err := lock.NewRW(p.client, name).ULock(ctx)
	if err != nil {
		return handle{}, err
	}
	return ofLock(u.Upgrade(ctx))
}

func downgrade(ctx context.Context, p *party) (handle, error) {
	w, err := lock.NewRW(p.client, name).Lock(ctx)
	if err != nil {
		return handle{}, err
	}
	return ofLock(w.Downgrade(w.Context()))
}

func permit(ctx context.Context, p *party) (handle, error) {
	return ofLock(lock.NewSemaphore(p.client, name, 1).Acquire(ctx, 1))
}

func campaign(ctx context.Context, p *party) (handle, error) {
	l, err := p.election().Campaign(ctx, p.id)
	if err != nil {
		return handle{}, err
	}
	return handle{l.Context(), l.Resign}, nil
}

// enter and join use a barrier for one party, so that the second process waits.
func enter(ctx context.Context, p *party) (handle, error) {
	in, err := barrier.NewDouble(p.client, name, 1).Enter(ctx)
	if err != nil {
		return handle{}, err
	}
	return handle{in.Context(), in.Leave}, nil
}

func join(ctx context.Context, p *party) (handle, error) {
	member, err := barrier.NewCyclic(p.client, name, 1).Join(ctx)
	if err != nil {
		return handle{}, err
	}
	return handle{member.Context(), member.Leave}, nil
}

func holdGate(ctx context.Context, p *party) (handle, error) {
	session, err := p.client.Session(ctx)
	if err != nil {
		return handle{}, err
	}
	gate := barrier.NewGate(p.client, name, barrier.WithSession(session))
	if err := gate.Wait(ctx); err != nil {
		return handle{}, err
	}
	return handle{session.Context(), barrier.NewGate(p.client, name, barrier.WithSession(session)).Open}, gate.Hold(ctx)
}

func receiveOne(ctx context.Context, p *party) (handle, error) {
	got, done, err := p.queue().Receive(ctx, 1)
	if err != nil {
		return handle{}, err
	}
	p.Cleanup(done)
	return handle{got[0].Context(), got[0].Ack}, nil
}

// take returns the holder's handle.
func (s *stage) take(w handleWay) handle {
	s.feed(0)
	h, err := w.take(s.Context(), s.holder)
	require.NoError(s, err)
	return h
}

// Guarantee of client: Giving up a handle.
func TestGivingUpWorksWithAnyContext(t *testing.T) {
	contexts := map[string]func(own context.Context) (context.Context, context.CancelFunc){
		"own": func(own context.Context) (context.Context, context.CancelFunc) { return own, func() {} },
		"derived": func(own context.Context) (context.Context, context.CancelFunc) {
			return context.WithTimeout(own, time.Minute)
		},
		"expired": func(context.Context) (context.Context, context.CancelFunc) {
			return context.WithTimeout(context.Background(), 0)
		},
		"canceled": func(context.Context) (context.Context, context.CancelFunc) {
			ctx, cancel := context.WithCancel(context.Background())
			cancel()
			return ctx, cancel
		},
	}
	for _, w := range handles {
		t.Run(w.name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				s := newStage(t, w.hold(), false)
				for kind, derive := range contexts {
					h := s.take(w)
					ctx, cancel := derive(h.ctx)
					ended := ctx.Err()
					if err := h.giveUp(ctx); !w.waits || !errors.Is(err, ended) {
						require.NoError(t, err, kind)
					}
					cancel()
				}
				began := time.Now()
				require.NoError(t, s.holder.client.Close())
				require.Less(t, time.Since(began), time.Second, "nothing is held")
			})
		})
	}
}

// Guarantee of docs/guarantees.md: Stop time.
func TestCloseWaitsForAForgottenHandleOnlyForTheStopTime(t *testing.T) {
	for _, w := range handles {
		t.Run(w.name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				s := newStage(t, w.hold(), false)
				s.take(w)
				s.startRival()
				closed := s.async(s.holder.client.Close)
				s.member.Elapse(stopTime - time.Millisecond)
				require.Zero(t, s.rivalCalls.Load())
				s.member.Elapse(retryPause)
				require.True(t, closed())
				s.awaitRival()
			})
		})
	}
}

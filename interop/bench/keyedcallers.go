package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

const (
	keyedKeys          = 10_000
	keyedRate          = 1000 // calls a second
	keyedCallers       = 256
	keyedCallerClients = 32 // a client has at most eight writes with a unique key in flight
)

// errRefused is the result of a keyedCall that was refused as the scenario expects.
var errRefused = errors.New("call refused")

// keyedCall is one call for a key. No other call for that key is in flight.
type keyedCall func(ctx context.Context, q *keyedQueue, key int) error

// pacedCallers start calls for random keys by the clock.
type pacedCallers struct {
	queues []*keyedQueue
	keys   int
	call   keyedCall

	mu      sync.Mutex // protects what follows while run is active
	took    histogram  // of each call
	overdue histogram  // from when each call was due to its end
	refused int
	elapsed time.Duration
}

// numberOfKeys leaves each caller at least one key.
func (s *scaleRun) numberOfKeys() int { return max(keyedCallers, s.number(keyedKeys)) }

func (e *env) openPacedCallers(ctx context.Context, keys int, call keyedCall) (*pacedCallers, error) {
	queues, err := e.openKeyed(ctx, keyedCallerClients)
	if err != nil {
		return nil, err
	}
	return &pacedCallers{queues: queues, keys: keys, call: call}, nil
}

// run calls until ctx ends. Calls in flight then finish, so that each has a known outcome.
func (p *pacedCallers) run(ctx context.Context) error {
	var started atomic.Int64
	origin := time.Now()
	err := inParallel(context.WithoutCancel(ctx), keyedCallers, keyedCallers, func(callCtx context.Context, _, caller int) error {
		for ctx.Err() == nil && callCtx.Err() == nil {
			due := origin.Add(time.Duration(started.Add(1)) * time.Second / keyedRate)
			if wait(ctx, time.Until(due)) != nil {
				break
			}
			if err := p.callOnce(callCtx, caller, due); err != nil {
				return err
			}
		}
		return nil
	})
	p.elapsed = time.Since(origin)
	return err
}

// callOnce makes a call for one of the keys that only this caller uses.
func (p *pacedCallers) callOnce(ctx context.Context, caller int, due time.Time) error {
	owned := (p.keys - caller + keyedCallers - 1) / keyedCallers
	key := caller + keyedCallers*rand.IntN(owned)
	began := time.Now()
	err := p.call(ctx, p.queues[caller%len(p.queues)], key)
	ended := time.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.took.add(ended.Sub(began))
	p.overdue.add(ended.Sub(due))
	if errors.Is(err, errRefused) {
		p.refused++
		return nil
	}
	return err
}

// fresh returns callers that use the same clients and have no figures yet.
func (p *pacedCallers) fresh() *pacedCallers {
	return &pacedCallers{queues: p.queues, keys: p.keys, call: p.call}
}

// noteCalls notes the figures of callers that have ended.
func (s *scaleRun) noteCalls(name string, p *pacedCallers) {
	s.note(name, "/s", float64(p.took.count)/p.elapsed.Seconds())
	s.noteMilliseconds(name+", p50", p.took.quantile(0.5))
	s.noteMilliseconds(name+", p99", p.took.quantile(0.99))
	s.noteMilliseconds(name+", p99 from when due", p.overdue.quantile(0.99))
}

func (s *scaleRun) noteMilliseconds(name string, d time.Duration) {
	s.note(name, "ms", d.Seconds()*1e3)
}

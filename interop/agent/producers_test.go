package agent

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// breakage is what happens to the requests that are in flight when a connection breaks.
type breakage int

const (
	responseLost  breakage = iota // the agent has applied them
	requestLost                   // they never reach the agent
	requestRacing                 // they reach the agent at about the time of their repetitions
	requestLate                   // they reach the agent after their repetitions have succeeded
	breakages
)

// breakingRelay breaks the streams of one producer, each after a few requests, and with each breakage in turn. So it also
// breaks streams that are still repeating the requests of the one before.
type breakingRelay struct {
	streams  atomic.Int64
	relaying atomic.Int64 // streams that have not ended
	broken   atomic.Int64 // streams whose breakage is over
	added    atomic.Int64 // responses that have reached the producer
	healed   atomic.Bool
}

func (b *breakingRelay) relay(caller, agent *peer) {
	b.relaying.Add(1)
	defer b.relaying.Add(-1)
	number := b.streams.Add(1)
	kind := breakage(number) % breakages
	passes := number * 7 % 23 // messages with requests before the break
	for {
		select {
		case m, ok := <-agent.messages:
			if !ok {
				return
			}
			if m.has(isDone) {
				b.added.Add(1)
			}
			caller.forward(m)
		case m, ok := <-caller.messages:
			if !ok {
				return
			}
			if m.has(frame.isCall) {
				passes--
			}
			if passes < 0 && !b.healed.Load() {
				b.breakAt(m, kind, caller, agent)
				return
			}
			agent.forward(m)
		}
	}
}

func isDone(notice frame) bool { return notice.Event == "done" }

func (b *breakingRelay) breakAt(requests message, kind breakage, caller, agent *peer) {
	defer b.broken.Add(1)
	if kind != responseLost {
		caller.cut()
	}
	switch kind {
	case requestLost:
		return
	case requestRacing:
		awaitMore(agent.ctx, &b.streams, 1)
	case requestLate:
		awaitMore(agent.ctx, &b.added, callers)
	}
	agent.forward(requests)
	awaitResponses(requests, agent)
}

// awaitMore returns when a count has grown by n, or after a few seconds.
func awaitMore(ctx context.Context, count *atomic.Int64, n int64) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	goal := count.Load() + n
	for count.Load() < goal && pause(ctx, time.Millisecond) {
	}
}

// awaitResponses drops the agent's notices until each of the requests is done.
func awaitResponses(requests message, agent *peer) {
	open := make(map[int64]bool)
	for _, order := range requests.frames {
		if order.isCall() {
			open[order.N] = true
		}
	}
	for m := range agent.messages {
		for _, notice := range m.frames {
			if isDone(notice) {
				delete(open, notice.N)
			}
		}
		if len(open) == 0 {
			return
		}
	}
}

// Guarantee of agent: Combined enqueues.
func TestBrokenConnectionsLoseAndRepeatNoEnqueue(t *testing.T) {
	t.Parallel()
	onBothServers(t, 1, func(_ *testing.T, s *site) {
		c := s.lastingClient()
		a := s.agent(longTTL)
		eachLanguage(s, func(p *programs) {
			b := &breakingRelay{}
			producer := p.startStreams(relayStreams(p.t, a.URL, b.relay), "producing")
			breaks := int64(testrun.Size(24, 24, 120))
			p.await("too few streams break", func() bool { return b.broken.Load() >= breaks })
			b.healed.Store(true)
			p.awaitMoreJobs()
			producer.terminate()
			p.await("a request is still on its way", func() bool { return b.relaying.Load() == 0 })
			p.expectEachJobOnce(c)
		})
	})
}

// Guarantee of agent: Combined enqueues.
// Guarantee of agent: Killed processes.
func TestKilledAgentLosesAndRepeatsNoEnqueue(t *testing.T) {
	s := newParallelSite(t, 3)
	c := s.lastingClient()
	eachLanguage(s, func(p *programs) {
		a := s.agent(longTTL)
		var doomed atomic.Bool
		requested := make(chan struct{}, 1)
		url := relayStreams(p.t, a.URL, func(caller, agent *peer) {
			onOrders := func(m message) {
				agent.forward(m)
				if m.has(frame.isCall) && doomed.CompareAndSwap(true, false) {
					requested <- struct{}{}
				}
			}
			pump(caller, agent, onOrders, func(m message) { caller.forward(m) })
		})
		producer := p.startStreams(url, "producing")
		for kill := range testrun.Size(6, 6, 24) {
			p.awaitMoreJobs()
			doomed.Store(true)
			select {
			case <-requested:
			case <-s.ctx.Done():
			}
			pause(s.ctx, time.Duration(kill%6)*time.Millisecond) // before, during and after the request's commit
			a.Kill()
			require.NoError(p.t, a.Start(s.ctx))
		}
		p.awaitMoreJobs()
		producer.terminate()
		p.expectEachJobOnce(c)
	})
}

func (p *programs) awaitMoreJobs() {
	p.t.Helper()
	before := len(p.read("added"))
	p.await("nothing is added", func() bool { return len(p.read("added")) >= before+2*callers })
}

// expectEachJobOnce checks that the queue has exactly the jobs of the file "added", under the ids that their producer got.
func (p *programs) expectEachJobOnce(c *client.Client) {
	acknowledged := make(map[string][]string)
	for _, line := range p.read("added") {
		acknowledged[line[0]] = line[1:]
	}

	q := p.openQueue(c)
	var mu sync.Mutex
	stored := make(map[string][]string)
	ctx, stop := context.WithCancel(p.ctx)
	defer stop()
	var working sync.WaitGroup
	working.Go(func() {
		_ = q.Run(ctx, func(_ context.Context, j *queue.Job[[]byte]) error {
			mu.Lock()
			defer mu.Unlock()
			stored[string(j.Value)] = append(stored[string(j.Value)], string(j.ID))
			return nil
		}, queue.WithConcurrency(callers))
	})
	p.awaitEmpty(q)
	stop()
	working.Wait()
	require.Equal(p.t, acknowledged, stored)
	p.t.Logf("%d jobs", len(stored))
}

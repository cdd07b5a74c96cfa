package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	scriptedReceipt = "receipt"
	scriptedItem    = `{"id":"1","uid":"1","time":"2026-01-01T00:00:00Z","attempt":1,"data":"1"}`
	shuttingDown    = "the agent is shutting down"
)

// script sees each order first, and reports whether it has handled it.
type script func(s *scriptedStream, order frame) (handled bool)

// scriptedAgent speaks the stream without a cluster. Unless its script intervenes, it responds to each ping, grants each lock,
// delivers one job to each work order, and accepts each verdict.
type scriptedAgent struct {
	url    string
	valid  time.Duration // of each pong
	script script

	mu     sync.Mutex // protects the fields below, and those of the streams
	orders map[string]int
	latest *scriptedStream
}

// scriptedStream is one stream of a scriptedAgent.
type scriptedStream struct {
	*peer
	agent *scriptedAgent

	received   int     // bytes
	deliveries int64   // the n of the last one
	verdicts   int64   // on deliveries
	ending     []int64 // the calls whose done is due
	isSilent   bool    // pings get no pong
	hasPing    bool    // one waits for its pong
}

// scriptedAgent starts an agent whose pongs promise valid. The script may be nil.
func (p *programs) scriptedAgent(valid time.Duration, script script) *scriptedAgent {
	a := &scriptedAgent{valid: valid, script: script, orders: make(map[string]int)}
	a.url = acceptStreams(p.t, a.serve)
	return a
}

// count returns how many orders of a kind have arrived.
func (a *scriptedAgent) count(do string) int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.orders[do]
}

// onStream calls f with the latest stream, between two of its messages.
func (a *scriptedAgent) onStream(f func(*scriptedStream)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f(a.latest)
}

// serve also sends alive, so that a client never takes missing pongs for a broken connection.
func (a *scriptedAgent) serve(caller *peer) {
	s := &scriptedStream{peer: caller, agent: a}
	alive := time.NewTicker(time.Second)
	defer alive.Stop()
	for {
		select {
		case <-alive.C:
			s.send(frame{Event: "alive"})
		case m, ok := <-caller.messages:
			if !ok {
				return
			}
			s.receive(m)
		}
	}
}

func (s *scriptedStream) receive(m message) {
	a := s.agent
	a.mu.Lock()
	defer a.mu.Unlock()
	a.latest = s
	s.received += len(m.data)
	for _, order := range m.frames {
		a.orders[order.Do]++
		if a.script == nil || !a.script(s, order) {
			s.execute(order)
		}
	}
	if s.hasPing && !s.isSilent {
		s.pong()
	}
}

func (s *scriptedStream) execute(order frame) {
	switch {
	case order.Do == "ping":
		s.hasPing = true
	case order.Do == "lock", order.Do == "work":
		s.sendAfterPong(s.grant(order))
	case order.isVerdict() && order.N > 0:
		s.ending = append(s.ending, order.N)
	case order.isVerdict():
		s.verdicts++
	}
	if s.verdicts == -s.deliveries { // a work order is done only after its deliveries
		for _, n := range s.ending {
			s.send(frame{Event: "done", N: n, Status: http.StatusNoContent})
		}
		s.ending = nil
	}
}

func (s *scriptedStream) pong() {
	s.hasPing = false
	s.send(frame{Event: "ack", Bytes: s.received}, frame{Event: "pong", Valid: s.agent.valid.Milliseconds()})
}

// sendAfterPong is for grants, which need a promise.
func (s *scriptedStream) sendAfterPong(notices ...frame) {
	if s.hasPing && !s.isSilent {
		s.pong()
	}
	s.send(notices...)
}

// grant returns the notice held for an order.
func (s *scriptedStream) grant(order frame) frame {
	if order.Do != "work" {
		return frame{Event: "held", N: order.N, Receipt: scriptedReceipt, Token: 1}
	}
	s.deliveries--
	return frame{Event: "held", N: s.deliveries, Receipt: scriptedReceipt, Work: order.N, Item: json.RawMessage(scriptedItem)}
}

func problem(n int64, status int, kind, detail string) frame {
	body := fmt.Appendf(nil, `{"type":"urn:latchkey:%s","status":%d,"detail":%q}`, kind, status, detail)
	return frame{Event: "done", N: n, Status: status, Body: body}
}

// silentAfterGrant is a script that responds to no ping once it has granted a lock.
func silentAfterGrant(s *scriptedStream, order frame) bool {
	if order.Do != "lock" {
		return false
	}
	s.execute(order)
	s.isSilent = true
	return true
}

// eachScripted is eachLanguage for a test without a cluster.
func eachScripted(t *testing.T, f func(p *programs)) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	eachLanguage(&site{t: t, ctx: ctx}, f)
}

func TestClientsRepeatAVerdictOnNewStreams(t *testing.T) {
	t.Parallel()
	eachScripted(t, func(p *programs) {
		const failures = 3
		var byReceipt atomic.Int64
		a := p.scriptedAgent(promise, func(s *scriptedStream, order frame) bool {
			switch {
			case order.Do != "complete":
				return false
			case order.Name == scriptedReceipt && byReceipt.Add(1) == failures:
				return false
			}
			s.cut()
			return true
		})
		p.start(a.url, "completing").succeed()
		require.EqualValues(p.t, failures, byReceipt.Load())
		require.Equal(p.t, failures+1, a.count("complete"))
	})
}

// The pongs promise more than the hold's own end.
//
// Guarantee of agent: Streams' promises.
func TestClientsNameTheDrainThatEndsAHold(t *testing.T) {
	t.Parallel()
	eachScripted(t, func(p *programs) {
		a := p.scriptedAgent(promise, func(s *scriptedStream, order frame) bool {
			if order.Do != "lock" {
				return false
			}
			s.sendAfterPong(s.grant(order), frame{Event: "stopping", N: order.N, Cause: shuttingDown, Ends: 3000})
			return true
		})
		p.start(a.url, "drained").succeed()
	})
}

// Guarantee of agent: Streams' promises.
func TestNodeConfirmsNothingWhileTheAgentIsSilent(t *testing.T) {
	t.Parallel()
	p := newPrograms(t.Context(), t, "node")
	p.start(p.scriptedAgent(3*time.Second, silentAfterGrant).url, "unconfirmed").succeed()
}

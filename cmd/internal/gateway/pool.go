package gateway

import (
	"context"
	"slices"
	"sync"
)

// evictAfter is how many rounds in a row a member must fail, while another passes, before its connections are closed. One
// round is not enough: the members come out of an election at slightly different times.
const evictAfter = 2

// health is the result of a probe. Better results are higher.
type health int

const (
	untrusted health = iota // not probed yet, or its certificate has not passed: it gets no connections
	unready
	full // at a connection limit: it keeps its connections, and new ones try it last
	ready
)

// verdict is what a probe has shown.
type verdict struct {
	health    health
	speaksTLS bool // the next probe need not try plain HTTP first, which the member would log
	err       error
}

// member is an endpoint with its last verdict.
type member struct {
	endpoint
	verdict
	probed   bool
	failures int // rounds in a row that it failed and another member passed
	// lifetime ends the connections to the member. evict cancels it and starts the next one.
	lifetime context.Context
	cancel   context.CancelFunc
}

func (m *member) evict() {
	if m.cancel != nil {
		m.cancel()
	}
	m.lifetime, m.cancel = context.WithCancel(context.Background())
}

// pool holds the members. It is safe for concurrent use; only one goroutine calls set and record.
type pool struct {
	mu      sync.Mutex
	members []member
	turn    int
}

// set replaces the endpoints, and closes the connections to those that are gone.
func (p *pool) set(endpoints []endpoint) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.members = slices.DeleteFunc(p.members, func(m member) bool {
		gone := !slices.Contains(endpoints, m.endpoint)
		if gone {
			m.cancel()
		}
		return gone
	})
	for _, e := range endpoints {
		if !slices.ContainsFunc(p.members, func(m member) bool { return m.endpoint == e }) {
			m := member{endpoint: e}
			m.evict()
			p.members = append(p.members, m)
		}
	}
}

func (p *pool) all() []member {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.members)
}

// record takes the verdicts of one round, in the order of all, and reports whether a member is ready.
func (p *pool) record(verdicts []verdict) (anyReady bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	anyReady = slices.ContainsFunc(verdicts, func(v verdict) bool { return v.health == ready })
	for i, v := range verdicts {
		m := &p.members[i]
		m.verdict, m.probed = v, true
		if v.health >= full || !anyReady {
			m.failures = 0
		} else if m.failures++; m.failures >= evictAfter {
			m.evict()
		}
	}
	return anyReady
}

// candidates returns the members in the order in which a new connection tries them: the ready ones, starting with the
// next in turn, then the others.
func (p *pool) candidates() []member {
	p.mu.Lock()
	defer p.mu.Unlock()
	var first, rest []member
	for _, m := range p.members {
		switch m.health {
		case ready:
			first = append(first, m)
		case unready, full:
			rest = append(rest, m)
		case untrusted:
		}
	}
	p.turn++
	rotate := func(ms []member) []member {
		at := p.turn % max(len(ms), 1)
		return slices.Concat(ms[at:], ms[:at])
	}
	return append(rotate(first), rotate(rest)...)
}

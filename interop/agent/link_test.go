package agent

import (
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// slowLinkRate is 10 Mbit/s, in bytes a second.
const slowLinkRate = 10_000_000 / 8

// slowLink relays each direction at slowLinkRate. Its buffer takes all that a sender writes, as an overlarge one in a router does.
func slowLink(caller, agent *peer) {
	pump(caller, agent, throttled(agent), throttled(caller))
}

func throttled(to *peer) func(message) {
	var free time.Time // when the link has carried the earlier messages
	return func(m message) {
		const catchUp = 20 * time.Millisecond // makes up for timers that fire late
		if earliest := time.Now().Add(-catchUp); free.Before(earliest) {
			free = earliest
		}
		free = free.Add(time.Duration(len(m.data)) * time.Second / slowLinkRate)
		pause(to.ctx, time.Until(free))
		to.forward(m)
	}
}

// The transfer takes longer than a promise lasts.
//
// Guarantee of agent: Slow links.
func TestHoldsOutlastLargeDeliveriesOnASlowLink(t *testing.T) {
	s := newParallelSite(t, 1)
	c := s.lastingClient()
	a := s.agent(longTTL)
	eachLanguage(s, func(p *programs) {
		q := p.openQueue(c)
		var want [][]string
		for _, id := range p.addJobs(q, callers, largeJob) {
			want = append(want, []string{id, "1", strconv.Itoa(largeJob)})
		}
		var grants atomic.Int64
		url := relayStreams(p.t, a.URL, func(caller, agent *peer) {
			toCaller := throttled(caller)
			pump(caller, agent, throttled(agent), func(m message) {
				for _, notice := range m.frames {
					assert.NotEqual(p.t, "lost", notice.Event, notice.Cause)
					if notice.Event == "held" {
						grants.Add(1)
					}
				}
				toCaller(m)
			})
		})
		began := time.Now()
		worker := p.startStreams(url, "receiving").expect("held")
		p.awaitStarts(callers)
		require.Greater(p.t, time.Since(began), promise)
		worker.terminate()
		require.ElementsMatch(p.t, want, p.read("started"))
		require.EqualValues(p.t, callers+1, grants.Load(), "each job and the lock are granted once")
		require.Zero(p.t, s.countJobs(c, p.name))
	})
}

// The uploader holds a lock and a job.
//
// Guarantee of agent: Slow links.
func TestHoldsOutlastLargeUploadsOnASlowLink(t *testing.T) {
	s := newParallelSite(t, 1)
	c := s.lastingClient()
	a := s.agent(longTTL)
	eachLanguage(s, func(p *programs) {
		p.addJobs(p.openQueue(c), 1, 1)
		began := time.Now()
		p.startStreams(relayStreams(p.t, a.URL, slowLink), "uploading").succeed()
		require.Greater(p.t, time.Since(began), promise)
		require.Zero(p.t, s.countJobs(c, p.name))
		require.Equal(p.t, callers, s.countJobs(c, p.name+"-uploads"), "a second attempt would add more")
	})
}

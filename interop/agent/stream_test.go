package agent

import (
	"bufio"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// These are CALLERS and LARGE_JOB in the scripts.
const (
	callers  = 16
	largeJob = 1023 << 10 // bytes, which is about the limit
)

var streamScripts = map[string]string{
	"python":  "python/tests/streams.py",
	"asyncio": "python/tests/async_streams.py",
	"node":    "node/tests/streams.mjs",
}

// startStreams starts a scenario of streamScripts.
func (p *programs) startStreams(url, scenario string) *caller {
	return p.startScript(url, p.inClients(streamScripts[p.language]), scenario)
}

// expectRefusals checks that each kind of call is refused, with a message that has all the phrases.
func (p *programs) expectRefusals(url string, phrases ...string) {
	const calls = 4
	c := p.startStreams(url, "refused")
	for range calls {
		require.True(p.t, c.lines.Scan(), "a call was not refused")
		for _, phrase := range phrases {
			require.Contains(p.t, c.lines.Text(), phrase)
		}
	}
	c.succeed()
}

// awaitStarts returns when handlers have begun that often.
func (p *programs) awaitStarts(count int) {
	p.t.Helper()
	p.await("too few handlers have begun", func() bool { return len(p.read("started")) >= count })
}

// The languages take turns, because each needs much CPU time.
//
// Guarantee of agent: Nested locks.
func TestManyTasksHoldNestedLocks(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	for language := range languages {
		t.Run(language, func(t *testing.T) { newPrograms(s.ctx, t, language).startStreams(a.URL, "nesting").succeed() })
	}
}

// Guarantee of agent: Python processes.
func TestChildKeepsNoStreamOfItsDeadParentOpen(t *testing.T) {
	t.Parallel()
	eachScripted(t, func(p *programs) {
		var hasEnded atomic.Bool
		a := &scriptedAgent{valid: promise, orders: make(map[string]int)}
		url := acceptStreams(p.t, func(caller *peer) {
			a.serve(caller)
			hasEnded.Store(true)
		})
		parent := p.startStreams(url, "orphaning").expect("forked")
		require.False(p.t, hasEnded.Load(), "the child has ended its parent's stream")
		require.NoError(p.t, parent.cmd.Process.Kill())
		p.await("the stream stays open", hasEnded.Load)
		require.NoError(p.t, parent.in.Close())
		parent.expect("alive")
	})
}

// otherKeys is so many that some share a partition with the key "bad".
const otherKeys = 100

// publishBehindABadKey publishes two messages with the key "bad", and then one with each other key. It returns the key and
// the value of those that a group must deliver while the first one waits for its retry.
func (s *site) publishBehindABadKey(t testing.TB, a *harness.Agent, topic string) (deliverable [][]string) {
	messages := [][]string{{"bad", "1"}, {"bad", "2"}}
	for i := range otherKeys {
		messages = append(messages, []string{"key" + strconv.Itoa(i), "1"})
	}
	for _, m := range messages {
		require.Equal(t, http.StatusCreated, post(s.ctx, a, fmt.Sprintf("publish/%s?max-age=1h&key=%s", topic, m[0]), m[1], ""))
	}
	return slices.Delete(messages, 1, 2)
}

func TestFailedMessageBlocksOnlyItsKey(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	eachLanguage(s, func(p *programs) {
		deliverable := s.publishBehindABadKey(p.t, a, p.name)
		consumer := p.startStreams(a.URL, "consuming")
		p.awaitStarts(len(deliverable))
		consumer.terminate()
		require.ElementsMatch(p.t, deliverable, p.read("started"))
	})

	t.Run("curl", func(t *testing.T) {
		deliverable := s.publishBehindABadKey(t, a, "curl")
		var delivered [][]string
		for range deliverable {
			res, err := open(s.ctx, a, "consume/curl?group=g&wait=1m", "", "")
			require.NoError(t, err)
			m := readLine(bufio.NewReader(res.Body))
			require.Equal(t, "held", m.Event, "after %d messages", len(delivered))
			verdict := "complete/" + m.Receipt
			if m.Key == "bad" {
				verdict = "fail/" + m.Receipt + "?delay=1h"
			}
			require.Equal(t, http.StatusNoContent, post(s.ctx, a, verdict, "", ""))
			require.NoError(t, res.Body.Close())
			delivered = append(delivered, []string{m.Key, m.Data})
		}
		require.ElementsMatch(t, deliverable, delivered)
	})
}

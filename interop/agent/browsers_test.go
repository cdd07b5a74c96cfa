package agent

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// startBrowsers runs a scenario of a server that forwards topics to browsers.
func (p *programs) startBrowsers(url, scenario string) *caller {
	script := map[string]string{
		"python": "python/tests/browsers.py", "asyncio": "python/tests/async_browsers.py", "node": "node/tests/browsers.mjs",
	}
	return p.startScript(url, p.inClients(script[p.language]), scenario)
}

func TestClientsSubscribeToPatternsAndResumeBeforeAMessage(t *testing.T) {
	t.Parallel()
	onBothServers(t, 1, func(_ *testing.T, s *site) {
		a := s.agent(longTTL)
		eachLanguage(s, func(p *programs) {
			for _, scenario := range []string{"pattern", "dropped"} {
				p.startBrowsers(a.URL, scenario).succeed()
			}
		})
	})
}

// Guarantee of agent: Subscriptions.
func TestTrimmedPositionIsAGapWithoutANewMessage(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	g, _ := threeLanguages(s)
	eachLanguage(s, func(p *programs) {
		topic, err := pubsub.Open[int](s.ctx, g.client, p.name, pubsub.Unlimited())
		require.NoError(p.t, err)
		server := p.startBrowsers(a.URL, "trimmed").expect("published")
		require.NoError(p.t, topic.SetRetention(s.ctx, pubsub.Retention{Messages: 1}))
		_, err = topic.Trim(s.ctx)
		require.NoError(p.t, err)
		require.NoError(p.t, server.in.Close())
		server.succeed()
	})
}

// The agent is killed while the process has 10,000 subscriptions at different positions. The test is not parallel, because it
// takes the CPU from tests that watch the time.
func TestOneProcessServesTenThousandBrowsers(t *testing.T) {
	for language, kind := range map[string]harness.Kind{"node": harness.Latchkey, "asyncio": harness.Etcd} {
		t.Run(language, func(t *testing.T) {
			s := newSite(t, harness.Config{Kind: kind, Members: 1})
			a := s.agent(longTTL)
			server := newPrograms(s.ctx, t, language).startBrowsers(a.URL, "crowd").expect("serving")
			a.Kill()
			require.NoError(t, a.Start(s.ctx))
			require.NoError(t, server.in.Close())
			server.succeed()
		})
	}
}

func TestBurstOfMessagesLeavesTheLoopToOtherTasks(t *testing.T) {
	s := newParallelSite(t, 1)
	newPrograms(s.ctx, t, "asyncio").startBrowsers(s.agent(longTTL).URL, "burst").succeed()
}

func TestNodeEndsSubscriptionsThatAreClosedOrDropped(t *testing.T) {
	s := newParallelSite(t, 1)
	newPrograms(s.ctx, t, "node").startBrowsers(s.agent(longTTL).URL, "ending").succeed()
}

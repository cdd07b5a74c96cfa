package agent

import (
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// readmes describes each client's README. Only the client's scheduler contains the text campaign. The source in tick
// defines that function: it appends to the file "ticks", and throws the error that the scenario names, if any.
var readmes = map[string]struct{ path, fence, extension, campaign, tick string }{
	"python": {"python/README.md", "python", "example.py", `  with agent.lead("scheduler"`, `
import sys, latchkey
agent = latchkey.Agent()
def tick():
    with open(sys.argv[2] + ".ticks", "a") as f:
        print("tick", file=f)
    if sys.argv[1]:
        raise getattr(latchkey, sys.argv[1])("from tick")
`},
	"asyncio": {"python/README.md", "python", "example.py", `async with agent.lead("scheduler"`, `
import sys, latchkey
agent = latchkey.AsyncAgent()
async def tick():
    with open(sys.argv[2] + ".ticks", "a") as f:
        print("tick", file=f)
    if sys.argv[1]:
        raise getattr(latchkey, sys.argv[1])("from tick")
`},
	"node": {"node/README.md", "js", "example.mjs", `"scheduler"`, `
import { appendFileSync } from "node:fs";
import * as latchkey from "latchkey";
function tick() {
  appendFileSync(process.argv[3] + ".ticks", "tick\n");
  if (process.argv[2]) throw new latchkey[process.argv[2]]("from tick");
}
`},
}

// readmeExamples returns the examples of the client's README, in their order. It leaves out those that are followed by
// their output, which tests/manual runs.
func (p *programs) readmeExamples() (examples []string) {
	readme := readmes[p.language]
	text, err := os.ReadFile(p.inClients(readme.path))
	require.NoError(p.t, err)
	for _, rest := range strings.Split(string(text), "```"+readme.fence+"\n")[1:] {
		example, after, _ := strings.Cut(rest, "```")
		if !strings.HasPrefix(strings.TrimSpace(after), "```text") {
			examples = append(examples, example)
		}
	}
	return examples
}

// eachReadme runs a subtest for each client's README.
func eachReadme(s *site, f func(p *programs)) { eachOf(s, []string{"python", "node"}, f) }

// readmeExample returns the one example of the client's README that contains the text.
func (p *programs) readmeExample(text string) string {
	examples := slices.DeleteFunc(p.readmeExamples(), func(s string) bool { return !strings.Contains(s, text) })
	require.Len(p.t, examples, 1, "the examples with %s", text)
	return examples[0]
}

// writeExample prepares a source to run with the client of this repository, and returns its file.
func (p *programs) writeExample(source string) string {
	source = strings.ReplaceAll(source, `from "latchkey"`, "from "+strconv.Quote(p.inClients("node/src/index.js")))
	file := p.path(readmes[p.language].extension)
	require.NoError(p.t, os.WriteFile(file, []byte(source), 0o600))
	p.env = append(p.env, "PYTHONUNBUFFERED=1")
	return file
}

// startScheduler runs the scheduler of the client's README.
func (p *programs) startScheduler(url, failure string) *caller {
	readme := readmes[p.language]
	source := strings.ReplaceAll(p.readmeExample(readme.campaign), `"scheduler"`, strconv.Quote(p.name))
	return p.startScript(url, p.writeExample(readme.tick+source), failure)
}

// awaitTicks waits for two more ticks, because one may be left from a term that has ended.
func (p *programs) awaitTicks() {
	before := len(p.read("ticks"))
	p.await("the scheduler does not tick", func() bool { return len(p.read("ticks")) >= before+2 })
}

func TestReadmeSchedulersCampaignAgainAfterARestart(t *testing.T) {
	s := newParallelSite(t, 1)
	eachLanguage(s, func(p *programs) {
		a := s.agent("--ttl=4s")
		scheduler := p.startScheduler(a.URL, "")
		p.awaitTicks()
		for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
			require.NoError(p.t, a.Signal(signal))
			_ = a.Wait()
			require.NoError(p.t, a.Start(s.ctx))
			p.awaitTicks()
		}
		a.Kill()
		scheduler.terminate()
	})
}

func TestReadmeSchedulersEndAtSIGTERM(t *testing.T) {
	s := newParallelSite(t, 1)
	g, _ := threeLanguages(s)
	first, second := s.agent(longTTL), s.agent(longTTL)
	eachLanguage(s, func(p *programs) {
		candidates := func() int {
			keys, err := g.client.Get(s.ctx, p.name+"/", client.Prefix())
			require.NoError(p.t, err)
			return len(keys.KVs)
		}
		leader := p.startScheduler(first.URL, "")
		p.awaitTicks()
		waiter := p.startScheduler(second.URL, "")
		p.await("the second does not wait", func() bool { return candidates() == 2 })
		waiter.terminate()
		p.await("the second still waits", func() bool { return candidates() == 1 })
		leader.terminate()
		require.Zero(p.t, candidates())
	})
}

func TestReadmeSchedulersEndAtSIGTERMInAnOutage(t *testing.T) {
	t.Parallel()
	eachLanguage(&site{t: t, ctx: t.Context()}, func(p *programs) {
		var requests atomic.Int64
		server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			requests.Add(1)
			panic(http.ErrAbortHandler)
		}))
		defer server.Close()
		scheduler := p.startScheduler(server.URL, "")
		p.await("the scheduler does not repeat its request", func() bool { return requests.Load() > 2 })
		scheduler.terminate()
	})
}

func TestReadmeSchedulersOutlastAnUncertainRelease(t *testing.T) {
	t.Parallel()
	eachScripted(t, func(p *programs) {
		a := p.scriptedAgent(promise, func(s *scriptedStream, order frame) bool {
			switch order.Do {
			case "campaign":
				s.sendAfterPong(s.grant(order), frame{Event: "stopping", N: order.N, Cause: shuttingDown})
			case "release":
				s.send(problem(order.N, http.StatusGatewayTimeout, "uncertain", "the release may have been applied"))
			default:
				return false
			}
			return true
		})
		scheduler := p.startScheduler(a.url, "")
		p.await("the scheduler does not campaign again", func() bool { return a.count("campaign") > 1 })
		scheduler.terminate()
	})
}

func TestReadmeSchedulersEndAtTheirOwnErrors(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	eachLanguage(s, func(p *programs) {
		for i, failure := range []string{"Discard", "Unavailable"} {
			require.EqualError(p.t, p.startScheduler(a.URL, failure).cmd.Wait(), "exit status 1", failure)
			require.Len(p.t, p.read("ticks"), i+1, failure)
		}
	})
}

package agent

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// TestPythonRecipes runs the files of clients/python/tests/recipes. The subtests run at the same time whatever -parallel is,
// because they mostly wait.
func TestPythonRecipes(t *testing.T) {
	t.Parallel()
	var running sync.WaitGroup
	defer running.Wait()
	for language, files := range map[string][]string{
		"python":  {"arguments", "batches", "handlers", "holds", "queues", "restarts", "threads"},
		"asyncio": {"arguments", "batches", "handlers", "holds", "queues", "restarts", "tasks"},
	} {
		for _, file := range files {
			running.Go(func() {
				t.Run(language+"/"+file, func(t *testing.T) { runPythonRecipes(t, language, file) })
			})
		}
	}
}

// pythonSite is the cluster and the agent of one file, which can change them by commands.
type pythonSite struct {
	*site
	agent  *harness.Agent
	caller goCaller
}

// runPythonRecipes runs one file, and responds to each line that it prints when that command is done.
func runPythonRecipes(t *testing.T, language, file string) {
	s := newSite(t, harness.Config{Kind: harness.Latchkey})
	g, _ := threeLanguages(s)
	p := pythonSite{s, s.agent(longTTL), g}
	cmd := s.pythonCommand(languages[language].program, "recipes/"+file+".py", p.agent.URL)
	if language == "asyncio" {
		cmd.Env = append(cmd.Env, "ASYNCIO=1")
	}
	responses, err := cmd.StdinPipe()
	require.NoError(t, err)
	commands := s.startPython(cmd)
	for commands.Scan() {
		command, argument, _ := strings.Cut(commands.Text(), " ")
		p.run(command, argument)
		fmt.Fprintln(responses)
	}
	require.NoError(t, cmd.Wait())
}

func (p pythonSite) run(command, argument string) {
	switch command {
	case "kill":
		p.agent.Kill()
	case "kill-after-first-job":
		p.awaitJob(argument)
		p.agent.Kill()
	case "terminate":
		require.NoError(p.t, p.agent.Signal(syscall.SIGTERM))
	case "await-exit":
		require.NoError(p.t, p.agent.Wait())
	case "start":
		require.NoError(p.t, p.agent.Start(p.ctx))
	case "close-gate":
		require.NoError(p.t, barrier.NewGate(p.caller.client, argument).Hold(p.ctx))
	case "open-gate":
		require.NoError(p.t, barrier.NewGate(p.caller.client, argument).Open(p.ctx))
	case "expect-ttl":
		require.Contains(p.t, p.leaseSeconds(), p.caller.number(argument))
	default:
		require.Failf(p.t, "unknown command", "%q", command)
	}
}

func (p pythonSite) awaitJob(queueName string) {
	q, err := queue.Open[int](p.ctx, p.caller.client, queueName)
	require.NoError(p.t, err)
	p.caller.await("the first job", func() bool {
		stats, err := q.Stats(p.ctx)
		require.NoError(p.t, err)
		return stats.Ready > 0
	})
}

// leaseSeconds returns the TTLs with which the cluster's leases were granted.
func (p pythonSite) leaseSeconds() (ttls []int) {
	ids, err := p.caller.client.Leases(p.ctx)
	require.NoError(p.t, err)
	for _, id := range ids {
		if info, err := p.caller.client.TimeToLive(p.ctx, id); err == nil { // a lease may have ended meanwhile
			ttls = append(ttls, int(info.Granted.Seconds()))
		}
	}
	return ttls
}

package agent

import (
	"bufio"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
)

var lastRelease = release.Earlier[len(release.Earlier)-1]

// buildRelease returns its program. Call it before t.Parallel, so that it takes no CPU time from tests that hold leases.
// Package upgrade shares the build.
func buildRelease(t *testing.T, r release.Release) string {
	program, err := harness.BuildRelease(t.Context(), r.Commit)
	if errors.Is(err, harness.ErrNoHistory) {
		testrun.Missing(t, err)
	}
	require.NoError(t, err)
	return program
}

// beforeStreams returns the last release that has neither streams nor tenants.
func beforeStreams() release.Release {
	return release.Earlier[slices.IndexFunc(release.Earlier, func(r release.Release) bool { return r.Version == "0.8.0" })]
}

func TestClientsRefuseAnAgentWithoutStreams(t *testing.T) {
	program := buildRelease(t, beforeStreams())
	s := newParallelSite(t, 1)
	url := s.releasedAgent(program)
	eachLanguage(s, func(p *programs) {
		p.env = []string{"LATCHKEY_AGENT_TOKEN=secret"}
		p.expectRefusals(url, "older", "upgrade")
	})
}

func TestTenantsAreRefusedBesideAnEarlierAgent(t *testing.T) {
	program := buildRelease(t, beforeStreams())
	c := newChecker(newParallelSite(t, 1))
	url := c.releasedAgent(program)
	c.do(201, "POST enqueue/q", "1")
	take, err := http.NewRequestWithContext(c.ctx, http.MethodPost, url+"/v1/take/q", nil)
	require.NoError(t, err)
	take.Header.Set("Authorization", "Bearer secret")
	held, err := http.DefaultClient.Do(take)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, held.StatusCode)
	defer held.Body.Close()
	c.readAhead(held.Body)

	for _, request := range []string{"POST enqueue/q?tenant=a", "POST limit/q?running=1&rate=0"} {
		require.Contains(t, string(c.do(409, request, "").body), "upgrade", request)
	}
}

func TestReleasedClientsWorkWithTheAgent(t *testing.T) {
	s := newParallelSite(t, 1)
	clients := s.releasedClients()
	a := s.agentWithToken("secret")
	eachLanguage(s, func(p *programs) {
		script := filepath.Join(clients, languages[p.language].script)
		p.env = []string{"PYTHONPATH=" + filepath.Join(clients, "python")}
		p.useEveryCall(a.URL, script)
	})
}

// useEveryCall runs short scenarios of a script, which together make each call of its client.
func (p *programs) useEveryCall(url, script string) {
	p.env = append(p.env, "LATCHKEY_AGENT_TOKEN=secret")
	start := func(scenario string) *caller { return p.startScript(url, script, scenario) }
	for _, scenario := range []string{"values", "failures", "raising"} {
		start(scenario).succeed()
	}

	p.name = p.language + "-leader"
	start("lead").expect("held").kill()

	p.name = p.language + "-work"
	worker := start("work")
	subscriber := start("subscribe")
	pause(p.ctx, time.Second) // after a wait, a worker of 0.8.0 requests the agent's time
	producer := start("produce")
	p.advance("jobs", "messages", "events")
	producer.terminate()
	worker.terminate()
	subscriber.terminate()
}

// releasedAgent starts the agent of a program, and returns its URL.
func (s *site) releasedAgent(program string) (url string) {
	cmd := exec.CommandContext(s.ctx, program, "agent", longTTL, "--listen=127.0.0.1:0", "--endpoints="+strings.Join(s.Endpoints(), ","))
	cmd.Env = append(os.Environ(), "LATCHKEY_AGENT_TOKEN=secret")
	cmd.Stderr = s.t.Output()
	out, err := cmd.StdoutPipe()
	require.NoError(s.t, err)
	require.NoError(s.t, cmd.Start())
	s.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	_, err = fmt.Fscanf(bufio.NewReader(out), "Agent: %s", &url)
	require.NoError(s.t, err)
	return url
}

// releasedClients returns a copy of the last release's directory clients.
func (s *site) releasedClients() string {
	dir := s.t.TempDir()
	archive := filepath.Join(dir, "clients.tar")
	out, err := exec.CommandContext(s.ctx, "git", "-C", "../..", "archive", "--output="+archive, lastRelease.Commit, "clients").CombinedOutput()
	if err != nil {
		testrun.Missing(s.t, fmt.Errorf("%w: %w: %s", harness.ErrNoHistory, err, out))
	}
	out, err = exec.CommandContext(s.ctx, "tar", "-C", dir, "-xf", archive).CombinedOutput()
	require.NoError(s.t, err, "%s", out)
	return filepath.Join(dir, "clients")
}

package agent

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/certtest"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
)

// These addresses exist only in the test's namespaces.
const (
	serverIP = "192.0.2.1"
	remoteIP = "192.0.2.2"
)

// machine is a network namespace.
type machine struct {
	t     *testing.T
	ctx   context.Context
	enter []string // the command that runs its arguments on the machine
	env   []string
	pid   string // of the process that keeps the namespace
}

// newMachines returns two machines that are connected only to each other. They share a user namespace, so they need no root.
func newMachines(ctx context.Context, t *testing.T) (server, remote *machine) {
	testrun.Program(t, "nsenter")
	out, err := exec.CommandContext(ctx, "unshare", "--map-root-user", "--net", "ip", "link", "add", "type", "veth").CombinedOutput()
	if err != nil {
		testrun.Missing(t, fmt.Errorf("create a network namespace with unshare and ip: %w: %s", err, out))
	}
	host := &machine{t: t, ctx: ctx}
	server = host.unshare("--map-root-user", "--net")
	remote = server.unshare("--net")
	server.run("ip", "link", "add", "name", "wire", "type", "veth", "peer", "name", "wire", "netns", remote.pid)
	for ip, m := range map[string]*machine{serverIP: server, remoteIP: remote} {
		m.run("ip", "address", "add", ip+"/24", "dev", "wire")
		m.run("ip", "link", "set", "wire", "up")
		m.run("ip", "link", "set", "lo", "up")
	}
	return server, remote
}

func (m *machine) unshare(flags ...string) *machine {
	keeper := m.start(slices.Concat([]string{"unshare"}, flags, []string{"sh", "-c", "echo ready; exec sleep infinity"})...)
	m.expect(keeper, "ready")
	pid := strconv.Itoa(keeper.Pid)
	return &machine{t: m.t, ctx: m.ctx, pid: pid, enter: []string{"nsenter", "--target", pid, "--user", "--net", "--preserve-credentials"}}
}

func (m *machine) command(args ...string) *exec.Cmd {
	args = slices.Concat(m.enter, args)
	cmd := exec.CommandContext(m.ctx, args[0], args[1:]...)
	cmd.Env = append(os.Environ(), m.env...)
	cmd.Dir = m.t.TempDir()
	cmd.Stderr = m.t.Output()
	return cmd
}

func (m *machine) run(args ...string) { require.NoError(m.t, m.command(args...).Run(), args) }

// machineProcess runs until the end of the test at most.
type machineProcess struct {
	*os.Process
	out *bufio.Reader
}

func (m *machine) start(args ...string) machineProcess {
	cmd := m.command(args...)
	out, err := cmd.StdoutPipe()
	require.NoError(m.t, err)
	require.NoError(m.t, harness.StartChild(cmd, syscall.SIGKILL))
	m.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	return machineProcess{cmd.Process, bufio.NewReader(out)}
}

func (m *machine) expect(p machineProcess, want string) {
	m.t.Helper()
	got, _ := p.out.ReadString('\n')
	require.Equal(m.t, want+"\n", got)
}

// startAgents starts a member, an agent without TLS and one with it.
func (m *machine) startAgents(pair certtest.Pair) {
	program, err := harness.Build(m.ctx, harness.ToolLatchkey)
	require.NoError(m.t, err)
	m.start(program, "server", "--log-level=error", "--data-dir=data")
	for url, flags := range map[string][]string{"http://" + serverIP + ":80": nil, "https://" + serverIP + ":443": tlsFlags(pair)} {
		_, address, _ := strings.Cut(url, "://")
		args := append([]string{program, "agent", longTTL, "--endpoints=127.0.0.1:2379", "--listen=" + address}, flags...)
		m.expect(m.start(args...), "Agent: "+url)
	}
}

// startHolders starts a holder of a lock and one of a job for each client and scheme. It returns them by the URL that waits
// for the same hold. The clients get no port, because the agents have the default ones.
func (m *machine) startHolders() map[string]machineProcess {
	holders := make(map[string]machineProcess)
	for name, language := range languages {
		p := newPrograms(m.ctx, m.t, name)
		for _, scheme := range []string{"http", "https"} {
			url := scheme + "://" + serverIP
			for route, scenario := range map[string]string{"lock": "lock", "take": "hanging"} {
				hold := name + "-" + scheme
				args := []string{"env", "LATCHKEY_AGENT_URL=" + url, "PYTHONPATH=" + p.inClients("python"), language.program}
				args = append(args, language.flags...)
				args = append(args, p.inClients(language.script), scenario, hold)
				holders[url+"/v1/"+route+"/"+hold] = m.start(args...)
			}
		}
	}
	for _, holder := range holders {
		m.expect(holder, "held")
	}
	return holders
}

// Without the agent's limit on unacknowledged data, TCP would give up after 15 minutes.
func TestDeadMachinesHoldsPassOn(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	ca := certtest.New(t)
	server, remote := newMachines(ctx, t)
	server.env = []string{"LATCHKEY_AGENT_TOKEN=secret"}
	remote.env = []string{"LATCHKEY_AGENT_TOKEN=secret", caVariable + ca.File()}
	server.startAgents(ca.Issue("agent", serverIP))
	holders := remote.startHolders()

	died := time.Now()
	remote.run("ip", "address", "flush", "dev", "wire") // first, so that the agent gets no FIN or RST
	for _, holder := range holders {
		require.NoError(t, holder.Kill())
	}

	var checks sync.WaitGroup
	defer checks.Wait()
	for url := range holders {
		next := server.start("curl", "-sSN", "--noproxy", "*", "--cacert", ca.File(), "--oauth2-bearer", "secret", "-X", "POST", url+"?wait=1m")
		checks.Go(func() {
			assert.Equal(t, "held", readLine(next.out).Event, url)
			elapsed := time.Since(died)
			assert.Greater(t, elapsed, beyondPromise, "%s: only a closed connection is that fast", url)
			t.Logf("%s: %.1f s", url, elapsed.Seconds())
		})
	}
}

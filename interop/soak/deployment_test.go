//go:build deployment

package soak

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/harness"
)

// deployment is all that runs, except Prometheus. Only the test's goroutine changes it.
type deployment struct {
	dir         string
	latchkey    string
	cluster     *harness.Cluster
	console     *process
	consoleAddr string
	agents      []*process
	workers     []*process
	workerAddrs []string // where the Go workers serve metrics
	events      []event
}

// The suffixes of the names of workers and agents.
const (
	steady   = "-steady"
	deployed = "-deployed"
)

func startDeployment(t *testing.T, dir string) *deployment {
	d := &deployment{dir: dir, latchkey: *program}
	var err error
	if d.latchkey == "" {
		d.latchkey, err = harness.Build(t.Context(), harness.ToolLatchkey)
		require.NoError(t, err)
	}
	began := time.Now()
	d.cluster, err = harness.Start(t.Context(), harness.Config{
		Kind: harness.Latchkey, Binary: d.latchkey, Members: 3, LogDir: dir,
		Flags: []string{"--backup-dir=" + t.TempDir()},
	})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, d.cluster.Close()) })
	d.note(t, founding, "the cluster", began)

	// Each long-lived process has a counterpart that comes and goes.
	d.startWorkers(t, steady, d.startAgent(t, deployed))
	d.startWorkers(t, deployed, d.startAgent(t, steady))

	d.consoleAddr = reservePort(t)
	d.console = startProcess(t, dir, "console", nil, d.latchkey, "console", "--listen="+d.consoleAddr, "--endpoints="+d.endpoints())
	assert.NoError(t, await(t.Context(), func() error {
		if findings := readOverview(d.consoleAddr); len(findings) > 0 {
			return fmt.Errorf("the new cluster needs attention: %q", findings)
		}
		return nil
	}))
	return d
}

func reservePort(t *testing.T) string {
	addrs, err := harness.ReservePorts(1)
	require.NoError(t, err)
	return addrs[0]
}

func (d *deployment) endpoints() string { return strings.Join(d.cluster.Endpoints(), ",") }

func (d *deployment) startAgent(t *testing.T, suffix string) (url string) {
	addr := reservePort(t)
	agent := startProcess(t, d.dir, "agent"+suffix, nil, d.latchkey, "agent", "--listen="+addr, "--endpoints="+d.endpoints())
	d.agents = append(d.agents, agent)
	require.NoError(t, awaitPage(t.Context(), "http://"+addr+"/readyz"))
	return "http://" + addr
}

func (d *deployment) startWorkers(t *testing.T, suffix, agentURL string) {
	self, err := os.Executable()
	require.NoError(t, err)
	addr := reservePort(t)
	env := []string{
		metricsVariable + "=" + addr,
		endpointsVariable + "=" + d.endpoints(),
		"LATCHKEY_AGENT_URL=" + agentURL,
		"PYTHONPATH=" + absolute(t, repository+"/clients/python"),
		"PYTHONDONTWRITEBYTECODE=1",
	}
	d.workerAddrs = append(d.workerAddrs, addr)
	d.workers = append(d.workers,
		startProcess(t, d.dir, "go"+suffix, env, self),
		startProcess(t, d.dir, "python"+suffix, env, testrun.Program(t, "python3"), absolute(t, "testdata/worker.py")),
		startProcess(t, d.dir, "node"+suffix, env, testrun.Program(t, "node"), absolute(t, "testdata/worker.mjs")),
	)
}

func absolute(t *testing.T, path string) string {
	path, err := filepath.Abs(path)
	require.NoError(t, err)
	return path
}

// fleet returns the processes other than the members, in the order in which they stop.
func (d *deployment) fleet() []*process {
	return slices.Concat(d.workers, d.agents, []*process{d.console})
}

func (d *deployment) longLived() []*process {
	return slices.DeleteFunc(d.fleet(), func(p *process) bool { return strings.HasSuffix(p.name, deployed) })
}

// note records an event that ends now.
func (d *deployment) note(t *testing.T, kind eventKind, subject string, began time.Time) {
	d.events = append(d.events, event{kind, period{began, time.Now()}})
	t.Logf("%s %s: %s, %s", began.Format(time.TimeOnly), kind, subject, time.Since(began).Round(time.Millisecond))
}

func (d *deployment) deploy(t *testing.T) {
	for _, p := range d.fleet() {
		if strings.HasSuffix(p.name, deployed) {
			began := time.Now()
			assert.NoError(t, p.stop(syscall.SIGTERM))
			assert.NoError(t, p.start())
			d.note(t, deploy, p.name, began)
		}
	}
}

func (d *deployment) stopFleet(t *testing.T) {
	for _, p := range d.fleet() {
		assert.NoError(t, p.stop(syscall.SIGTERM))
	}
}

// restartMembers follows docs/upgrade.md: one member at a time, the leader last, and a health check after each.
func (d *deployment) restartMembers(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	defer cancel()
	leader, err := d.cluster.Leader(ctx)
	assert.NoError(t, err)
	members := d.cluster.Members
	for _, m := range slices.Concat(members[leader+1:], members[:leader+1]) {
		began := time.Now()
		assert.NoError(t, m.Terminate(ctx))
		assert.NoError(t, m.Start(ctx))
		for _, command := range []string{"health", "status"} {
			assert.NoError(t, await(ctx, func() error { return d.askCluster(ctx, command) }))
		}
		d.note(t, restart, m.Name, began)
	}
}

func (d *deployment) askCluster(ctx context.Context, command string) error {
	out, err := exec.CommandContext(ctx, d.latchkey, command, "--cluster", "--endpoints="+d.endpoints()).CombinedOutput()
	if err != nil {
		return fmt.Errorf("latchkey %s: %w\n%s", command, err, out)
	}
	return nil
}

// failDependency makes the first attempts of all jobs fail for some seconds.
func (d *deployment) failDependency(t *testing.T) {
	began := time.Now()
	path := filepath.Join(d.dir, failureFile)
	assert.NoError(t, os.WriteFile(path, nil, 0o644))
	pause(t.Context(), 5*time.Second)
	assert.NoError(t, os.Remove(path))
	d.note(t, failure, "the mail server", began)
}

package agent

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

var (
	// example is a block of commands, and the block of output that may follow it.
	example = regexp.MustCompile("(?s)```sh\n(.*?)```\n(?:\n```(?:json|text)\n(.*?)```)?")
	// varying is what differs between runs.
	varying = regexp.MustCompile(`"(valid_ms|until|token|receipt|time|started|ended|worker|latchkey-batch)":[^,}]+|"u?id":"[^"]+"|"ids":\[[^]]+\]|^id: .*|is held by .*`)
	receipt = regexp.MustCompile(`"receipt":"(\w+)"`)
	jobID   = regexp.MustCompile(`^\{"id":"([^"]+)"`)
)

// terminal runs the examples of a page in one directory, with free loopback addresses in place of the page's.
type terminal struct {
	*site
	env       []string
	dir       string
	addresses *strings.Replacer
	receipt   string
	job       string
}

func newTerminal(t *testing.T) *terminal {
	s := newSite(t, harness.Config{Kind: harness.Latchkey})
	program, err := harness.Build(s.ctx, harness.ToolLatchkey)
	require.NoError(t, err)
	addrs, err := harness.ReservePorts(3)
	require.NoError(t, err)
	dir := t.TempDir()
	require.NoError(t, os.Symlink(program, filepath.Join(dir, "latchkey")))
	return &terminal{
		site: s, dir: dir,
		env: append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "LATCHKEY_ENDPOINTS="+s.Endpoints()[0], "no_proxy=*"),
		addresses: strings.NewReplacer(
			"latchkey agent\n", "latchkey agent --listen="+addrs[0]+"\n",
			"127.0.0.1:2391", addrs[0],
			"10.0.0.5:2392", addrs[1],
			"10.0.0.5:2393", addrs[2],
			"IP:10.0.0.5", "IP:127.0.0.1",
		),
	}
}

// run runs commands until they have printed the expected lines, and leaves them running. Without such lines they must succeed.
func (m *terminal) run(commands, expected string) {
	m.t.Helper()
	script := strings.NewReplacer("RECEIPT", m.receipt, "JOB", m.job).Replace(m.addresses.Replace(commands))
	cmd := exec.CommandContext(m.ctx, "bash", "-ec", `curl() { command curl -sS --fail-with-body "$@"; }; `+script)
	cmd.Env, cmd.Dir, cmd.Stderr, cmd.SysProcAttr = m.env, m.dir, m.t.Output(), &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if expected == "" {
		out, err := cmd.Output()
		require.NoError(m.t, err, "%s%s", commands, out)
		return
	}
	out, err := cmd.StdoutPipe()
	require.NoError(m.t, err)
	require.NoError(m.t, cmd.Start())
	var draining sync.WaitGroup
	m.t.Cleanup(func() {
		draining.Wait()
		_ = cmd.Wait()
	})
	lines := bufio.NewScanner(out)
	for want := range strings.Lines(m.addresses.Replace(expected)) {
		if want = strings.TrimSpace(want); want == "" {
			continue
		}
		for lines.Scan() && strings.Trim(lines.Text(), ":") == "" {
		}
		if found := receipt.FindStringSubmatch(lines.Text()); found != nil {
			m.receipt = found[1]
		}
		if found := jobID.FindStringSubmatch(lines.Text()); found != nil {
			m.job = found[1]
		}
		require.Equal(m.t, varying.ReplaceAllString(want, "$1"), varying.ReplaceAllString(lines.Text(), "$1"), commands)
	}
	draining.Go(func() {
		for lines.Scan() {
		}
	})
}

// examples returns those of a page that start or call the agent, or make its certificate.
func examples(t *testing.T, page string) (found [][]string) {
	text, err := os.ReadFile(filepath.Join("..", "..", page))
	require.NoError(t, err)
	for _, e := range example.FindAllStringSubmatch(string(text), -1) {
		if strings.Contains(e[1], "latchkey agent") || strings.Contains(e[1], "/v1/") || strings.HasPrefix(e[1], "openssl") {
			found = append(found, e[1:])
		}
	}
	require.NotEmpty(t, found)
	return found
}

func TestManual(t *testing.T) {
	m := newTerminal(t)
	for _, e := range examples(t, "docs/agent.md") {
		m.run(e[0], e[1])
	}

	// The clients accept the manual's certificate.
	token, err := os.ReadFile(filepath.Join(m.dir, "token"))
	require.NoError(t, err)
	eachLanguage(m.site, func(p *programs) {
		p.env = []string{"LATCHKEY_AGENT_TOKEN=" + string(token), caVariable + filepath.Join(m.dir, "agent-ca.pem")}
		p.start(m.addresses.Replace("https://10.0.0.5:2393"), "lock").expect("held")
	})
}

func TestReadme(t *testing.T) {
	m := newTerminal(t)
	for command := range strings.Lines(examples(t, "README.md")[0][0]) {
		command, _, _ = strings.Cut(command, "#")
		switch command = strings.TrimSpace(command) + "\n"; {
		case strings.HasPrefix(command, "latchkey"):
			m.run(command, "Agent: http://127.0.0.1:2391")
		case strings.Contains(command, "/take/"):
			m.run(command, `{"event":"held","valid_ms":1,"until":1,"receipt":"R","id":"1","uid":"1","time":"1","attempt":1,"data":"{\"to\":\"ada\"}"}`)
		case strings.Contains(command, "/lock/"):
			m.run(command, `{"event":"held","valid_ms":1,"until":1,"token":1,"receipt":"R"}`)
		default:
			m.run(command, "")
		}
	}
}

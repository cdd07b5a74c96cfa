package agent

import (
	"bufio"
	"context"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// languages has the command that runs the scenarios with each client. Paths are relative to the directory clients.
var languages = map[string]struct {
	program, script string
	flags           []string
}{
	"python":  {"python3", "python/tests/caller.py", nil},
	"asyncio": {"python3", "python/tests/async_caller.py", nil},
	"node":    {"node", "node/tests/caller.mjs", []string{"--expose-gc"}},
}

// eachLanguage runs a subtest for each client.
func eachLanguage(s *site, f func(p *programs)) { eachOf(s, slices.Collect(maps.Keys(languages)), f) }

// eachPython runs a subtest for Agent and one for AsyncAgent.
func eachPython(s *site, f func(p *programs)) { eachOf(s, []string{"python", "asyncio"}, f) }

// eachOf runs a subtest for each named client. They run at the same time whatever -parallel is, because they mostly wait.
func eachOf(s *site, names []string, f func(p *programs)) {
	var running sync.WaitGroup
	defer running.Wait()
	for _, language := range names {
		running.Go(func() {
			s.t.Run(language, func(t *testing.T) { f(newPrograms(s.ctx, t, language)) })
		})
	}
}

// programs starts callers in one language. They use one name for their locks, queue, topic and files.
type programs struct {
	t                   testing.TB
	ctx                 context.Context
	language, name, dir string
	env                 []string
}

func newPrograms(ctx context.Context, t testing.TB, language string) *programs {
	return &programs{t: t, ctx: ctx, language: language, name: language, dir: t.TempDir()}
}

// caller is a process that runs one scenario.
type caller struct {
	*programs
	scenario string
	cmd      *exec.Cmd
	in       io.Closer
	lines    *bufio.Scanner
}

// inClients returns the absolute form of a path in the directory clients.
func (p *programs) inClients(path string) string {
	absolute, err := filepath.Abs(filepath.Join("..", "..", "clients", path))
	require.NoError(p.t, err)
	return absolute
}

func (p *programs) start(url, scenario string) *caller {
	return p.startScript(url, p.inClients(languages[p.language].script), scenario)
}

func (p *programs) startScript(url, script, scenario string) *caller {
	language := languages[p.language]
	cmd := exec.CommandContext(p.ctx, language.program, language.flags...)
	cmd.Args = append(cmd.Args, script, scenario, p.name)
	cmd.Env = append(os.Environ(), "LATCHKEY_AGENT_URL="+url, "PYTHONPATH="+p.inClients("python"))
	cmd.Env = append(cmd.Env, p.env...)
	cmd.Dir = p.dir
	cmd.Stderr = p.t.Output()
	in, err := cmd.StdinPipe()
	require.NoError(p.t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(p.t, err)
	require.NoError(p.t, cmd.Start())
	c := &caller{p, scenario, cmd, in, bufio.NewScanner(out)}
	p.t.Cleanup(c.kill)
	return c
}

func (c *caller) expect(line string) *caller {
	c.t.Helper()
	require.True(c.t, c.lines.Scan(), "the caller has not said %q", line)
	require.Equal(c.t, line, c.lines.Text())
	return c
}

func (c *caller) succeed() {
	c.t.Helper()
	require.NoError(c.t, c.cmd.Wait())
}

func (c *caller) terminate() {
	c.t.Helper()
	require.NoError(c.t, c.cmd.Process.Signal(syscall.SIGTERM))
	c.succeed()
}

func (c *caller) kill() {
	_ = c.cmd.Process.Kill()
	_ = c.cmd.Wait()
}

func (p *programs) path(file string) string { return filepath.Join(p.dir, p.name+"."+file) }

// read returns the words of each whole line of a file to which callers append.
func (p *programs) read(file string) (lines [][]string) {
	text, err := os.ReadFile(p.path(file))
	if !os.IsNotExist(err) {
		require.NoError(p.t, err)
	}
	for line := range strings.Lines(string(text)) {
		if strings.HasSuffix(line, "\n") {
			lines = append(lines, strings.Fields(line))
		}
	}
	return lines
}

func (p *programs) await(what string, done func() bool) {
	p.t.Helper()
	for !done() {
		require.True(p.t, pause(p.ctx, 50*time.Millisecond), "%s: %s", p.name, what)
	}
}

func (p *programs) number(word string) int {
	n, err := strconv.Atoi(word)
	require.NoError(p.t, err)
	return n
}

// fenced judges the file "fenced" as a resource that checks fencing tokens. It returns how many holders it has accepted
// writes from, and how many writes it has refused because it had seen a larger token.
func (p *programs) fenced() (holders, stale int) {
	highest := 0
	for _, line := range p.read("fenced") {
		switch token := p.number(line[0]); {
		case token < highest:
			stale++
		case token > highest:
			highest = token
			holders++
		}
	}
	return holders, stale
}

func (p *programs) expectFenced(holders, stale int) {
	p.t.Helper()
	accepted, refused := p.fenced()
	require.Equal(p.t, holders, accepted, "holders")
	require.Equal(p.t, stale, refused, "stale writes")
}

// progress returns how far each key has come in a file of "LANGUAGE KEY N", and checks that none has skipped or gone back.
func (p *programs) progress(file string) map[string]int {
	p.t.Helper()
	next := make(map[string]int)
	for _, line := range p.read(file) {
		key, n := line[1], p.number(line[2])
		repeated := n == next[key]-1 && file != "events" // a subscription repeats nothing
		require.True(p.t, n == next[key] || repeated, "%s: %s has %d where %d is next", p.path(file), key, n, next[key])
		next[key] = n + 1
	}
	return next
}

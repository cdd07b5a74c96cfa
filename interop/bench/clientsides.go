package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/interop/harness"
)

const (
	checkoutSide = "checkout"
	releaseSide  = "release"

	// debianPython has Debian's modules, whatever PATH has. It runs all sides, so that no ratio compares interpreters.
	debianPython = "/usr/bin/python3"
)

// errNotInstalled reports that the machine lacks a program or a module that a side needs.
var errNotInstalled = errors.New("not installed")

// clientSide is an implementation that runs the scenarios of clients.
type clientSide struct {
	name       string
	peer       bool // it runs on Redis, and is the Python module of its name
	operations []clientOperation
	languages  []string
}

var clientSides = []clientSide{
	{name: checkoutSide, operations: []clientOperation{enqueueOperation, bulkOperation, lockOperation}, languages: clientLanguages},
	{name: releaseSide, operations: []clientOperation{enqueueOperation, lockOperation}, languages: clientLanguages},
	{name: "rq", peer: true, operations: []clientOperation{enqueueOperation, bulkOperation}, languages: []string{languagePython}},
	{name: "celery", peer: true, operations: []clientOperation{enqueueOperation}, languages: []string{languagePython}},
	{name: "redis", peer: true, operations: []clientOperation{lockOperation}, languages: []string{languagePython, languageAsyncio}},
}

func (s clientSide) supports(op clientOperation, language string) bool {
	return slices.Contains(s.operations, op) && slices.Contains(s.languages, language)
}

// agentBuild is an agent's program, and the directory of its clients.
type agentBuild struct {
	program string
	clients string
}

// clientPrograms has the programs that the selected sides run.
type clientPrograms struct {
	member  harness.Config
	agents  map[string]agentBuild // by side
	redis   string
	scripts string
	scratch string // holds the last release's clients
}

// prepareClientPrograms builds or finds all programs, so that none is missed after minutes of measuring.
// It adds their versions to versions.
func prepareClientPrograms(ctx context.Context, o *options, cases []clientCase, versions map[string]string) (*clientPrograms, error) {
	module, err := harness.ModuleDir()
	if err != nil {
		return nil, err
	}
	program := o.binaries[harness.Latchkey]
	if program == "" {
		if program, err = harness.Build(ctx, harness.ToolLatchkey); err != nil {
			return nil, err
		}
	}
	p := &clientPrograms{
		member:  harness.Config{Kind: harness.Latchkey, Binary: program, Flags: o.flags[harness.Latchkey]},
		agents:  map[string]agentBuild{checkoutSide: {program, filepath.Join(module, "..", "clients")}},
		redis:   cmp.Or(os.Getenv("REDIS_SERVER"), "redis-server"),
		scripts: filepath.Join(module, "bench", "scripts"),
	}
	if p.scratch, err = os.MkdirTemp("", "interop-clients-"); err != nil {
		return nil, err
	}
	if hasSide(cases, releaseSide) {
		if err := p.addRelease(ctx, o.agent.release); err != nil {
			return nil, errors.Join(err, p.remove())
		}
	}
	for name, command := range p.versionCommands(cases) {
		out, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput()
		if err != nil {
			err = fmt.Errorf("%s is %w; see docs/internals/benchmarks.md, or omit it with -sides or -languages: %w\n%s", name, errNotInstalled, err, out)
			return nil, errors.Join(err, p.remove())
		}
		versions[name] = oneLine(out)
	}
	return p, nil
}

func hasSide(cases []clientCase, name string) bool {
	return slices.ContainsFunc(cases, func(c clientCase) bool {
		return slices.ContainsFunc(c.sides, func(s clientSide) bool { return s.name == name })
	})
}

// addRelease gets the last release's clients, and builds its agent if program is empty.
func (p *clientPrograms) addRelease(ctx context.Context, program string) (err error) {
	last := release.Earlier[len(release.Earlier)-1]
	if program == "" {
		if program, err = harness.BuildRelease(ctx, last.Commit); err != nil {
			return err
		}
	}
	p.agents[releaseSide] = agentBuild{program, filepath.Join(p.scratch, "clients")}
	return harness.Extract(ctx, last.Commit, p.scratch, "clients")
}

// versionCommands returns, for each program and module that the cases need, a command that prints its version.
func (p *clientPrograms) versionCommands(cases []clientCase) map[string][]string {
	commands := make(map[string][]string)
	addModule := func(name string) {
		commands["python3-"+name] = []string{debianPython, "-c", fmt.Sprintf("import %s as module; print(module.__version__)", name)}
	}
	for _, c := range cases {
		if c.language == languageNode {
			commands["node"] = []string{"node", "--version"}
		} else {
			commands["python3"] = []string{debianPython, "--version"}
		}
		for _, side := range c.sides {
			if side.peer {
				commands["redis-server"] = []string{p.redis, "--version"}
				addModule(side.name)
				addModule("redis")
				addModule("hiredis") // without this parser, redis-py silently uses a slower one
			}
		}
	}
	if build, ok := p.agents[releaseSide]; ok {
		commands[releaseSide] = []string{build.program, "--version"}
	}
	return commands
}

// script returns the command of a side's client, which talks to the agent or the Redis at address.
func (p *clientPrograms) script(language string, side clientSide, address string, args ...string) *exec.Cmd {
	library := "latchkey"
	url := "http://" + address
	if side.peer {
		library = side.name
		url = "redis://" + address
	}
	clients := p.agents[side.name].clients
	if language == languageNode {
		module := filepath.Join(clients, "node", "src", "index.js")
		return exec.Command("node", append([]string{filepath.Join(p.scripts, "node.mjs"), module, url}, args...)...)
	}
	file := "threads.py"
	if language == languageAsyncio {
		file = "tasks.py"
	}
	cmd := exec.Command(debianPython, append([]string{filepath.Join(p.scripts, file), library, url}, args...)...)
	if !side.peer {
		cmd.Env = append(os.Environ(), "PYTHONPATH="+filepath.Join(clients, "python"))
	}
	return cmd
}

func (p *clientPrograms) remove() error { return os.RemoveAll(p.scratch) }

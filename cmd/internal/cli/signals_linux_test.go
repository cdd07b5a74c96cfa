//go:build integration

package cli

import (
	"bufio"
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// conduct is a column of the table of signals in docs/signals.md.
type conduct struct {
	stops   []syscall.Signal                  // the signals that stop latchkey
	passes  map[syscall.Signal]syscall.Signal // what the command gets for a signal to latchkey
	repeats bool                              // latchkey goes on after a command has succeeded
	retries bool                              // and after one has failed
	relayed bool                              // the command's output goes through latchkey
	streams bool                              // latchkey ends when its output is closed
}

var (
	fourStops = []syscall.Signal{unix.SIGINT, unix.SIGTERM, unix.SIGHUP, unix.SIGQUIT}
	noHangup  = []syscall.Signal{unix.SIGINT, unix.SIGTERM, unix.SIGQUIT}
	unchanged = map[syscall.Signal]syscall.Signal{
		unix.SIGINT: unix.SIGINT, unix.SIGTERM: unix.SIGTERM, unix.SIGHUP: unix.SIGHUP,
		unix.SIGQUIT: unix.SIGQUIT, unix.SIGUSR1: unix.SIGUSR1, unix.SIGUSR2: unix.SIGUSR2,
	}
	terminated = map[syscall.Signal]syscall.Signal{unix.SIGINT: unix.SIGTERM, unix.SIGTERM: unix.SIGTERM, unix.SIGQUIT: unix.SIGTERM}

	wraps = conduct{stops: []syscall.Signal{unix.SIGINT, unix.SIGTERM}, passes: unchanged}
	works = conduct{stops: fourStops, repeats: true, retries: true, relayed: true}
)

// parent is a command line that has a child. In line, DIR is a directory with a template, and CHILD the child.
type parent struct {
	conduct
	name, line string
	prepare    string
	failure    string // the key that records a failed command
	// For a worker: what lists its dead letters, and what prints done if nothing is left to do.
	dead, backlog, done string
}

var parents = []parent{
	{conduct: wraps, name: "lock", line: "lock l -- CHILD"},
	{conduct: wraps, name: "rwlock", line: "rwlock l -- CHILD"},
	{conduct: wraps, name: "semaphore", line: "semaphore s --limit=1 -- CHILD"},
	{conduct: wraps, name: "elect", line: "elect e v --again -- CHILD", failure: "e.unhealthy/last"},
	{conduct: wraps, name: "barrier enter", line: "barrier enter b --count=1 -- CHILD"},
	{conduct: wraps, name: "counter next", line: "counter next c -- CHILD"},
	{
		conduct: conduct{stops: noHangup, passes: unchanged},
		name:    "service register", line: "service register s h:1 --drain=1ms -- CHILD", failure: "s.unhealthy/last",
	},
	{
		conduct: conduct{stops: fourStops, passes: unchanged, repeats: true, streams: true},
		name:    "exec-watch", line: "exec-watch k --rev=1 -- CHILD", prepare: "put k v",
	},
	{
		conduct: works, name: "queue work", line: "queue work q --attempts=1 -- CHILD", prepare: "queue push q j",
		dead: "queue dead q", backlog: "queue list q", done: "",
	},
	{
		conduct: works, name: "topic work", line: "topic work t g --attempts=1 -- CHILD", prepare: "topic pub t m --unlimited --partitions=1",
		dead: "topic dead t g", backlog: "topic groups t", done: "g 0\n",
	},
	{
		conduct: conduct{stops: noHangup, repeats: true, retries: true},
		name:    "render", line: "render --template=DIR/template --out=DIR/out -- CHILD",
	},
	{
		conduct: conduct{stops: noHangup, passes: terminated, repeats: true, retries: true, relayed: true},
		name:    "render --check", line: "render --template=DIR/template --out=DIR/out --check=CHILD",
	},
}

func parentNamed(name string) parent {
	return parents[slices.IndexFunc(parents, func(p parent) bool { return p.name == name })]
}

// args returns the command line with a child.
func (p parent) args(t *testing.T, child ...string) []string {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "template"), []byte("text"), 0o600))
	var args []string
	for word := range strings.FieldsSeq(p.line) {
		switch word {
		case "CHILD":
			args = append(args, child...)
		case "--check=CHILD":
			args = append(args, "--check=exec "+strings.Join(child, " "))
		default:
			args = append(args, strings.ReplaceAll(word, "DIR", dir))
		}
	}
	return args
}

// trial is one run of a parent, in a namespace of its own.
type trial struct {
	*process
	parent    parent
	sh        *shell
	namespace string // the flag
	command   *os.Process
}

// startTrial gives latchkey log as both streams, except a relayed standard output: workeroutput_linux_test.go varies that.
func startTrial(t *testing.T, endpoints string, p parent, log *os.File, flags ...string) *trial {
	r := &trial{parent: p, sh: &shell{t, endpoints}, namespace: "--namespace=" + rand.Text() + "/"}
	if p.prepare != "" {
		r.must(p.prepare)
	}
	args := p.args(t, os.Args[0], asCommand, map[bool]string{true: "noisy", false: "quiet"}[p.relayed])
	at := len(strings.Fields(strings.TrimSuffix(p.name, " --check")))
	out := log
	if p.relayed {
		out = outputStates["file"](t)
		defer out.Close()
	}
	r.process = r.sh.spawnWith(out, log, slices.Concat(args[:at], []string{r.namespace}, flags, args[at:])...)
	r.command = r.started()
	return r
}

func (r *trial) must(line string) string {
	r.sh.t.Helper()
	return r.sh.must("", append(strings.Fields(line), r.namespace)...)
}

func (r *trial) stops(s syscall.Signal) bool { return slices.Contains(r.parent.stops, s) }

// requireWork checks what has become of a worker's job or message: it is done, dead or waiting.
func (r *trial) requireWork(want string) {
	r.t.Helper()
	got := "waiting"
	switch {
	case r.parent.dead == "":
		return
	case r.must(r.parent.dead) != "":
		got = "dead"
	case r.must(r.parent.backlog) == r.parent.done:
		got = "done"
	}
	require.Equal(r.t, want, got)
}

// takeFailure requires the record of a failed command, if the parent keeps one, and deletes it.
func (r *trial) takeFailure(exitCode int) {
	r.t.Helper()
	if key := r.parent.failure; key != "" {
		require.Contains(r.t, r.must("get "+key), fmt.Sprintf("exited with code %d", exitCode))
		r.must("del " + key)
	}
}

// signalLatchkey sends s to latchkey alone, and lets the command succeed.
func (r *trial) signalLatchkey(s syscall.Signal, times int) {
	for n := range times {
		r.signal(s)
		if passed, ok := r.parent.passes[s]; ok && (n == 0 || !r.stops(s) && s != unix.SIGQUIT) {
			require.Equal(r.t, unix.SignalName(passed), r.nextEvent())
		}
	}
	r.finishCommand()
	switch {
	case !r.parent.repeats:
		require.Equal(r.t, cmdutil.ExitOK, r.exitCode())
	case r.stops(s):
		require.Equal(r.t, 128+int(s), r.exitCode())
	default:
		clitest.AwaitExit(r.t, r.command.Pid)
		r.signal(unix.SIGTERM)
		require.Equal(r.t, 143, r.exitCode())
	}
	r.requireWork("done")
}

// killCommand kills the command with s, which latchkey gets too if both is set.
func (r *trial) killCommand(s syscall.Signal, both bool) {
	r.makeMortal()
	commandFirst := r.parent.dead != "" // the order in which a worker could blame the job
	if both && !commandFirst {
		r.signal(s)
	}
	_ = r.command.Signal(s) // it may have died of the signal that was passed on
	clitest.AwaitExit(r.t, r.command.Pid)
	if both && commandFirst {
		r.signal(s)
	}
	if !r.parent.retries || both && r.stops(s) {
		require.Equal(r.t, 128+int(s), r.exitCode())
		r.requireWork("waiting")
		if shutdown := both && slices.Contains(fourStops, s); !shutdown {
			r.takeFailure(128 + int(s))
		}
		return
	}
	if r.parent.dead == "" {
		again := r.started()
		r.finishCommand()
		clitest.AwaitExit(r.t, again.Pid)
	}
	other := map[bool]syscall.Signal{true: unix.SIGINT, false: unix.SIGTERM}[s == unix.SIGTERM]
	r.signal(other)
	require.Equal(r.t, 128+int(other), r.exitCode())
	r.requireWork("dead")
}

var signalTargets = map[string]func(*trial, syscall.Signal){
	"latchkey": func(r *trial, s syscall.Signal) { r.signalLatchkey(s, 1) },
	"twice":    func(r *trial, s syscall.Signal) { r.signalLatchkey(s, 2) },
	"child":    func(r *trial, s syscall.Signal) { r.killCommand(s, false) },
	"both":     func(r *trial, s syscall.Signal) { r.killCommand(s, true) },
}

// everydayCells are the cells of the table that run without LATCHKEY_TEST_FULL.
var everydayCells = []string{
	"lock/SIGQUIT/twice/file", "lock/SIGTERM/twice/closed", "rwlock/SIGUSR1/twice/full", "semaphore/SIGINT/both/stalled",
	"elect/SIGHUP/latchkey/closed", "barrier enter/SIGUSR2/child/file", "counter next/SIGHUP/both/full",
	"service register/SIGHUP/both/file",
	"service register/SIGQUIT/twice/stalled", "exec-watch/SIGHUP/latchkey/file", "elect/SIGUSR1/child/file",
	"queue work/SIGTERM/twice/full", "queue work/SIGTERM/both/closed", "queue work/SIGQUIT/latchkey/stalled",
	"topic work/SIGTERM/both/file", "topic work/SIGHUP/twice/closed", "topic work/SIGINT/child/full",
	"render/SIGTERM/latchkey/closed", "render/SIGHUP/twice/file", "render --check/SIGQUIT/latchkey/full",
}

func TestEveryChildAgainstEverySignalAndOutput(t *testing.T) {
	t.Parallel()
	endpoints := newShell(t).endpoints
	ran := 0
	for _, p := range parents {
		for _, s := range allSignals {
			for _, target := range slices.Sorted(maps.Keys(signalTargets)) {
				for _, state := range slices.Sorted(maps.Keys(outputStates)) {
					cell := strings.Join([]string{p.name, unix.SignalName(s), target, state}, "/")
					ended := p.streams && state == "closed" // before any signal: see TestStreamsEndWithTheirReader
					wanted := testrun.AtLeast(testrun.Full) || slices.Contains(everydayCells, cell)
					if ended || !wanted {
						continue
					}
					ran++
					t.Run(cell, func(t *testing.T) {
						t.Parallel()
						r := startTrial(t, endpoints, p, outputStates[state](t))
						signalTargets[target](r, s)
						require.NotContains(t, r.must("get --prefix --output=json "+firstName(p)), `"lease"`, "something is still held")
					})
				}
			}
		}
	}
	require.GreaterOrEqual(t, ran, len(everydayCells), "a cell is misspelled")
}

// firstName returns the name of what a parent holds.
func firstName(p parent) string {
	if p.dead != "" || strings.HasPrefix(p.name, "render") {
		return "none"
	}
	return strings.Fields(strings.TrimPrefix(p.line, p.name))[0]
}

func TestEveryCommandWithAChildIsInTheTable(t *testing.T) {
	t.Parallel()
	var found []string
	eachCommand(newRoot(&cmdutil.App{}), func(c *cobra.Command) {
		name := strings.TrimPrefix(c.CommandPath(), "latchkey ")
		if strings.Contains(c.Use, "-- ") {
			found = append(found, name)
		}
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if value, _ := pflag.UnquoteUsage(f); value == "COMMAND" {
				found = append(found, name+" --"+f.Name)
			}
		})
	})
	var listed []string
	for _, p := range parents {
		listed = append(listed, p.name)
		require.True(t, slices.ContainsFunc(everydayCells, func(cell string) bool { return strings.HasPrefix(cell, p.name+"/") }), p.name)
	}
	require.ElementsMatch(t, found, listed)
}

// pastRepeatWindow is when a stop signal no longer counts as a repeat of the previous one.
const pastRepeatWindow = 1500 * time.Millisecond

func TestLaterStopSignalEndsTheDrain(t *testing.T) {
	t.Parallel()
	endpoints := newShell(t).endpoints
	for _, name := range []string{"queue work", "topic work", "render"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startTrial(t, endpoints, parentNamed(name), outputStates["file"](t))
			r.makeMortal()
			r.signal(unix.SIGINT)
			<-time.After(pastRepeatWindow)
			hurried := time.Now()
			r.signal(unix.SIGINT)
			require.Equal(t, 130, r.exitCode())
			require.Less(t, time.Since(hurried), 7*time.Second, "it has waited for the drain")
			r.requireWork("waiting")
		})
	}
}

func TestReloadSignalDoesNotEndTheCampaign(t *testing.T) {
	t.Parallel()
	r := startTrial(t, newShell(t).endpoints, parentNamed("elect"), outputStates["stalled"](t))
	r.signal(unix.SIGHUP)
	require.Equal(t, "SIGHUP", r.nextEvent())
	r.makeMortal()
	r.must("del e/ --prefix")
	r.started()
	r.finishCommand()
	require.Equal(t, cmdutil.ExitOK, r.exitCode())
}

func TestReloadSignalsLeaveTheInstanceUp(t *testing.T) {
	t.Parallel()
	r := startTrial(t, newShell(t).endpoints, parentNamed("service register"), outputStates["file"](t))
	for _, s := range []syscall.Signal{unix.SIGHUP, unix.SIGHUP, unix.SIGUSR1, unix.SIGUSR2} {
		r.signal(s)
		require.Equal(t, unix.SignalName(s), r.nextEvent())
		require.Contains(t, r.must("service list s"), ", up")
	}
	r.signal(unix.SIGTERM)
	require.Equal(t, "SIGTERM", r.nextEvent())
	require.Contains(t, r.must("service list s"), ", draining")
	r.finishCommand()
	require.Equal(t, cmdutil.ExitOK, r.exitCode())
}

func TestReloadSparesTheHelpersOfAService(t *testing.T) {
	t.Parallel()
	// The daemon ends its helper with SIGTERM at a reload, and exits with the helper's code.
	const daemon = `sh -c 'echo started >&3; exec sleep 60' & wait`
	const onReload = `trap 'kill $!; wait $!; exit $?' HUP; `
	p := newShell(t).spawn(outputStates["file"](t), parentNamed("service register").args(t, "sh", "-c", onReload+daemon)...)
	require.Equal(t, "started", p.nextEvent())
	p.signal(unix.SIGHUP)
	require.Equal(t, 143, p.exitCode())
}

func TestDrainedServiceStillPassesSignalsOn(t *testing.T) {
	t.Parallel()
	r := startTrial(t, newShell(t).endpoints, parentNamed("service register"), outputStates["file"](t), "--id=a")
	r.must("service drain s a")
	require.Equal(t, "SIGTERM", r.nextEvent())
	r.signalLatchkey(unix.SIGINT, 2)
}

func TestHangupRightAfterTermSkipsNoDrain(t *testing.T) {
	t.Parallel()
	p := parentNamed("service register")
	p.line = strings.Replace(p.line, "--drain=1ms", "--drain=1s", 1)
	r := startTrial(t, newShell(t).endpoints, p, outputStates["file"](t))
	r.signal(unix.SIGTERM)
	r.signal(unix.SIGHUP)
	require.Equal(t, "SIGTERM", r.nextEvent())
	r.finishCommand()
	require.Equal(t, cmdutil.ExitOK, r.exitCode())
}

func TestWorkThatIsGivenBackIsReported(t *testing.T) {
	t.Parallel()
	endpoints := newShell(t).endpoints
	for _, name := range []string{"queue work", "topic work"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out := outputStates["file"](t)
			r := startTrial(t, endpoints, parentNamed(name), out, "--drain=1ms")
			r.signal(unix.SIGTERM)
			require.Equal(t, "SIGTERM", r.nextEvent())
			r.finishCommand()
			require.Equal(t, 143, r.exitCode())
			r.requireWork("waiting")
			log, err := os.ReadFile(out.Name())
			require.NoError(t, err)
			notes := strings.Join(regexp.MustCompile(`latchkey: .*`).FindAllString(string(log), -1), "\n")
			require.Equal(t, 1, strings.Count(notes, "will be run again"), notes)
			require.NotContains(t, notes, "failed")
		})
	}
}

func TestExecWatchLetsItsCommandFinishWithoutAReader(t *testing.T) {
	t.Parallel()
	printed, out := newPipe(t)
	sh := newShell(t)
	sh.must("", "put", "k", "v")
	p := sh.spawn(out, "exec-watch", "k", "--rev=1", "--", "sh", "-c", "echo start $$ >&3; cat <&4; echo finished >&3")
	p.started()
	require.NoError(t, printed.Close())
	p.signal(unix.SIGCONT) // for its pause
	p.finishCommand()
	require.Equal(t, "finished", p.nextEvent())
	require.Equal(t, 141, p.exitCode())
}

func TestStalledLogDelaysNoTimeout(t *testing.T) {
	t.Parallel()
	const timeout = "--job-timeout=5s" // within which the command must start
	r := startTrial(t, newShell(t).endpoints, parentNamed("queue work"), outputStates["stalled"](t), timeout)
	require.Equal(t, "SIGTERM", r.nextEvent())
	r.finishCommand()
	r.signal(unix.SIGTERM)
	require.Equal(t, 143, r.exitCode())
	r.requireWork("dead")
}

func TestRenderReadsItsTemplateAgain(t *testing.T) {
	t.Parallel()
	template, out := filepath.Join(t.TempDir(), "template"), filepath.Join(t.TempDir(), "out")
	write := func(text string) { require.NoError(t, os.WriteFile(template, []byte(text), 0o600)) }
	write("old\n")
	printed, log := newPipe(t)
	lines := bufio.NewScanner(printed)
	p := newShell(t).spawn(log, "render", "--template="+template, "--out="+out, "--", "cat", out)
	readUntil(t, lines, "old\n")
	write("{{typo}}\n")
	p.signal(unix.SIGHUP)
	readUntil(t, lines, "keeping the previous template")
	write("new\n")
	p.signal(unix.SIGHUP)
	readUntil(t, lines, "new\n")
	p.signal(unix.SIGTERM)
	require.Equal(t, 143, p.exitCode())
}

func TestHangupDuringAReloadIsNotLost(t *testing.T) {
	t.Parallel()
	template, out := filepath.Join(t.TempDir(), "template"), filepath.Join(t.TempDir(), "out")
	require.NoError(t, os.WriteFile(template, []byte("old\n"), 0o600))
	const reload = `cat "$0" >&3; cat <&4; echo reloaded >&3`
	p := newShell(t).spawn(outputStates["file"](t), "render", "--template="+template, "--out="+out, "--", "sh", "-c", reload, out)
	require.Equal(t, "old", p.nextEvent())
	require.NoError(t, os.WriteFile(template, []byte("new\n"), 0o600))
	p.signal(unix.SIGHUP)
	p.finishCommand()
	for _, want := range []string{"reloaded", "new", "reloaded"} {
		require.Equal(t, want, p.nextEvent())
	}
	p.signal(unix.SIGTERM)
	require.Equal(t, 143, p.exitCode())
}

func TestStreamsEndWithTheirReader(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.must("", "put", "k", "v")
	sh.must("", "put", "web/1", `{"Addr":"a:1"}`)
	sh.must("", "topic", "pub", "t", "message", "--unlimited")
	lease := jsonOf(t, sh.must("", "lease", "grant", "1d", "--output=json"))["id"]
	for line, last := range map[string]string{
		"watch k --rev=1":                      "v\n",
		"exec-watch k --rev=1 -- echo ready":   "ready\n",
		"topic sub t --earliest":               "message\n",
		"topic sub t --earliest --durable=d":   "its command has succeeded\nmessage\n",
		"topic sub t --earliest --group=g":     "does not exist\nmessage\n",
		"elect observe e --output=json":        "}\n",
		"locks watch l":                        "\n",
		"service watch web":                    "joined",
		fmt.Sprint("lease keep-alive ", lease): "keepalived",
	} {
		t.Run(line, func(t *testing.T) {
			t.Parallel()
			printed, out := newPipe(t)
			p := (&shell{t, sh.endpoints}).spawn(out, strings.Fields(line)...)
			said := readUntil(t, bufio.NewScanner(printed), last)
			require.Equal(t, strings.Contains(line, "--durable") || strings.Contains(line, "--group"), strings.Contains(said, "topic work"))
			require.NoError(t, printed.Close())
			require.Equal(t, 141, p.exitCode())
		})
	}
	require.Equal(t, 141, sh.spawn(outputStates["closed"](t), "get", "k").exitCode())
}

func TestEveryCommandHintsAtABrokenScript(t *testing.T) {
	t.Parallel()
	endpoints := newShell(t).endpoints
	for text, code := range map[string]int{
		"true\n": 126, "#!/bin/sh\r\ntrue\r\n": 127, "#!/usr/bin/env sh\r\ntrue\r\n": 127, "#!/bin/sh -e\r\ntrue\r\n": 127, "#!/no/such\n": 127,
	} {
		script := filepath.Join(t.TempDir(), "script")
		testrun.WriteProgram(t, script, text)
		for _, p := range parents {
			if p.name == "render --check" && (code == 126 || strings.Contains(text, "-e")) { // the shell runs these itself
				continue
			}
			sh, namespace := &shell{t, endpoints}, "--namespace="+rand.Text()+"/"
			if p.prepare != "" {
				sh.must("", append(strings.Fields(p.prepare), namespace)...)
			}
			p.line = strings.Replace(p.line, "render", "render --once", 1)
			got, _, errOut := sh.run("", append([]string{namespace}, p.args(t, script)...)...)
			require.Contains(t, errOut, "check its #! line and its line endings", "%s %q", p.name, text)
			if !strings.HasPrefix(p.name, "render") {
				require.Equal(t, code, got, "%s %q", p.name, text)
			}
			if p.dead != "" {
				_, dead, _ := sh.run("", append(strings.Fields(p.dead), namespace)...)
				require.Empty(t, dead, "%s %q", p.name, text)
			}
		}
	}
}

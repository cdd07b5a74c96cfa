//go:build integration

package cli

import (
	"bufio"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
)

// spawnWorker starts a worker with out, which it closes, as its standard output. It also returns the standard error.
// The command reports its input as an event, and then runs script.
func (c consumer) spawnWorker(out *os.File, script string, flags ...string) (*process, *bufio.Scanner) {
	defer out.Close()
	notes, errOut := newPipe(c.t)
	command := []string{"--attempts=1", "--", "sh", "-c", `echo "$(cat)" >&3; ` + script}
	return c.spawnWith(out, errOut, slices.Concat(c.work, flags, command)...), bufio.NewScanner(notes)
}

// sendInOrder sends values with one key.
func (c consumer) sendInOrder(values ...string) {
	for _, value := range values {
		c.send("key", value)
	}
}

// requireNext requires that another worker gets want, and nothing else.
func (c consumer) requireNext(want string) {
	c.t.Helper()
	p, _ := c.spawnWorker(outputStates["file"](c.t), "true")
	require.Equal(c.t, want, p.nextEvent())
	p.signal(unix.SIGTERM)
	require.Equal(c.t, 143, p.exitCode())
}

func TestWorkerEndsWhenItsOutputIsFull(t *testing.T) {
	eachConsumer(t, func(t *testing.T, c consumer) {
		c.sendInOrder("first", "second")
		p, notes := c.spawnWorker(outputStates["full"](t), "seq 100000 && echo finished >&3")
		require.Equal(t, "first", p.nextEvent())
		require.Equal(t, "finished", p.nextEvent())
		require.Equal(t, cmdutil.ExitError, p.exitCode())
		readUntil(t, notes, "is lost: write /dev/stdout: no space left on device")
		c.requireNext("second")
	})
}

// finishWithoutOutput runs one command of each kind at once. They end after the output has become "closed" or "full".
// It returns the worker's exit code.
func (c consumer) finishWithoutOutput(state string) int {
	const script = `echo started >&3; cat <&4; eval "$(cat)"`
	jobs := []string{"echo one", "echo two", "true", "echo note >&2", "echo failed; exit 3", "echo later; exit 75"}
	for i, job := range jobs {
		c.send(strconv.Itoa(i), job)
	}
	printed, out := newPipe(c.t)
	if state == "full" {
		out = outputStates[state](c.t)
	}
	args := slices.Concat(c.work, []string{"--concurrency=6", "--drain=1m", "--", "sh", "-c", script})
	p := c.spawnWith(out, outputStates["full"](c.t), args...)
	for range jobs {
		require.Equal(c.t, "started", p.nextEvent())
	}
	require.NoError(c.t, printed.Close())
	p.finishCommand()
	return p.exitCode()
}

func TestUnwrittenOutputMakesADeadLetter(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		state, cause string
		exitCode     int
	}{
		{"closed", "broken pipe", 141},
		{"full", "no space left on device", cmdutil.ExitError},
	} {
		t.Run(tt.state, func(t *testing.T) {
			eachConsumer(t, func(t *testing.T, c consumer) {
				require.Equal(t, tt.exitCode, c.finishWithoutOutput(tt.state))
				letters := c.must("", append(c.dead, "--output=json")...)
				require.Contains(t, letters, `"echo one"`)
				require.Contains(t, letters, `"echo two"`)
				require.Contains(t, letters, "its output could not be written: write /dev/stdout: "+tt.cause)
				require.NotRegexp(t, `"(true|echo note|echo failed|echo later)`, letters)
			})
		})
	}
}

func TestWorkerEndsWithItsReader(t *testing.T) {
	eachConsumer(t, func(t *testing.T, c consumer) {
		c.sendInOrder("first", "second")
		printed, out := newPipe(t)
		p, _ := c.spawnWorker(out, "seq 500000 && echo finished >&3")
		require.Equal(t, "first", p.nextEvent())
		require.NoError(t, printed.Close())
		require.Equal(t, "finished", p.nextEvent())
		require.Equal(t, 141, p.exitCode())

		printed, out = newPipe(t)
		p, _ = c.spawnWorker(out, "true")
		require.Equal(t, "second", p.nextEvent())
		require.NoError(t, printed.Close())
		require.Equal(t, 141, p.exitCode(), "without any write")
	})
}

func TestLastJobFailsTheWorkerOnlyIfItIsCutShort(t *testing.T) {
	t.Parallel()
	for script, want := range map[string]int{"true": cmdutil.ExitOK, "seq 500000": 141, "sleep 600": 141} {
		c := consumers["queue"](newShell(t))
		c.sendInOrder("last")
		printed, out := newPipe(t)
		drain := map[bool]string{true: "--drain=1m", false: "--drain=1s"}[want == cmdutil.ExitOK]
		p, _ := c.spawnWorker(out, "cat <&4; "+script, "--max=1", drain)
		require.Equal(t, "last", p.nextEvent())
		require.NoError(t, printed.Close())
		p.finishCommand()
		require.Equal(t, want, p.exitCode(), script)
	}
}

func TestWorkerLosesNothingToAReaderThatPauses(t *testing.T) {
	eachConsumer(t, func(t *testing.T, c consumer) {
		c.send("a", "job")
		c.send("b", "job")
		printed, out := newPipe(t)
		p, _ := c.spawnWorker(out, "head -c 3000000 /dev/zero", "--concurrency=2")
		p.nextEvent()
		<-time.After(2 * time.Second) // longer than standard error waits for its reader
		_, err := io.CopyN(io.Discard, printed, 6_000_000)
		require.NoError(t, err)
	})
}

func TestWorkerTakesNothingWhileOutputIsOverdue(t *testing.T) {
	eachConsumer(t, func(t *testing.T, c consumer) {
		c.sendInOrder("first", "second")
		printed, out := newPipe(t)
		fillPipe(t, out)
		timeout := map[string]string{"queue": "--job-timeout=3s", "topic": "--handler-timeout=3s"}[c.work[0]]
		p, notes := c.spawnWorker(out, "echo result", timeout)
		require.Equal(t, "first", p.nextEvent())
		readUntil(t, notes, "is not being read")
		c.requireNext("second")

		c.sendInOrder("third")
		line, err := bufio.NewReader(printed).ReadString('\n')
		require.NoError(t, err)
		require.Equal(t, "result\n", strings.TrimLeft(line, "\x00"))
		require.Equal(t, "third", p.nextEvent())
	})
}

func TestStalledOutputStopsOnlyNewWork(t *testing.T) {
	t.Parallel()
	c := consumers["queue"](newShell(t))
	c.send("quiet", "quiet")
	printed, out := newPipe(t)
	fillPipe(t, out)
	script := `if [ "$LATCHKEY_JOB_GROUP" = quiet ]; then cat <&4; echo alive >&3; sleep 600; else echo result; fi`
	p, notes := c.spawnWorker(out, script, "--concurrency=2", "--drain=1ms")
	require.Equal(t, "quiet", p.nextEvent())
	c.must("", "queue", "push", "mail", "stalls", "--job-timeout=2s")
	require.Equal(t, "stalls", p.nextEvent())
	readUntil(t, notes, "is not being read")

	c.must("", "queue", "push", "mail", "waits", "--job-timeout=2s")
	<-time.After(3 * time.Second) // longer than the drain, and than that timeout, which must not use the only attempt
	p.finishCommand()
	require.Equal(t, "alive", p.nextEvent())

	_, err := bufio.NewReader(printed).ReadString('\n')
	require.NoError(t, err)
	require.Equal(t, "waits", p.nextEvent())
}

func TestLeftoverProcessWaitsForTheReader(t *testing.T) {
	eachConsumer(t, func(t *testing.T, c consumer) {
		c.sendInOrder("job")
		printed, out := newPipe(t)
		require.NoError(t, printed.SetReadDeadline(time.Now().Add(processPatience)))
		p, notes := c.spawnWorker(out, "head -c 500000 /dev/zero & sleep 600 &", "--grace=2s")
		p.nextEvent()
		readUntil(t, notes, "not stopped while its output waits")
		<-time.After(3 * time.Second) // longer than the grace
		_, err := io.CopyN(io.Discard, printed, 500_000)
		require.NoError(t, err)
		readUntil(t, notes, "stopped the processes that the command left running")
	})
}

func TestTimeoutStopsABlockedLeftoverProcess(t *testing.T) {
	t.Parallel()
	c := consumers["queue"](newShell(t))
	c.sendInOrder("job")
	// The process sleeps after its output, so it does not end merely because that is closed or discarded.
	const script = "(seq 500000; exec sleep 600) & echo start $! >&3"
	p, notes := c.spawnWorker(outputStates["stalled"](t), script, "--grace=2s", "--job-timeout=3s")
	require.Equal(t, "job", p.nextEvent())
	leftover := p.started()
	t.Cleanup(func() { _ = leftover.Kill() })
	readUntil(t, notes, "failed in attempt 1")
	clitest.AwaitExit(t, leftover.Pid)
}

func TestStalledOutputDoesNotOutlastTheDrain(t *testing.T) {
	eachConsumer(t, func(t *testing.T, c consumer) {
		c.sendInOrder("blocked")
		p, _ := c.spawnWorker(outputStates["stalled"](t), "seq 500000", "--drain=1ms")
		require.Equal(t, "blocked", p.nextEvent())
		p.signal(unix.SIGTERM)
		require.Equal(t, 143, p.exitCode())
		c.requireNext("blocked")

		for drain, hurried := range map[string]bool{"--drain=2s": false, "--drain=1h": true} {
			c.sendInOrder("succeeds", "next")
			p, notes := c.spawnWorker(outputStates["stalled"](t), "echo result; echo start $$ >&3", drain)
			require.Equal(t, "succeeds", p.nextEvent())
			clitest.AwaitExit(t, p.started().Pid)
			p.signal(unix.SIGTERM)
			if hurried {
				<-time.After(pastRepeatWindow)
				p.signal(unix.SIGTERM)
			}
			require.Equal(t, 143, p.exitCode())
			readUntil(t, notes, "output of commands is lost")
			c.requireNext("next")
		}
	})
}

func TestFailedOutputFailsNoCheck(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	for _, state := range []string{"full", "closed"} {
		args := parentNamed("render --check").args(t, os.Args[0], asCommand, "noisy")
		p := sh.spawn(outputStates[state](t), append(args, "--once")...)
		p.started()
		p.finishCommand()
		require.Equal(t, cmdutil.ExitOK, p.exitCode(), state)
	}
}

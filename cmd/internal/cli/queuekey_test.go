package cli

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// keyShell is a shell for the jobs of the queue "q". Their payloads are numbers.
type keyShell struct {
	*shell
	client *client.Client
}

func withKeyShell(t *testing.T, test func(*testing.T, keyShell)) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		test(t, keyShell{sh, fixture.NewClient(t, []string{sh.endpoints}, client.Config{})})
	})
}

// queue runs a queue command that must succeed.
func (s keyShell) queue(line string) string {
	s.t.Helper()
	return s.must("", strings.Fields("queue "+line)...)
}

// queueFails runs a queue command that must exit with the code, and returns its message.
func (s keyShell) queueFails(code int, line string) string {
	s.t.Helper()
	return s.fails(code, strings.Fields("queue "+line)...)
}

func (s keyShell) payloads() (payloads []string) {
	for _, job := range s.jobs("queue", "list", "q") {
		payloads = append(payloads, job.Job)
	}
	return payloads
}

func (s keyShell) open() *queue.Queue[int] {
	q, err := queue.Open[int](s.t.Context(), s.client, "q")
	require.NoError(s.t, err)
	return q
}

// work runs a worker until the test ends.
func (s keyShell) work(h queue.Handler[int]) {
	q := s.open()
	ctx, cancel := context.WithCancel(context.Background())
	stopped := make(chan error, 1)
	go func() { stopped <- q.Run(ctx, h, queue.WithConcurrency(4)) }()
	s.t.Cleanup(func() {
		cancel()
		assert.NoError(s.t, <-stopped)
	})
}

// queueLosingTheWrite runs a queue command that gets no response once it has changed a unique key.
func (s keyShell) queueLosingTheWrite(line string) (code int, output string) {
	holders := func() (ids string) {
		res, err := s.client.Get(context.Background(), "q/q/u/", client.Prefix())
		if err != nil {
			return err.Error()
		}
		for _, kv := range res.KVs {
			ids += string(kv.Value)
		}
		return ids
	}
	before := holders()
	var out strings.Builder
	a := s.app(nil, &out, &out)
	a.Dial = func(ctx context.Context, endpoint string) (net.Conn, error) {
		conn, err := dialInMemory(ctx, endpoint)
		if err != nil {
			return nil, err
		}
		return deafConn{conn, func() bool { return holders() != before }}, nil
	}
	code = run(s.t.Context(), a, strings.Fields("queue "+line))
	return code, out.String()
}

func TestJobByKeyIsMovedAndRemoved(t *testing.T) {
	withKeyShell(t, func(t *testing.T, sh keyShell) {
		first := sh.queue("push q 1 --unique=k --replace --delay=1h")
		sh.queue("push q 9 --unique=other --delay=1h")
		refusal := sh.queueFails(cmdutil.ExitError, "push q 2 --unique=k")
		require.Regexp(t, "held by job "+strings.TrimSpace(first)+"\n$", refusal)

		second := strings.TrimSpace(sh.must("2\n", "queue", "push", "q", "--lines", "--unique=k", "--replace", "--delay=2h"))
		require.ElementsMatch(t, []string{"2", "9"}, sh.payloads())
		job, err := sh.open().Get(t.Context(), queue.ID(second))
		require.NoError(t, err)
		require.WithinDuration(t, time.Now().Add(2*time.Hour), job.Due, time.Minute)

		require.Equal(t, "1\n", sh.queue("cancel q --unique=k"))
		require.Equal(t, []string{"9"}, sh.payloads())
		require.Contains(t, sh.queueFails(cmdutil.ExitError, "cancel q --unique=k"), `unique key "k": job is not in the queue`)
		require.Regexp(t, `^{"id":"[0-9a-f-]+"}\n$`, sh.queue("push q 3 --unique=k --replace -wjson"))
		require.JSONEq(t, `{"cancelled":1}`, sh.queue("cancel q --unique=k -wjson"))
	})
}

func TestJobByKeyNeedsItsQueue(t *testing.T) {
	withKeyShell(t, func(t *testing.T, sh keyShell) {
		byID := sh.queueFails(cmdutil.ExitError, "cancel q 8f14e45f-1")
		require.Equal(t, byID, sh.queueFails(cmdutil.ExitError, "cancel q --unique=k"))
		require.Empty(t, sh.queue("list"))
	})
}

func TestJobByKeyCompletion(t *testing.T) {
	withKeyShell(t, func(t *testing.T, sh keyShell) {
		sh.queue("create q")
		require.Equal(t, []string{"done", "start"}, sh.complete("queue push q --until="))
		require.Equal(t, []string{"q"}, sh.complete("queue cancel --unique=k q"))
	})
}

func TestJobByKeyIsStoppedWhileItRuns(t *testing.T) {
	withKeyShell(t, func(t *testing.T, sh keyShell) {
		started := make(chan int, 2)
		causes := make(chan error, 2)
		sh.work(func(ctx context.Context, j *queue.Job[int]) error {
			started <- j.Value
			<-ctx.Done()
			causes <- context.Cause(ctx)
			return nil
		})
		sh.queue("push q 1 --unique=k")
		require.Equal(t, 1, <-started)
		sh.queue("push q 2 --unique=k --replace")
		require.ErrorIs(t, <-causes, queue.ErrCancelled)
		require.Equal(t, 2, <-started)
		sh.queue("cancel q --unique=k")
		require.ErrorIs(t, <-causes, queue.ErrCancelled)
	})
}

func TestJobByKeyIsDebounced(t *testing.T) {
	withKeyShell(t, func(t *testing.T, sh keyShell) {
		started := make(chan int, 10)
		finish := make(chan struct{})
		sh.work(func(ctx context.Context, j *queue.Job[int]) error {
			started <- j.Value
			select {
			case <-finish:
			case <-ctx.Done():
				t.Errorf("job %d was stopped: %v", j.Value, context.Cause(ctx))
			}
			return nil
		})
		edit := func(payloads ...string) {
			for _, payload := range payloads {
				sh.queue("push q " + payload + " --unique=k --replace --until=start --group=k --delay=5s")
				bubble.Sleep(3 * time.Second)
			}
		}
		edit("1", "2", "3")
		require.Equal(t, 3, <-started)
		sh.queueFails(cmdutil.ExitError, "cancel q --unique=k") // the job has freed its key
		edit("4", "5")
		bubble.Sleep(10 * time.Second)
		require.Empty(t, started, "the next run waits for the first")
		close(finish)
		require.Equal(t, 5, <-started)
		bubble.Sleep(10 * time.Second)
		require.Empty(t, started)
		require.Empty(t, sh.payloads())
	})
}

func TestJobByKeyWithAWindowIsNotReplaced(t *testing.T) {
	withKeyShell(t, func(t *testing.T, sh keyShell) {
		_, err := sh.open().Enqueue(t.Context(), 1, queue.Unique("k", queue.Window(time.Hour)))
		require.NoError(t, err)
		require.Contains(t, sh.queueFails(cmdutil.ExitError, "push q 2 --unique=k --replace"), "before the window ends")
		require.Equal(t, []string{"1"}, sh.payloads())
	})
}

func TestJobByKeyUsageErrorsChangeNothing(t *testing.T) {
	withKeyShell(t, func(t *testing.T, sh keyShell) {
		for line, want := range map[string]string{
			"push q 1 --replace":                       "--replace needs --unique",
			"push q --lines --replace":                 "--replace needs --unique",
			"push q 1 --replace --unique=":             "--unique is empty",
			"push q 1 --until=start":                   "--until needs --unique",
			"push q 1 --unique=k --until=":             `--until "": choose done or start`,
			"push q 1 --unique=k --replace --until=1h": `--until "1h": choose done or start`,
			"push q 1 2 --unique=k --replace":          "--unique is for one job, not 2",
			"push q --lines --unique=k --replace":      "line 2: --unique is for one job",
			"cancel q":                                 "IDs or --unique=KEY",
			"cancel --unique=k":                        "takes the name of a queue",
			"cancel q --unique=":                       "--unique is empty",
			"cancel q 8f14e45f-1 --unique=k":           "--unique names the job by its key, and contradicts an ID",
			"cancel q --unique=k --group=g":            "unknown flag: --group",
		} {
			code, out, errOut := sh.run("1\n2\n", strings.Fields("queue "+line)...)
			assert.Equal(t, cmdutil.ExitUsage, code, line)
			assert.Contains(t, errOut, want, line)
			assert.Empty(t, out, line)
		}
		require.Empty(t, sh.must("", "get", "", "--prefix"))
	})
}

func TestJobByKeyCommandsCanBeRepeatedAfterALostResponse(t *testing.T) {
	withKeyShell(t, func(t *testing.T, sh keyShell) {
		sh.queue("push q 1 --unique=k")
		const replace = "push q 2 --unique=k --replace"
		code, output := sh.queueLosingTheWrite(replace)
		require.Equal(t, 3, code, output)
		require.Regexp(t, "^latchkey: .*it is safe to repeat the command.*\n$", output)
		require.NotContains(t, output, "check whether")
		sh.queue(replace)
		require.Equal(t, []string{"2"}, sh.payloads())

		code, output = sh.queueLosingTheWrite("cancel q --unique=k")
		require.Equal(t, 3, code, output)
		require.Regexp(t, "^latchkey: .*it is safe to repeat the command.*\n$", output)
		require.Empty(t, sh.payloads())

		code, output = sh.queueLosingTheWrite("push q 3 --unique=k")
		require.Equal(t, 3, code, output)
		require.Contains(t, output, "check whether it took effect")
	})
}

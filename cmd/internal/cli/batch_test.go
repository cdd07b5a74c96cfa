package cli

import (
	"context"
	"errors"
	"io"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// batchShell has the set "albums", whose jobs are in the queue "resize". Nothing runs until a test starts it.
type batchShell struct {
	*shell
	cluster *servertest.Cluster
	client  *client.Client
	albums  *batch.Set[string]
	resize  *queue.Queue[[]byte]
}

func newBatchShell(t *testing.T) *batchShell {
	cluster := servertest.One(t)
	c := cluster.Client()
	albums, err := batch.Open[string](t.Context(), c, "albums", batch.WithSealTimeout(time.Minute))
	require.NoError(t, err)
	resize, err := queue.Open[[]byte](t.Context(), c, "resize", queue.WithShards(1))
	require.NoError(t, err)
	return &batchShell{&shell{t, cluster.Endpoints()[0]}, cluster, c, albums, resize}
}

// startBatch seals a batch with a job for each key.
func (s *batchShell) startBatch(id string, keys ...string) {
	var items []batch.Item[[]byte]
	for _, key := range keys {
		items = append(items, batch.Item[[]byte]{Key: key, Value: []byte(key)})
	}
	s.startItems(id, items)
}

func (s *batchShell) startItems(id string, items []batch.Item[[]byte]) {
	ctx := s.t.Context()
	require.NoError(s.t, s.albums.Start(ctx, id, "", func(b *batch.Batch) error { return batch.AddAll(ctx, b, s.resize, items...) }))
}

// background runs f until the test ends.
func (s *batchShell) background(f func(context.Context) error) {
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(s.t, f(s.t.Context())) })
	s.t.Cleanup(running.Wait)
}

// runJobs starts a worker. A job whose key begins with "bad" becomes a dead letter, with the key as its error.
func (s *batchShell) runJobs() {
	s.background(func(ctx context.Context) error { return s.resize.Run(ctx, discardBadJobs) })
}

func discardBadJobs(_ context.Context, j *queue.Job[[]byte]) error {
	if key := string(j.Value); strings.HasPrefix(key, "bad") {
		return queue.Discard(errors.New(key))
	}
	return nil
}

// runFollowUps starts Run, and lets it catch up. OnFailure becomes a dead letter, with the batch's ID as its error.
func (s *batchShell) runFollowUps() {
	type job = queue.Job[batch.Ended[string]]
	s.background(func(ctx context.Context) error {
		return s.albums.Run(ctx, batch.FollowUp[string]{
			OnSuccess: func(context.Context, *job) error { return nil },
			OnFailure: func(_ context.Context, j *job) error { return queue.Discard(errors.New(j.Value.ID)) },
		})
	})
	bubble.Sleep(10 * time.Second)
}

// expect runs a batch command, and checks its exit code. out and errOut are regular expressions for its output.
func (s *batchShell) expect(line string, code int, out, errOut string) {
	s.t.Helper()
	gotCode, gotOut, gotErrOut := s.run("", strings.Fields("batch "+line)...)
	require.Equal(s.t, code, gotCode, "%s: %s", line, gotErrOut)
	require.Regexp(s.t, out, gotOut, line)
	require.Regexp(s.t, errOut, gotErrOut, line)
}

func (s *batchShell) revision() client.Revision {
	res, err := s.client.Get(s.t.Context(), "any")
	require.NoError(s.t, err)
	return res.Revision
}

const (
	noOutput  = `^$`
	noSweeper = `^latchkey: no process sweeps set "albums".*calls Run\n$`
)

func TestBatchList(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		require.JSONEq(t, `{"sets":[]}`, sh.must("", "batch", "list", "-wjson"))
		require.JSONEq(t, `{"batches":[]}`, sh.must("", "batch", "list", "albums", "-wjson"))
		sh.startBatch("empty")
		sh.startBatch("summer", "a", "b")
		sh.expect("list", 0, "^albums\n$", noOutput)
		sh.expect("list --namespace=other/", 0, noOutput, noOutput)
		sh.expect("list albums", 0, "summer", noSweeper)
		sh.runFollowUps()
		sh.expect("list albums", 0, "^summer\trunning\t2\t0\t0\nempty\tsucceeded\t0\t0\t0\n$", noOutput)
		sh.expect("list albums --limit=1", 0, "^summer.*\n$", "showing only the first 1")

		require.Equal(t, []string{"albums"}, sh.complete("batch list a"))
		require.Equal(t, []string{"empty", "summer"}, sh.complete("batch wait albums "))
		require.Equal(t, []string{"summer"}, sh.complete("batch cancel albums s"))
		require.Empty(t, sh.complete("queue get albums "))
	})
}

func TestBatchStatusShowsTheFollowUp(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.startBatch("summer", "a")
		sh.startBatch("winter", "bad")
		sh.expect("status albums summer", 0, "(?s)^state running\npending 1\n.*sweeper none\nfollow-up none\n$", noSweeper)
		sh.runJobs()
		sh.must("", "batch", "wait", "albums", "summer")
		sh.expect("status albums summer", 0, "follow-up ready\n", noSweeper)
		sh.runFollowUps()
		sh.expect("status albums summer", 0, `sweeper .+:\d+\nfollow-up finished\n$`, noOutput)
		sh.expect("status albums winter", 0, "follow-up dead\nfollow-up-job .+\nfollow-up-error .*winter\n$", `"albums.done".*queue redrive`)
	})
}

func TestBatchFailuresCanBeRedriven(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.startBatch("summer", "good", "bad1", "bad2")
		sh.expect("failures albums summer -wjson", 0, `^{"failures":\[\]}\n$`, noSweeper)
		sh.runJobs()
		sh.runFollowUps()
		sh.expect("failures albums summer", 0, `^(resize\t\S+\tdead\tbad\d\t.*bad\d\n){2}$`, noOutput)
		sh.expect("failures albums summer --limit=1", 0, "^.+\n$", "showing only the first 1")
		fields := strings.Fields(sh.must("", "batch", "failures", "albums", "summer"))
		require.Equal(t, "1\n", sh.must("", "queue", "redrive", fields[0], fields[1]))
	})
}

func TestBatchWaitExitsWithTheOutcome(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.startBatch("summer", "a", "b")
		sh.startBatch("winter", "a", "bad")
		require.ErrorIs(t, sh.albums.Start(t.Context(), "fall", "", func(*batch.Batch) error { return io.EOF }), io.EOF)
		began := time.Now()
		sh.expect("wait albums summer --wait=20s", 124, noOutput, `^latchkey: the wait timed out after 20s: .* 2 of 2 jobs pending\n$`)
		require.WithinDuration(t, began.Add(20*time.Second), time.Now(), time.Second)
		for _, wait := range []string{"-1s", "0", "1us", "50ms"} {
			sh.expect("wait albums fall --wait="+wait, 124, noOutput, `"fall" is unsealed`)
		}
		sh.runJobs()
		sh.expect("wait albums fall", 4, "^state abandoned\n", "not sealed")
		sh.expect("wait albums summer --wait=0", 0, "^state succeeded\npending 0\nsucceeded 2\nfailed 0\n", noOutput)
		for _, flags := range []string{"", "--wait=-1s", "--wait=0", "--wait=1us", "--wait=1h"} {
			sh.expect("wait albums winter -wjson "+flags, 4, `"state":"failed","pending":0,"succeeded":1,"failed":1`, "latchkey batch failures")
		}
	})
}

// The batch ends between two of the command's sweeps, and --wait expires before the second one.
func TestBatchWaitReportsAnEndJustBeforeItsLimit(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.startBatch("summer", "a")
		time.AfterFunc(29*time.Second, sh.runJobs)
		sh.expect("wait albums summer --wait=30s --timeout=100ms", 0, "^state succeeded\n", noOutput)
	})
}

func TestBatchWaitOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.startBatch("summer", "a")
		var waits sync.WaitGroup
		waits.Go(func() { sh.expect("wait albums summer", 0, "^state succeeded\n", "level=WARN") })
		waits.Go(func() { sh.expect("wait albums summer --wait=1h", 0, "^state succeeded\n", "level=WARN") })
		waits.Go(func() { sh.expect("wait albums summer --wait=20s", 124, noOutput, "timed out.*is a member running") })
		bubble.Sleep(time.Second)
		sh.cluster.Kill(0)
		bubble.Sleep(2 * time.Minute)
		sh.cluster.Restart(0)
		sh.runJobs()
		waits.Wait()
	})
}

func TestSignalEndsOnlyTheWaitForABatch(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.startBatch("summer", "a")
		for _, line := range []string{"batch wait albums summer", "batch wait albums summer --wait=1h"} {
			ctx, interrupt := context.WithCancelCause(t.Context())
			time.AfterFunc(time.Minute, func() { interrupt(cmdutil.Interrupted{Signal: syscall.SIGTERM}) })
			var out strings.Builder
			require.Equal(t, 143, run(ctx, sh.app(nil, &out, &out), strings.Fields(line)))
			require.Empty(t, out.String())
		}
		sh.expect("status albums summer", 0, "^state running\n", noSweeper)
	})
}

func TestBatchCancel(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.startBatch("summer", "a", "b")
		sh.expect("cancel albums summer", 0, "^batch summer is canceled\n$", noSweeper)
		require.Empty(t, sh.must("", "queue", "list", "resize"))
		sh.expect("wait albums summer", 4, "^state canceled\n", "canceled")
		sh.expect("cancel albums summer -wjson", 0, `"state":"canceled"`, noOutput)

		sh.startBatch("empty")
		sh.must("", "batch", "wait", "albums", "empty")
		sh.expect("cancel albums empty", 1, noOutput, "already ended: its state is succeeded")
	})
}

func TestBatchCommandsRefuseBadArgumentsAndWriteNothing(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.startBatch("summer", "a")
		before := sh.revision()
		sh.expect("stats", 2, noOutput, `did you mean "status"`)
		sh.expect("list --limit=5", 2, noOutput, "--limit has no effect without a SET")
		sh.expect("list albums --limit=-1", 2, noOutput, "--limit -1 is negative")
		sh.expect("list album", 1, noOutput, `"album".*batch list prints the sets`)
		require.Empty(t, sh.complete("batch wait album "))
		for _, command := range []string{"status", "failures", "wait", "wait --wait=0", "cancel", "retry"} {
			sh.expect(command+" albums", 2, noOutput, "takes SET and ID, not 1 argument")
			sh.expect(command+" album summer", 1, noOutput, `"album".*batch list prints the sets`)
			sh.expect(command+" albums sumer", 1, noOutput, `"sumer".*batch list SET prints the batches`)
			sh.expect(command+" a//b summer", 1, noOutput, `"a//b.* must `)
			sh.expect(command+" albums \xff", 1, noOutput, `"\\xff".*UTF-8`)
			sh.expect(command+" albums "+strings.Repeat("x", 4097), 1, noOutput, `"xxx.*4,?096`)
			emptyID := append(strings.Fields("batch "+command), "albums", "")
			require.Regexp(t, `"".* must `, sh.fails(cmdutil.ExitError, emptyID...))
		}
		require.Equal(t, before, sh.revision())
	})
}

func TestBatchCommandsWithAReadOnlyRole(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.startBatch("summer", "a")
		sh.startBatch("winter", "a")
		require.NoError(t, sh.albums.Cancel(t.Context(), "winter"))
		sh.fails(cmdutil.ExitBatchFailed, "batch", "wait", "albums", "winter")
		sh.addUser("read batch/")
		sh.expect("list --user=ann:p", 0, "^albums\n$", noOutput)
		sh.expect("list albums --user=ann:p", 0, "^summer.*\nwinter.*\n$", noSweeper)
		sh.expect("failures albums winter --user=ann:p", 0, "\tremoved\ta\t", noOutput)
		sh.expect("status albums winter --user=ann:p", 0, "follow-up unknown\n", "permission denied")
		sh.expect("wait albums winter --user=ann:p", 4, "^state canceled\n", "canceled")
		sh.expect("wait albums summer --user=ann:p --wait=1m", 1, noOutput, "permission denied")
		sh.expect("cancel albums summer --user=ann:p", 1, noOutput, "permission denied")
		sh.must("", "--user=root:r", "role", "grant-permission", "a", "read", "q/", "--prefix")
		sh.expect("status albums winter --user=ann:p", 0, "follow-up ready\n", noSweeper)
	})
}

func TestBatchCommandsPrintOnlyText(t *testing.T) {
	t.Parallel()
	const id = "a/%s\x1b[2J\u009b\u202e\r\nforged"
	const key = "bad\xff" + id
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		requireText := func(code int, args ...string) {
			for _, output := range cmdutil.Outputs {
				got, out, errOut := sh.run("", append([]string{"--output=" + output, "batch"}, args...)...)
				require.Equal(t, code, got, "%q: %s", args, errOut)
				printed := out + errOut
				require.Contains(t, printed, "[2J", "%q", args)
				require.NotRegexp(t, "[\x1b\u009b\u202e\r]|\nforged", printed)
				require.True(t, utf8.ValidString(printed), "%q", printed)
			}
		}
		sh.startBatch(id, key)
		sh.startBatch(id+"2", key)
		sh.allowRetry()
		sh.startBatch(id+"4", key)
		requireText(0, "cancel", "albums", id+"2")
		requireText(124, "wait", "albums", id, "--wait=0")
		requireText(0, "status", "albums", id+"4")
		sh.runJobs()
		sh.runFollowUps()
		requireText(0, "list", "albums")
		requireText(0, "status", "albums", id)
		requireText(0, "failures", "albums", id)
		requireText(4, "wait", "albums", id)
		requireText(1, "cancel", "albums", id)
		requireText(1, "status", "albums", id+"3")
		requireText(1, "list", key)
		require.Contains(t, sh.must("", "batch", "failures", "albums", id), "\tdead\t"+strconv.Quote(key)+"\t")
		require.NotRegexp(t, "[\x1b\u009b\u202e\r]|\nforged", sh.fails(0, "queue", "dead", "resize"))
		requireText(1, "retry", "albums", id)
		requireText(1, "delete", "albums", id)
		requireText(0, "delete", "albums", id+"3")
		sh.must("", "queue", "pause", "resize")
		sh.must("", "queue", "purge", "albums.done", "--state=dead")
		requireText(0, "retry", "albums", id+"4")
		require.Empty(t, sh.complete("batch status albums "))
	})
}

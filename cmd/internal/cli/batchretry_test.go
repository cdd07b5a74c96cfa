package cli

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// allowRetry sets AllowRetry for the batches that are started from now on.
func (s *batchShell) allowRetry() {
	albums, err := batch.Open[string](s.t.Context(), s.client, "albums", batch.AllowRetry())
	require.NoError(s.t, err)
	s.albums = albums
}

// fail ends a batch with a failure, and drops its follow-up. runJobs must have been called.
func (s *batchShell) fail(id string) {
	s.fails(cmdutil.ExitBatchFailed, "batch", "wait", "albums", id)
	s.must("", "queue", "purge", "albums.done")
}

// firstFailure returns the ID of a batch's first failed job.
func (s *batchShell) firstFailure(id string) string {
	_, out, errOut := s.run("", "batch", "failures", "albums", id)
	require.NotEmpty(s.t, out, errOut)
	return strings.Fields(out)[1]
}

// addUser enables authentication, with the user ann:p. A grant is a permission and a prefix.
func (s *batchShell) addUser(grants ...string) {
	require.NoError(s.t, s.client.Close())
	lines := []string{"user add root:r", "role add root", "user grant-role root root", "user add ann:p", "role add a", "user grant-role ann a"}
	for _, grant := range grants {
		lines = append(lines, "role grant-permission a "+grant+" --prefix")
	}
	for _, line := range append(lines, "auth enable") {
		s.must("", strings.Fields(line)...)
	}
}

// runJobsUntilStopped is runJobs for a worker that the test stops.
func (s *batchShell) runJobsUntilStopped() (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	stopped := make(chan error, 1)
	go func() { stopped <- s.resize.Run(ctx, discardBadJobs) }()
	return func() {
		cancel()
		require.NoError(s.t, <-stopped)
	}
}

func TestBatchRetryLeadsToSuccess(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.allowRetry()
		sh.startBatch("summer", "good", "bad1", "bad2")
		stop := sh.runJobsUntilStopped()
		sh.fail("summer")
		sh.expect("status albums summer", 0, "\nretryable true\nsweeper", "latchkey batch retry albums summer runs")
		sh.expect("list albums -wjson", 0, `"retryable":true`, noOutput)
		require.Equal(t, []string{"summer"}, sh.complete("batch retry albums s"))
		sh.expect("retry albums summer", 0, "^batch summer is retried: 2 jobs redriven\n$", noSweeper)
		sh.fail("summer")
		stop()

		sh.expect("retry albums summer -wjson", 0, `^{"id":"summer","state":"running",.*"redriven":2}\n$`, noSweeper)
		sh.expect("retry albums summer -wtable", 0, "^batch summer is retried: 0 jobs redriven\n$", noSweeper)
		sh.background(func(ctx context.Context) error {
			return sh.resize.Run(ctx, func(context.Context, *queue.Job[[]byte]) error { return nil })
		})
		sh.expect("wait albums summer", 0, "^state succeeded\npending 0\nsucceeded 3\nfailed 0\n", noOutput)
		sh.expect("retry albums summer", 0, "^batch summer has succeeded, and is left alone\n$", noOutput)
		sh.expect("retry albums summer -wjson", 0, `"state":"succeeded",.*"redriven":0}`, noOutput)
	})
}

func TestBatchRetryOfAnOpenBatch(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		items := []batch.Item[[]byte]{
			{Key: "bad", Value: []byte("bad")},
			{Key: "late", Opts: []queue.EnqueueOption{queue.Delay(time.Hour)}},
		}
		sh.startItems("plain", items)
		sh.allowRetry()
		sh.startItems("summer", items)
		sh.runJobs()
		sh.runFollowUps()
		require.NotEmpty(t, sh.must("", "queue", "dead", "resize"), "a redrive helps an open batch, so there is no note")
		sh.expect("retry albums summer", 0, "^batch summer is retried: 1 job redriven\n$", noOutput)
		sh.expect("retry albums plain", 1, noOutput, "cannot be retried.*latchkey batch failures albums plain.*latchkey queue redrive QUEUE ID")
	})
}

func TestBatchRefusalsSayWhatToType(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.startBatch("plain", "bad")
		sh.allowRetry()
		sh.startBatch("summer", "bad")
		sh.startBatch("winter", "a")
		require.ErrorIs(t, sh.albums.Start(t.Context(), "fall", "", func(*batch.Batch) error { return io.EOF }), io.EOF)
		sh.expect("retry albums fall", 1, noOutput, "not finished.*Create or Start.*latchkey batch cancel albums fall\n$")
		sh.expect("delete albums winter", 1, noOutput, "not finished.*latchkey batch wait albums winter.*latchkey batch cancel albums winter cancels\n$")
		require.NoError(t, sh.albums.Cancel(t.Context(), "winter"))
		sh.expect("delete albums winter", 1, noOutput, "latchkey batch wait albums winter waits for its end\n$")
		sh.expect("retry albums winter", 1, noOutput, "latchkey batch wait albums winter .*latchkey batch delete albums winter")

		sh.runJobs()
		sh.fails(cmdutil.ExitBatchFailed, "batch", "wait", "albums", "summer")
		sh.expect("retry albums summer", 1, noOutput, `not finished.*calls Run.*latchkey queue cancel albums\.done \S+ drops`)
		sh.runFollowUps()
		for _, id := range []string{"plain", "winter"} {
			sh.expect("retry albums "+id, 1, noOutput, "cannot be retried.*latchkey batch delete albums "+id+" frees")
		}
		refusal := sh.fails(cmdutil.ExitError, "batch", "delete", "albums", "summer")
		require.Contains(t, refusal, "latchkey queue redrive albums.done ")
		_, advice, _ := strings.Cut(refusal, "and latchkey ")
		sh.must("", strings.Fields(advice)[:4]...)

		sh.must("", "queue", "purge", "resize", "--state=dead")
		sh.expect("retry albums summer", 1, noOutput, "cannot be retried.*latchkey batch delete albums summer frees")
		sh.expect("delete albums summer", 0, "^1\n$", noOutput)
	})
}

func TestBatchDelete(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.startBatch("summer")
		sh.startBatch("winter", "bad")
		sh.runJobs()
		sh.must("", "batch", "wait", "albums", "summer")
		sh.fail("winter")
		before := sh.revision()
		sh.expect("delete albums", 2, noOutput, "takes SET and ID")
		sh.expect("delete album summer", 1, noOutput, `"album".*batch list prints the sets`)
		sh.expect("delete a//b summer", 1, noOutput, `"a//b.* must `)
		sh.expect("delete albums sumer", 0, "^0\n$", `nothing was deleted.*"sumer".*latchkey batch list albums`)
		require.Equal(t, before, sh.revision())

		sh.expect("delete albums summer", 0, "^1\n$", noOutput)
		sh.expect("delete albums winter -wjson", 0, `^{"deleted":1}\n$`, noOutput)
		sh.expect("list", 0, noOutput, noOutput)
		require.Empty(t, sh.must("", "queue", "dead", "resize"))
		before = sh.revision()
		sh.expect("delete albums winter -wjson", 0, `^{"deleted":0}\n$`, "nothing was deleted")
		sh.expect("delete albums \xff", 1, noOutput, `"\\xff".*UTF-8`)
		require.Equal(t, before, sh.revision())
		sh.startBatch("winter", "good")
		sh.expect("wait albums winter", 0, "^state succeeded\n", noOutput)
	})
}

// deafConn loses every response from the moment at which isDeaf reports true.
type deafConn struct {
	net.Conn
	isDeaf func() bool
}

func (c deafConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err == nil && c.isDeaf() {
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}

// runLosingTheWrite runs a batch command that gets no response to its first write, nor to any later request.
func (s *batchShell) runLosingTheWrite(line string) (code int, output string) {
	before := s.revision()
	var out strings.Builder
	a := s.app(nil, &out, &out)
	a.Dial = func(ctx context.Context, endpoint string) (net.Conn, error) {
		conn, err := dialInMemory(ctx, endpoint)
		if err != nil {
			return nil, err
		}
		return deafConn{conn, func() bool { return s.revision() != before }}, nil
	}
	code = run(s.t.Context(), a, strings.Fields("batch "+line))
	return code, out.String()
}

func TestBatchCommandsCanBeRepeatedAfterALostResponse(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.allowRetry()
		sh.startBatch("summer", "bad")
		sh.runJobs()
		sh.fail("summer")
		code, output := sh.runLosingTheWrite("retry albums summer")
		require.Equal(t, 3, code, output)
		require.Regexp(t, "^latchkey: .*0 jobs redriven.*repeat latchkey batch retry albums summer\n$", output)
		sh.expect("wait albums summer --wait=0", 124, noOutput, "no pending job.*repeat latchkey batch retry albums summer\n$")
		sh.expect("delete albums summer", 1, noOutput, "a retry keeps it open.*latchkey batch retry albums summer finishes")
		sh.expect("retry albums summer", 0, "1 job redriven", noSweeper)

		sh.fail("summer")
		code, output = sh.runLosingTheWrite("delete albums summer")
		require.Equal(t, 3, code, output)
		require.Regexp(t, "^latchkey: .*repeat latchkey batch delete albums summer\n$", output)
		sh.expect("delete albums summer", 0, "^[01]\n$", "")
		sh.expect("list", 0, noOutput, noOutput)
	})
}

func TestHintsForTheDeadJobsOfAnEndedBatch(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.allowRetry()
		sh.startBatch("summer", "bad1", "bad2")
		sh.startBatch("two\nlines", "bad")
		sh.startBatch("$(date) now", "bad")
		sh.startBatch("--all", "bad")
		sh.startItems("lossy", []batch.Item[[]byte]{
			{Key: "bad", Value: []byte("bad")},
			{Key: "late", Opts: []queue.EnqueueOption{queue.TTL(time.Second)}},
		})
		bubble.Sleep(2 * time.Second)
		sh.runJobs()
		sh.runFollowUps()
		advice := map[string]string{
			"summer":      "latchkey batch retry albums summer runs",
			"$(date) now": `latchkey batch retry albums '\$\(date\) now' runs`,
			"two\nlines":  `latchkey batch retry albums \$'two\\012lines' runs`,
			"--all":       "latchkey batch retry -- albums --all runs",
			"lossy":       `its job "late" of queue "resize" has expired: latchkey batch delete albums lossy frees`,
		}
		for id, want := range advice {
			require.Regexp(t, want, sh.fails(0, "batch", "failures", "--", "albums", id))
			require.Regexp(t, want, sh.fails(cmdutil.ExitBatchFailed, "batch", "wait", "--", "albums", id))
		}
		const note = `^latchkey: batch "summer" of set "albums" has ended.*OnSuccess does not follow.*batch retry albums summer.*\n$`
		for _, command := range []string{"dead", "get", "redrive"} {
			require.Regexp(t, note, sh.fails(0, "queue", command, "resize", sh.firstFailure("summer")))
		}
		bubble.Sleep(time.Second)
		for _, line := range []string{"queue dead resize", "queue redrive resize --all"} {
			notes := sh.fails(0, strings.Fields(line)...)
			require.Equal(t, len(advice), strings.Count(notes, "\n"), notes)
			for _, want := range advice {
				require.Regexp(t, want, notes)
			}
		}

		sh.startBatch("sixth", "bad")
		bubble.Sleep(10 * time.Second)
		require.Regexp(t, `^(.*has ended.*\n){5}.*only the first 5 batches.*\n$`, sh.fails(0, "queue", "dead", "resize"))
	})
}

func TestHintsRepeatTheNamespace(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		stage := sh.cluster.Client().Namespace("stage/")
		albums, err := batch.Open[string](t.Context(), stage, "albums")
		require.NoError(t, err)
		require.ErrorIs(t, albums.Create(t.Context(), "fall", "", func(*batch.Batch) error { return io.EOF }), io.EOF)
		sh.expect("delete albums fall --namespace=stage/", 1, noOutput, "latchkey batch cancel --namespace=stage/ albums fall\n$")
	})
}

func TestScriptsGetNoHintsWithoutAllowRetry(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		for i := range 6 {
			sh.startBatch(fmt.Sprint("plain", i), "bad")
		}
		sh.runJobs()
		sh.runFollowUps()
		const advice = "without AllowRetry.*latchkey batch delete albums plain0 frees"
		sh.expect("status albums plain0", 0, "Z\nsweeper", "^latchkey: the follow-up is a dead letter.*\n$")
		sh.expect("wait albums plain0", cmdutil.ExitBatchFailed, "^state failed\n", advice)
		sh.must("", "batch", "failures", "albums", "plain0")
		sh.must("", "queue", "get", "resize", sh.firstFailure("plain0"))
		sh.must("", "queue", "dead", "resize")
		require.Equal(t, "6\n", sh.must("", "queue", "redrive", "resize", "--all"))

		sh.startItems("open", []batch.Item[[]byte]{{Key: "late", Opts: []queue.EnqueueOption{queue.Delay(time.Hour)}}})
		sh.must("", "batch", "status", "albums", "open", "-wtable")
	})
}

func TestBatchAdviceWithoutPermission(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.allowRetry()
		sh.startBatch("summer", "bad")
		stop := sh.runJobsUntilStopped()
		sh.fail("summer")
		stop()
		sh.startBatch("winter", "a")
		sh.addUser("read batch/")
		for _, command := range []string{"retry", "delete"} {
			sh.expect(command+" albums summer --user=ann:p", 1, noOutput, `permission denied.*"batch/albums/", "q/albums.done/".*role grant-permission`)
		}
		sh.expect("status albums winter --user=ann:p", 0,
			"waits-for-queue resize\t1\tunknown\nwaits-for-job resize\t\\S+\tunknown\ta\n", "cannot read all.*permission denied")

		sh.must("", strings.Fields("--user=root:r role revoke-permission a batch/ --prefix")...)
		sh.must("", strings.Fields("--user=root:r role grant-permission a readwrite q/ --prefix")...)
		require.NotEmpty(t, sh.must("", "--user=ann:p", "queue", "dead", "resize"))
		require.Equal(t, "1\n", sh.must("", "--user=ann:p", "queue", "redrive", "resize", "--all"))
		for _, command := range []string{"retry", "delete"} {
			sh.expect(command+" albums summer --user=ann:p", 1, noOutput, "permission denied.*role grant-permission")
		}
	})
}

func TestBatchStatusShowsWhatItWaitsFor(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.allowRetry()
		sh.startItems("summer", []batch.Item[[]byte]{
			{Key: "a", Value: []byte("fail")},
			{Key: "b", Opts: []queue.EnqueueOption{queue.Delay(time.Hour)}},
			{Key: "c", Value: []byte("succeed")},
			{Key: "d", Value: []byte("succeed")},
		})
		requireWaits := func(condition string, jobs ...string) {
			t.Helper()
			want := "Z\nwaits-for-queue resize\t4\t" + condition + "\n"
			for _, job := range jobs {
				want += "waits-for-job resize\t\\S+\t" + job + "\n"
			}
			sh.expect("status albums summer", 0, want+"sweeper", noSweeper)
		}
		requireWaits("no-worker", "ready\ta", "delayed\tb", "ready\tc")

		jobs, release, err := sh.resize.Receive(t.Context(), 1)
		require.NoError(t, err)
		require.NoError(t, jobs[0].Finish(t.Context(), queue.Retry(io.EOF, time.Hour)))
		release()
		stop := sh.runJobsUntilStopped()
		bubble.Sleep(time.Second)
		requireWaits("has-workers", "retrying\ta", "delayed\tb", "gone\tc")
		sh.must("", "queue", "pause", "resize")
		requireWaits("paused", "retrying\ta", "delayed\tb", "gone\tc")
		sh.expect("status albums summer -wtable", 0, "FOLLOW-UP\n.* none\n$", `waits for 4 jobs in queue "resize" \(paused; job "a" is retrying`)
		sh.expect("status albums summer -wjson", 0, `"state":"retrying","due":"2027-01-01T01:00.*","last_error":".*EOF"`, noSweeper)
		stop()
		sh.must("", "queue", "delete", "resize")
		requireWaits("deleted", "gone\ta", "gone\tb", "gone\tc")
	})
}

func TestBatchStatusShowsOnlyTheFirstQueues(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newBatchShell(t)
		sh.allowRetry()
		ctx := t.Context()
		require.NoError(t, sh.albums.Create(ctx, "summer", "", func(b *batch.Batch) error {
			for i := range 11 {
				q, err := queue.Open[int](ctx, sh.client, fmt.Sprintf("q%02d", i), queue.WithShards(1))
				require.NoError(t, err)
				require.NoError(t, batch.Add(ctx, b, q, "key", i))
			}
			return nil
		}))
		sh.expect("status albums summer", 0, "Z\n(waits-for-queue q0.*\nwaits-for-job q0.*\n){10}sweeper", "only the first 10 queues")
		sh.expect("wait albums summer --wait=0", 124, noOutput, `waits for 1 job in queue "q00" \(no-worker; job "key" is ready\).*more queues`)
	})
}

package cli

import (
	"bufio"
	"context"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/clitest"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

// fails runs a command line that must exit with code, and returns its standard error.
func (s *shell) fails(code int, args ...string) string {
	s.t.Helper()
	got, _, errOut := s.run("", args...)
	require.Equal(s.t, code, got, "%q: %s", args, errOut)
	return errOut
}

func TestHabitsOfEtcdctl(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.must("", "set", "k", "v", "--ttl", "0")
	for _, line := range []string{
		"--endpoints=127.0.0.1:1,," + sh.endpoints + " -w json get k", "--insecure-skip-tls-verify -wjson get k",
		"--command-timeout 9s --write-out=JSON get k", "get k --write-out json",
		"--dial-timeout 3s --keepalive-time=2s get k --keepalive-timeout=6s -w json",
	} {
		out := sh.must("", strings.Fields(line)...)
		require.Contains(t, out, `"value":"v"`, line)
		require.NotContains(t, out, "lease", line)
	}
	require.Contains(t, sh.must("", "--endpoints=a:1", "version"), "latchkey ")
	require.Contains(t, sh.must("", "-v"), "latchkey ")
	sh.must("", "--timeout=9s", "lock", "l", "--ttl", "10", "--", "true")
	require.Contains(t, sh.must("", "member", "add", "n2", "http://127.0.0.1:1", "--learner"), "n2=http://127.0.0.1:1")
}

func TestNamespaceAndDenial(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	for _, line := range []string{
		"user add root:r", "role add root", "user grant-role root root", "user add ann:p", "role add a",
		"role grant-permission a readwrite a/ --prefix", "user grant-role ann a", "auth enable",
	} {
		sh.must("", strings.Fields(line)...)
	}
	sh.must("", "--user=ann:p", "--namespace=a/", "queue", "push", "q", "job")
	sh.must("", "--user=ann:p", "--namespace=a/", "put", "k", "v")
	require.Equal(t, "a/k\nv\n", sh.must("", "--user=ann:p", "get", "a/k"))
	require.Regexp(t, `put "k" .*permission denied.*--namespace`, sh.fails(cmdutil.ExitError, "--user=ann:p", "put", "k", "v"))
	require.Regexp(t, `get all keys .*permission denied`, sh.fails(cmdutil.ExitError, "--user=ann:p", "ls"))
	require.Contains(t, sh.fails(cmdutil.ExitError, "--user=ann:p", "--namespace=b/", "mk", "k", "v"), `"b/k"`)
	require.Contains(t, sh.fails(cmdutil.ExitError, "--user=ann:p", "--namespace=b/", "watch", "k"), `"b/k"`)
}

// Each line is handled when it arrives, and a signal ends a command that waits for input.
func TestInputStreamsUntilASignal(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	for line, streams := range map[string]bool{
		"queue push q --lines": true, "topic pub t --unlimited": true, "queue push q": false, "put k -": false, "txn": false,
	} {
		in, feed := io.Pipe()
		printed, out := io.Pipe()
		ctx, cancel := context.WithCancelCause(t.Context())
		code := make(chan int)
		go func() { code <- run(ctx, sh.app(in, out, io.Discard), strings.Fields(line)) }()
		_, err := io.WriteString(feed, "\n")
		require.NoError(t, err)
		if streams {
			_, err = io.WriteString(feed, "a\n")
			require.NoError(t, err)
			require.True(t, bufio.NewScanner(printed).Scan(), line)
		}
		cancel(cmdutil.Interrupted{Signal: syscall.SIGTERM})
		require.Equal(t, 143, <-code, line)
		require.NoError(t, feed.Close())
	}
}

func TestQueuesAndTopicsReadLinesAlike(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	const input = "\ufeffa\r\n\r\n \t\r\nb\r\n"
	sh.must("", "queue", "create", "q", "--shards=1")
	require.Len(t, strings.Fields(sh.must(input, "queue", "push", "q", "--lines")), 2)
	require.Len(t, strings.Fields(sh.must(input, "topic", "pub", "t", "--unlimited")), 2)
	require.Equal(t, "ab", sh.must("", "queue", "work", "q", "--max=2", "--prefetch=1", "--", "cat"))
	require.Equal(t, "a\nb\n", sh.must("", "topic", "sub", "t", "--earliest", "--count=2"))
}

func TestQueueCommandsSayWhatHappened(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	require.Contains(t, sh.fails(cmdutil.ExitOK, "queue", "create", "q", "--priorities=2", "--shards=0"), "--shards=0 is the same as leaving")
	require.Contains(t, sh.fails(cmdutil.ExitError, "queue", "create", "q", "--shards=3"), "other settings")
	require.Equal(t, "q\n", sh.must("", "queue", "list"))
	ids := strings.Fields(sh.must("", "queue", "push", "q", "a", "b"))
	require.Contains(t, sh.fails(cmdutil.ExitOK, "queue", "list", "q", "--limit=1"), "only the first 1")
	sh.must("", "queue", "list", "q", "--limit=2")

	script := filepath.Join(t.TempDir(), "script")
	require.Contains(t, sh.fails(cmdutil.ExitNotFound, "queue", "work", "q", "--attempts=1", "--", script), script)
	require.NoError(t, os.WriteFile(script, []byte("#!/bin/sh\r\n"), 0o700))
	require.Contains(t, sh.fails(cmdutil.ExitNotFound, "queue", "work", "q", "--attempts=1", "--", script), "line endings")
	require.Empty(t, sh.jobs("queue", "dead", "q"))

	require.Contains(t, sh.fails(cmdutil.ExitError, "queue", "redrive", "q", ids[0]), "not a dead letter")
	sh.fails(cmdutil.ExitError, "queue", "dead", "q", "nosuch", "--purge")
	require.Contains(t, sh.fails(cmdutil.ExitOK, "queue", "work", "q", "--max=2", "--attempts=1", "--job-timeout=20ms", "--", "sleep", "60"), "timed out")
	require.Len(t, sh.jobs("queue", "dead", "q", ids[0]), 1)
}

func TestTopicGroupCommands(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	offsets := strings.Fields(sh.must("a\nbad\nc\n", "topic", "pub", "t", "--unlimited", "--message-key=k"))
	code, out, errOut := sh.run("", "topic", "sub", "t", "--group=g", "--earliest", "--count=1")
	require.Equal(t, cmdutil.ExitOK, code)
	require.Equal(t, "a\n", out)
	require.Equal(t, "latchkey: creating group \"g\", which does not exist\n", errOut)
	lines, stop := sh.begin("topic", "work", "t", "g", "--", "/bin/sh", "-c", `m=$(cat); [ $m = bad ] && exit 65; echo $m`)
	require.True(t, lines.Scan())
	require.Equal(t, "latchkey: message "+offsets[1]+" failed in attempt 1: exit code 65", lines.Text())
	require.True(t, lines.Scan())
	rest := []string{lines.Text()}
	require.True(t, lines.Scan())
	rest = append(rest, lines.Text())
	require.Contains(t, rest, "c")
	require.Contains(t, strings.Join(rest, "\n"), "message became a dead letter")
	stop()
	require.Equal(t, offsets[1]+"\tbad\texit code 65\n", sh.must("", "topic", "dead", "t", "g"))
	require.Contains(t, sh.fails(cmdutil.ExitError, "topic", "redrive", "t", "g", offsets[0]), "not found")
	require.Equal(t, "1\n", sh.must("", "topic", "redrive", "t", "g", offsets[1]))
	require.Equal(t, "0\n", sh.must("", "topic", "dead", "t", "g", "--purge"))
	require.Equal(t, "bad\n", sh.must("", "topic", "sub", "t", "--group=g", "--count=1"))
	for _, args := range [][]string{{"topic", "delete", "t", "g"}, {"topic", "delete", "t"}} {
		sh.must("", args...)
		require.Contains(t, sh.fails(cmdutil.ExitError, args...), "not found")
	}
}

func TestTryNamesTheHolder(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	for _, line := range []string{"lock l --owner=ann", "rwlock r --owner=ann", "semaphore s --limit=1 --owner=ann"} {
		pipe := clitest.FIFO(t)
		lines, _ := sh.begin(append(strings.Fields(line), "--", "/bin/sh", "-c", "echo running; read x <"+pipe)...)
		require.True(t, lines.Scan())
		words := strings.Fields(line)
		require.Contains(t, sh.fails(cmdutil.ExitNotAcquired, append(words[:len(words)-1], "--try", "--", "true")...), "ann")
		require.NoError(t, os.WriteFile(pipe, []byte("\n"), 0))
		require.False(t, lines.Scan())
	}
}

func TestSignalEndsTheWaitForAConfigFile(t *testing.T) {
	pipe := clitest.FIFO(t)
	ctx, cancel := context.WithCancelCause(t.Context())
	code := make(chan int)
	go func() {
		code <- run(ctx, &cmdutil.App{Out: io.Discard, ErrOut: io.Discard}, []string{"server", "--config-file=" + pipe})
	}()
	feed, err := os.OpenFile(pipe, os.O_WRONLY, 0) // returns when the server reads
	require.NoError(t, err)
	cancel(cmdutil.Interrupted{Signal: syscall.SIGTERM})
	require.Equal(t, 143, <-code)
	require.NoError(t, feed.Close())
}

// The library's errors name its options; a user of the command line needs the flag.
func TestHintsNameWhatToType(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.must("", "topic", "pub", "t", "a", "--unlimited")
	require.Contains(t, sh.fails(cmdutil.ExitOK, "topic", "pub", "t", "a", "--max-age=1h"), "topic trim")
	require.Contains(t, sh.fails(cmdutil.ExitError, "topic", "pub", "t", "a", "--partitions=3"), "--partitions")
	require.Contains(t, sh.fails(cmdutil.ExitFailed, "semaphore", "s", "--", "true"), "--limit")
	sh.must("", "put", "/registry/namespaces/kube-system", "x")
	sh.must("", "put", "compact_rev_key", "1")
	require.Contains(t, sh.fails(cmdutil.ExitError, "queue", "push", "q", "a"), "--beside-kubernetes")
	require.Contains(t, sh.fails(cmdutil.ExitError, "topic", "pub", "u", "a", "--unlimited"), "--beside-kubernetes")
	missing := "unix://" + filepath.Join(t.TempDir(), "none")
	for _, line := range []string{"status", "defrag", "endpoint hashkv"} {
		args := append(strings.Fields(line), "--timeout=100ms", "--endpoints="+missing)
		require.Contains(t, sh.fails(cmdutil.ExitError, args...), "is a member running at "+missing+"?")
	}
}

func TestValuesFromFiles(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.must("", "put", "k", "v", "--namespace=a/\r", "--ttl= 60\r", "--endpoints="+sh.endpoints+" "+sh.endpoints)
	require.Equal(t, "a/k\nv\n", sh.must("", "get", "a/k"))
	sh.must("", "put", "k", "v", "--ttl=0\r")
	sh.must("", "lease", "revoke", strings.Fields(sh.must("", "lease", "grant", "60\r"))[1]+"\r")
	require.Contains(t, sh.fails(cmdutil.ExitError, "member", "promote", "12ab\r"), "not found")
}

func TestConfirmationsQuoteNames(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	peer, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer peer.Close()
	const name = "a\u009b\u202eb"
	for _, line := range []string{
		"user add %s --no-password", "role add %s", "user grant-role %s %s", "barrier hold %s", "member add %s --learner http://" + peer.Addr().String(),
		"doctor %s",
	} {
		_, out, _ := sh.run("", strings.Fields(strings.ReplaceAll(line, "%s", name))...)
		require.Contains(t, out, `a\u009b\u202eb`, line)
		require.NotContains(t, out, name, line)
	}
}

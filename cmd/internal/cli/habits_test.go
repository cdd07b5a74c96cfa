package cli

import (
	"bufio"
	"context"
	"io"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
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
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.must("", "set", "k", "v", "--ttl", "0")
		for _, line := range []string{
			"--endpoints=" + memnet.Addr(t) + ",," + sh.endpoints + " -w json get k", "--insecure-skip-tls-verify -wjson get k",
			"--command-timeout 9s --write-out=JSON get k", "get k --write-out json",
			"--dial-timeout 3s --keepalive-time=2s get k --keepalive-timeout=6s -w json",
		} {
			out := sh.must("", strings.Fields(line)...)
			require.Contains(t, out, `"value":"v"`, line)
			require.NotContains(t, out, "lease", line)
		}
		require.Contains(t, sh.must("", "--endpoints=a:1", "version"), "latchkey ")
		require.Contains(t, sh.must("", "-v"), "latchkey ")
		peer := "http://" + memnet.Addr(t)
		exit, added, note := sh.run("", "member", "add", "n2", peer, "--learner")
		require.Equal(t, cmdutil.ExitOK, exit, note)
		require.Contains(t, added, "n2="+peer)
		require.Contains(t, note, "latchkey member promote ")
	})
}

func TestNamespaceAndDenial(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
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
	})
}

// Each line is handled when it arrives, and a signal ends a command that waits for input.
func TestInputStreamsUntilASignal(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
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
	})
}

// The library's errors name its options; a user of the command line needs the flag.
func TestHintsNameWhatToType(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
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
	})
}

func TestValuesFromFiles(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.must("", "put", "k", "v", "--namespace=a/\r", "--ttl= 60\r", "--endpoints="+sh.endpoints+" "+sh.endpoints)
		require.Equal(t, "a/k\nv\n", sh.must("", "get", "a/k"))
		sh.must("", "put", "k", "v", "--ttl=0\r")
		sh.must("", "lease", "revoke", strings.Fields(sh.must("", "lease", "grant", "60\r"))[1]+"\r")
		require.Contains(t, sh.fails(cmdutil.ExitError, "member", "promote", "12ab\r"), "not found")
	})
}

func TestConfirmationsQuoteNames(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		peer := memnet.Listen(t)
		const name = "a\u009b\u202eb"
		for _, line := range []string{
			"user add %s --no-password", "role add %s", "user grant-role %s %s", "barrier hold %s", "member add %s --learner http://" + peer.Addr().String(),
			"doctor %s",
		} {
			_, out, _ := sh.run("", strings.Fields(strings.ReplaceAll(line, "%s", name))...)
			require.Contains(t, out, `a\u009b\u202eb`, line)
			require.NotContains(t, out, name, line)
		}
	})
}

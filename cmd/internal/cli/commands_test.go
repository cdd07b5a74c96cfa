package cli

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// inBubble runs a test in virtual time. Its commands get no signals, and must start no process.
func inBubble(t *testing.T, test func(*testing.T)) {
	bubble.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC))) // a restore counts revisions from 2026
		test(t)
	})
}

// newApp returns an App that, in a bubble, reaches only addresses in memory.
func newApp(t *testing.T, in io.Reader, out, errOut io.Writer, env []string) *cmdutil.App {
	a := &cmdutil.App{In: in, Out: out, ErrOut: errOut, Environ: env}
	if bubble.Contains(t) {
		a.NoSignals = true
		a.Dial = dialInMemory
	}
	return a
}

func dialInMemory(ctx context.Context, endpoint string) (net.Conn, error) {
	if !memnet.Has(endpoint) {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	return memnet.Dial(ctx, endpoint)
}

// bufferedPipe returns a pipe of the kernel, or in a bubble one in memory.
func bufferedPipe(t *testing.T) (io.ReadCloser, io.WriteCloser) {
	if !bubble.Contains(t) {
		r, w, err := os.Pipe()
		require.NoError(t, err)
		return r, w
	}
	l := memnet.Listen(t)
	w, err := memnet.Dial(t.Context(), l.Addr().String())
	require.NoError(t, err)
	r, err := l.Accept()
	require.NoError(t, err)
	require.NoError(t, r.SetReadDeadline(time.Now().Add(5*time.Minute)))
	return r, w
}

// pollPause is the time between two attempts. Without one, a bubble's clock would stand still.
const pollPause = 100 * time.Millisecond

// shell runs command lines with the endpoints of one cluster.
type shell struct {
	t         *testing.T
	endpoints string
}

func newShell(t *testing.T) *shell {
	return &shell{t, strings.Join(servertest.One(t).Endpoints(), ",")}
}

// run executes one command line with the given input.
func (s *shell) run(in string, args ...string) (code int, out, errOut string) {
	s.t.Helper()
	var stdout, stderr bytes.Buffer
	a := s.app(strings.NewReader(in), &stdout, &stderr)
	code = run(s.t.Context(), a, args)
	return code, stdout.String(), stderr.String()
}

func (s *shell) app(in io.Reader, out, errOut io.Writer) *cmdutil.App {
	return newApp(s.t, in, out, errOut, append(os.Environ(), "LATCHKEY_ENDPOINTS="+s.endpoints))
}

// must runs a command line that has to succeed, without a word on stderr.
func (s *shell) must(in string, args ...string) string {
	s.t.Helper()
	code, out, errOut := s.run(in, args...)
	require.Empty(s.t, errOut, args)
	require.Equal(s.t, cmdutil.ExitOK, code, args)
	return out
}

// begin starts a command that goes on; stop ends it.
func (s *shell) begin(args ...string) (lines *bufio.Scanner, stop func() int) {
	s.t.Helper()
	r, w := bufferedPipe(s.t)
	ctx, cancel := context.WithCancel(s.t.Context())
	code := make(chan int, 1)
	var command sync.WaitGroup
	command.Go(func() {
		code <- run(ctx, s.app(strings.NewReader(""), w, w), args)
		_ = w.Close() // the reader sees the end
	})
	if bubble.Contains(s.t) { // elsewhere, the child of a failed test may never end
		s.t.Cleanup(command.Wait)
	}
	s.t.Cleanup(func() { _ = r.Close() })
	return bufio.NewScanner(r), func() int {
		cancel()
		return <-code
	}
}

func TestKeyCommands(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		require.Equal(t, "OK\n", sh.must("", "put", "greeting", "hello"))
		require.Equal(t, "OK\n", sh.must("from\nstdin", "put", "config/a", "-"))
		require.Equal(t, "OK\n", sh.must("", "put", "config/b", "--", "-3"))
		require.Equal(t, "greeting\nhello\n", sh.must("", "get", "greeting"))
		require.Equal(t, "from\nstdin\n", sh.must("", "get", "config/a", "--print-value-only"))
		require.Equal(t, "config/a\nconfig/b\n", sh.must("", "get", "config/", "--prefix", "--keys-only"))
		require.Equal(t, "config/a\n", sh.must("", "get", "config/", "--prefix", "--keys-only", "--limit=1"))
		require.Equal(t, "config/b\n-3\n", sh.must("", "get", "config/b", "--serializable"))
		require.Empty(t, sh.must("", "get", "missing"))

		revision := jsonOf(t, sh.must("", "put", "greeting", "bye", "--output=json"))["revision"]
		require.Equal(t, "greeting\nhello\n", sh.must("", "get", "greeting", "--rev="+cmdutil.Decimal(int64(revision.(float64))-1)))
		require.Equal(t, "2\n", sh.must("", "del", "config/", "--prefix"))
		require.Equal(t, "0\n", sh.must("", "del", "config/a"))

		code, _, errOut := sh.run("", "get", "greeting", "--rev=99999")
		require.Equal(t, cmdutil.ExitError, code)
		require.Contains(t, errOut, "revision is in the future")
	})
}

func TestTxnCommand(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		const text = "version(\"stock\") = 0\n\nput stock \"12 left\"\nget stock\n\nget stock --print-value-only\ndel stock\n"
		require.Equal(t, "SUCCESS\n\nOK\n\nstock\n12 left\n", sh.must(text, "txn"))
		require.Equal(t, "FAILURE\n\n12 left\n\n1\n", sh.must(text, "txn"))
		code, _, errOut := sh.run("\nmove a b\n", "txn")
		require.Equal(t, cmdutil.ExitUsage, code)
		require.Contains(t, errOut, "line 2")
	})
}

func TestWatchCommand(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.must("", "put", "w/a", "1")
		lines, stop := sh.begin("watch", "w/", "--prefix", "--rev=1")
		sh.must("", "put", "w/b", "2")
		sh.must("", "del", "w/a")
		var got []string
		for len(got) < 9 && lines.Scan() {
			got = append(got, lines.Text())
		}
		require.Equal(t, []string{"PUT", "w/a", "1", "PUT", "w/b", "2", "DELETE", "w/a", ""}, got)
		stop()
	})
}

func TestLeaseCommands(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		granted := jsonOf(t, sh.must("", "lease", "grant", "60", "--output=json"))
		id := granted["id"].(string)
		require.InEpsilon(t, 60, granted["ttl_seconds"], 0)
		sh.must("", "put", "leased", "x", "--lease="+id)
		require.Equal(t, "found 1 leases\n"+id+"\n", sh.must("", "lease", "list"))
		require.Regexp(t, `^lease `+id+` granted with TTL\(60s\), remaining\((60|59|58)s\), attached keys\(\[leased\]\)\n$`,
			sh.must("", "lease", "timetolive", id, "--keys"))
		require.Equal(t, "lease "+id+" keepalived with TTL(60)\n", sh.must("", "lease", "keep-alive", id, "--once"))
		require.Equal(t, "lease "+id+" revoked\n", sh.must("", "lease", "revoke", id))
		require.Empty(t, sh.must("", "get", "leased"))

		code, _, errOut := sh.run("", "lease", "keep-alive", id)
		require.Equal(t, cmdutil.ExitError, code)
		require.Contains(t, errOut, "lease does not exist")
	})
}

func TestClusterCommands(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		require.Contains(t, sh.must("", "status"), ", leader, ")
		require.Regexp(t, ", "+release.Current.Version+`, \d, -, -, \(all clients\): .* leases\n`, sh.must("", "status"))
		require.Regexp(t, "\nmember .*: latchkey "+release.Current.Version+`, cluster version \d\n`, sh.must("", "version", "--cluster"))
		require.NotContains(t, sh.must("", "version"), "member")
		require.Contains(t, sh.must("", "status", "--cluster", "--output=table"), "ENDPOINT")
		require.Contains(t, sh.must("", "member", "list"), ", started, m0, ")

		dead := memnet.Addr(t)
		code, out, errOut := sh.run("", "status", "--endpoints="+sh.endpoints+","+dead, "--timeout=3s")
		require.Equal(t, cmdutil.ExitError, code)
		require.Contains(t, out, ", leader, ")
		require.Contains(t, errOut, dead+": ")
		require.Contains(t, errOut, "1 of 2 endpoints failed")
	})
}

func TestNobodyThere(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		dead := memnet.Addr(t)
		code, out, errOut := runApp(t, nil, "get", "k", "--endpoints="+dead, "--timeout=300ms")
		require.Equal(t, cmdutil.ExitError, code)
		require.Empty(t, out)
		require.Contains(t, errOut, "is a member running at "+dead+"?")
		require.Equal(t, 1, strings.Count(errOut, "\n"))
	})
}

func jsonOf(t *testing.T, text string) map[string]any {
	t.Helper()
	var object map[string]any
	require.NoError(t, json.Unmarshal([]byte(text), &object), text)
	return object
}

// A lease is renewed as soon as there is a leader again, however long there was none.
func TestKeepAliveOutlastsALeader(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		c := servertest.Three(t)
		sh := &shell{t, c.Endpoints()[0]}
		id := strings.Fields(sh.must("", "lease", "grant", "600"))[1]
		c.Kill(1)
		c.Kill(2)
		lines, _ := sh.begin("lease", "keep-alive", id, "--timeout=200ms")
		for range 2 {
			require.True(t, lines.Scan())
			require.Contains(t, lines.Text(), "; trying again")
		}
		c.Restart(1)
		for lines.Scan() && !strings.Contains(lines.Text(), "keepalived") {
			require.Contains(t, lines.Text(), "; trying again")
		}
		require.Contains(t, lines.Text(), "keepalived")
	})
}

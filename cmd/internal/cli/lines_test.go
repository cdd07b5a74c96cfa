package cli

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// lineSink is a command that stores lines.
type lineSink struct {
	command string
	prefix  string // of its keys
	stored  func(*testing.T, *client.Client) []string
}

var lineSinks = []lineSink{
	{"queue push q --lines --group=g", "q/q/", storedJobs},
	{"topic pub t --unlimited", "topic/t:", storedMessages},
}

func storedJobs(t *testing.T, c *client.Client) (lines []string) {
	q, err := queue.Open[[]byte](t.Context(), c, "q", queue.WithCodec(client.Raw()))
	require.NoError(t, err)
	for job, err := range q.Items(t.Context(), queue.Filter{}) {
		require.NoError(t, err)
		lines = append(lines, string(job.Payload))
	}
	return lines
}

func storedMessages(t *testing.T, c *client.Client) (lines []string) {
	topic, err := pubsub.Open[[]byte](t.Context(), c, "t", pubsub.WithCodec(client.Raw()))
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	for m, err := range topic.Subscribe(ctx, pubsub.Earliest()) {
		if err == nil {
			lines = append(lines, string(m.Value))
		}
	}
	return lines
}

// linesRig is a member, and a command that gets lines.
type linesRig struct {
	*shell
	lineSink
	client *client.Client
}

func newLinesRig(t *testing.T, sink lineSink, opts ...servertest.Option) *linesRig {
	cluster := servertest.One(t, opts...)
	return &linesRig{&shell{t, cluster.Endpoints()[0]}, sink, cluster.Client()}
}

func withEachSink(t *testing.T, test func(*testing.T, *linesRig)) {
	t.Parallel()
	for _, sink := range lineSinks {
		t.Run(sink.command, func(t *testing.T) {
			inBubble(t, func(t *testing.T) { test(t, newLinesRig(t, sink)) })
		})
	}
}

func (r *linesRig) send(lines []string) (code int, printed int, errOut string) {
	code, out, errOut := r.run(strings.Join(lines, "\n"), strings.Fields(r.command)...)
	return code, strings.Count(out, "\n"), errOut
}

func (r *linesRig) revision() client.Revision {
	res, err := r.client.Get(r.t.Context(), "any")
	require.NoError(r.t, err)
	return res.Revision
}

func numberedLines(n, width int) (lines []string) {
	for i := range n {
		lines = append(lines, fmt.Sprintf("%0*d", width, i+1))
	}
	return lines
}

// slowLink delays a command's responses. Virtual time passes only when the command has read all the lines that it can.
type slowLink struct {
	net.Conn
	losses *atomic.Int64 // how many more responses break their connection
}

func (l slowLink) Read(p []byte) (int, error) {
	n, err := l.Conn.Read(p)
	bubble.Sleep(time.Millisecond)
	if l.losses.Add(-1) >= 0 {
		_ = l.Close()
		return 0, syscall.ECONNRESET
	}
	return n, err
}

// lineStream is a command that runs on a slowLink.
type lineStream struct {
	input   *io.PipeWriter
	results *bufio.Scanner
	errOut  bytes.Buffer
	losses  atomic.Int64
	cancel  context.CancelCauseFunc
	code    chan int
}

// stream starts the command, and returns once that has stored line 1 without waiting for more.
func (r *linesRig) stream() *lineStream {
	in, input := io.Pipe()
	results, out := bufferedPipe(r.t)
	ctx, cancel := context.WithCancelCause(r.t.Context())
	s := &lineStream{input: input, results: bufio.NewScanner(results), cancel: cancel, code: make(chan int, 1)}
	a := r.app(in, out, &s.errOut)
	a.Dial = func(ctx context.Context, endpoint string) (net.Conn, error) {
		conn, err := dialInMemory(ctx, endpoint)
		return slowLink{conn, &s.losses}, err
	}
	go func() {
		s.code <- run(ctx, a, strings.Fields(r.command))
		_ = out.Close()
		_ = in.Close()
	}()
	s.feed("1")
	require.True(r.t, s.results.Scan())
	return s
}

func (s *lineStream) feed(lines ...string) {
	_, _ = io.WriteString(s.input, strings.Join(lines, "\n")+"\n") // fails once the command has ended
}

// end returns the exit code, and the number of all results.
func (s *lineStream) end() (code, printed int) {
	printed = 1
	for s.results.Scan() {
		printed++
	}
	return <-s.code, printed
}

func TestLinesShareRevisions(t *testing.T) {
	t.Parallel()
	const linesPerRevision = 50
	for _, flags := range []string{"", "--group=g", "--tenant=a --ttl=1h", "--delay=1h --output=json"} {
		inBubble(t, func(t *testing.T) {
			r := newLinesRig(t, lineSink{command: "queue push q --lines " + flags})
			s := r.stream()
			before := r.revision()
			lines := numberedLines(1000, 1)
			go func() {
				s.feed(lines[1:]...)
				_ = s.input.Close()
			}()
			code, printed := s.end()
			require.Equal(t, []int{0, len(lines)}, []int{code, printed}, s.errOut.String())
			require.LessOrEqual(t, int(r.revision()-before), len(lines)/linesPerRevision, flags)

			keys, err := r.client.Get(t.Context(), "q/q/", client.Prefix(), client.CountOnly())
			require.NoError(t, err)
			require.Greater(t, int(keys.Count), len(lines), "no job is packed")
			if flags == "--group=g" {
				require.Equal(t, lines, storedJobs(t, r.client))
			} else {
				require.ElementsMatch(t, lines, storedJobs(t, r.client))
			}
		})
	}
}

func TestLinesStopAtABadLine(t *testing.T) {
	for name, bad := range map[string]string{"not valid text": "\xe9", "the limit": strings.Repeat("x", 1<<20)} {
		t.Run(name, func(t *testing.T) {
			withEachSink(t, func(t *testing.T, r *linesRig) {
				good := append(numberedLines(100, 1), numberedLines(3, 400_000)...)
				code, printed, errOut := r.send(append(good, "", bad, "later"))
				require.Equal(t, []int{cmdutil.ExitError, 103}, []int{code, printed})
				require.Regexp(t, "^latchkey: stored lines 1 to 103, and no later line\n.*line 105: .*"+name, errOut)
				require.Equal(t, good, r.stored(t, r.client))
			})
		})
	}
}

// The short lines at the end would still fit.
func TestLinesStopAtAFullQuota(t *testing.T) {
	withEachSink(t, func(t *testing.T, r *linesRig) {
		require.NoError(t, r.client.SetQuota(t.Context(), r.prefix, 1<<20))
		lines := append(numberedLines(40, 100_000), numberedLines(10, 1)...)
		code, printed, errOut := r.send(lines)
		require.Equal(t, cmdutil.ExitError, code)
		require.Greater(t, printed, 5)
		require.Regexp(t, fmt.Sprintf("stored lines 1 to %d, and no later line\n.*line %d: .*quota", printed, printed+1), errOut)
		require.Equal(t, lines[:printed], r.stored(t, r.client))
	})
}

func TestLinesFitTheServersLimits(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		r := newLinesRig(t, lineSinks[0], func(conf *server.Config) {
			conf.MaxTxnOps = 80
			conf.MaxRequestBytes = 64 << 10
		})
		lines := append(numberedLines(200, 1), numberedLines(20, 20_000)...)
		code, printed, errOut := r.send(lines)
		require.Equal(t, []int{0, len(lines)}, []int{code, printed}, errOut)
		require.Equal(t, lines, storedJobs(t, r.client))
	})
}

func TestSignalLetsTheLinesInFlightFinish(t *testing.T) {
	withEachSink(t, func(t *testing.T, r *linesRig) {
		s := r.stream()
		lines := numberedLines(500, 1)
		go s.feed(lines[1:]...)
		synctest.Wait()
		s.cancel(cmdutil.Interrupted{Signal: syscall.SIGINT})
		code, printed := s.end()
		require.Equal(t, 130, code)
		require.Greater(t, printed, 1)
		require.Equal(t, fmt.Sprintf("latchkey: stored lines 1 to %d, and no later line\n", printed), s.errOut.String())
		require.Equal(t, lines[:printed], r.stored(t, r.client))
	})
}

func TestLostResponseForALineIsResolved(t *testing.T) {
	withEachSink(t, func(t *testing.T, r *linesRig) {
		s := r.stream()
		s.losses.Store(1)
		s.feed("2", "3")
		require.NoError(t, s.input.Close())
		code, printed := s.end()
		require.Equal(t, []int{0, 3}, []int{code, printed}, s.errOut.String())
		require.Equal(t, numberedLines(3, 1), r.stored(t, r.client))
	})
}

func TestUncertainLinesAreNamed(t *testing.T) {
	withEachSink(t, func(t *testing.T, r *linesRig) {
		s := r.stream()
		s.losses.Store(1 << 30)
		s.feed("2")
		bubble.Sleep(time.Second)
		s.feed("3")
		code, printed := s.end()
		require.Equal(t, []int{3, 1}, []int{code, printed}, s.errOut.String())
		require.Contains(t, s.errOut.String(), "stored line 1, possibly line 2, and no later line\n")
		require.NotContains(t, r.stored(t, r.client), "3")
	})
}

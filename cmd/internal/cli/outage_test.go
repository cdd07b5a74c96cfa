package cli

import (
	"bufio"
	"context"
	"io"
	"net"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// notesInOutage requires that a command outlasts an outage, and returns its standard error. Topic t exists, lock l
// is held, and election e has a leader.
func notesInOutage(t *testing.T, line string) string {
	var notes strings.Builder
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t)
		_, err := pubsub.Open[string](t.Context(), m.Client(), "t", pubsub.Unlimited())
		require.NoError(t, err)
		_, err = lock.New(m.Client(), "l").Acquire(t.Context())
		require.NoError(t, err)
		_, err = election.New[string](m.Client(), "e").Campaign(t.Context(), "first")
		require.NoError(t, err)

		a := &cmdutil.App{Out: io.Discard, ErrOut: &notes}
		a.Dial = func(ctx context.Context, _ string) (net.Conn, error) { return m.Dial(ctx) }
		defer a.OpenNotes()()
		root := newRoot(a)
		root.SetArgs(strings.Fields(line))
		ctx, interrupt := context.WithCancelCause(t.Context())
		cancel := func() { interrupt(cmdutil.Interrupted{Signal: syscall.SIGTERM}) }
		defer cancel()
		defer time.AfterFunc(time.Second, m.Server.Kill).Stop()
		defer time.AfterFunc(30*time.Second, cancel).Stop()
		err = root.ExecuteContext(ctx)
		require.Error(t, ctx.Err(), "%s has ended: %v", line, err)
	})
	return notes.String()
}

func TestWaitingCommandsReportAnOutage(t *testing.T) {
	for _, line := range []string{"watch k", "locks watch l", "topic sub t", "topic work t g -- true", "queue work q -- true"} {
		require.Contains(t, notesInOutage(t, line), "cluster lost", line)
	}
}

func TestCandidatesAndInstancesReportAnOutageOnce(t *testing.T) {
	for _, line := range []string{"elect e v -- true", "service register s host:80"} {
		notes := notesInOutage(t, line)
		require.Contains(t, notes, "cluster lost", line)
		require.Equal(t, 1, strings.Count(notes, "level="), notes)
	}
}

// loggedMessages reads a command's output to its end, and returns the messages of its log records.
func loggedMessages(lines *bufio.Scanner) (messages []string) {
	record := regexp.MustCompile(`level=\w+ msg="([^"]*)"`)
	for lines.Scan() {
		if match := record.FindStringSubmatch(lines.Text()); match != nil {
			messages = append(messages, match[1])
		}
	}
	return messages
}

func TestInstanceLogsOnlyTheCourseOfAnOutage(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		cluster := servertest.One(t)
		sh := &shell{t, cluster.Endpoints()[0]}
		lines, stop := sh.begin("service", "register", "s", "host:80")
		require.True(t, lines.Scan())
		cluster.Kill(0)
		time.Sleep(90 * time.Second)
		cluster.Restart(0)
		time.Sleep(20 * time.Second)
		stop()
		require.Equal(t, []string{"cluster lost", "cluster is still lost", "cluster regained"}, loggedMessages(lines))
	})
}

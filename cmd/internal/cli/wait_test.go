package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// withWait splits a command line, and adds --wait before its command.
func withWait(line, wait string) []string {
	options, command, found := strings.Cut(line, " -- ")
	args := append(strings.Fields(options), "--wait="+wait)
	if found {
		args = append(append(args, "--"), strings.Fields(command)...)
	}
	return args
}

func TestInvalidNameIsNoTimeout(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		for line, code := range map[string]int{
			"lock a//b -- true": cmdutil.ExitFailed, "elect a//b v -- true": cmdutil.ExitFailed, "barrier wait a//b": cmdutil.ExitError,
			"barrier enter a//b --count=2 -- true": cmdutil.ExitFailed, "rwlock a//b -- true": cmdutil.ExitFailed,
			"semaphore a//b --limit=1 -- true": cmdutil.ExitFailed, "elect step-down a//b": cmdutil.ExitError,
		} {
			errOut := sh.fails(code, withWait(line, "0")...)
			require.Regexp(t, `invalid \w+ name: "a//b"`, errOut)
			require.NotContains(t, errOut, "timed out")
		}
	})
}

// An expired --wait exits with 124 whatever is in the way.
func TestWaitInAnOutageNamesTheOutage(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"lock l", "elect e v"} {
		t.Run(line, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T) {
				cluster := servertest.One(t)
				sh := &shell{t, cluster.Endpoints()[0]}
				c := cluster.Client()
				session, err := c.Session(t.Context())
				require.NoError(t, err)
				name := strings.Fields(line)[1]
				holder, err := c.Put(t.Context(), name+"/"+session.ID().String(), nil, client.WithLease(session.ID()))
				require.NoError(t, err)
				lines, stop := sh.begin(withWait(line+" --timeout=3s -- true", "4s")...)
				for _, err := range c.Watch(t.Context(), name+"/", client.Prefix(), client.FromRevision(holder.Revision+1)) {
					require.NoError(t, err)
					break // the command is queued
				}
				cluster.Kill(0)
				require.True(t, lines.Scan())
				for !strings.Contains(lines.Text(), "timed out") {
					require.True(t, lines.Scan())
				}
				require.Contains(t, lines.Text(), "is a member running")
				require.Equal(t, cmdutil.ExitNotAcquired, stop())
			})
		})
	}
}

func TestTooManyPartiesAreNoTimeout(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		require.Contains(t, sh.fails(cmdutil.ExitNotAcquired, withWait("barrier enter b --count=4096 -- true", "0")...), "lacks 4095")
		require.Contains(t, sh.fails(cmdutil.ExitFailed, withWait("barrier enter b --count=4097 -- true", "0")...), "must be 1 to 4096")
	})
}

func TestWaitForALockOutlastsAnOutage(t *testing.T) {
	for _, line := range []string{"lock l -- true", "lock l --wait=1h -- true"} {
		require.Contains(t, notesInOutage(t, line), `waiting for "l" again`, line)
	}
}

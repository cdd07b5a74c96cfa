package cli

import (
	"bufio"
	"context"
	"io"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestServiceUsage(t *testing.T) {
	for _, args := range []string{
		"register mail", "register mail h:1 x", "register mail -- true", "register mail h:1 --", "register mail h:1 --meta={ -- true",
	} {
		code, _, errOut := runApp(t, nil, append([]string{"service"}, strings.Fields(args)...)...)
		require.Equal(t, cmdutil.ExitUsage, code, args)
		require.NotEmpty(t, errOut)
	}
}

// Without a command the id is what is printed, in the form that is asked for.
func TestServiceRegisterPrintsTheID(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		lines, _ := sh.begin("service", "register", "mail", "h:1", "--id=a", "--drain=0s", "--output=json")
		require.True(t, lines.Scan())
		require.Equal(t, map[string]any{"id": "a"}, jsonOf(t, lines.Text()))
		sh.must("", "service", "drain", "mail", "a")
		require.False(t, lines.Scan())
	})
}

func TestServiceRegisterWarnsOfAWildcardAddress(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.must("", "put", "mail/a", `{"Addr":"h:1"}`) // so that the command ends
		_, _, errOut := sh.run("", "service", "register", "mail", ":80", "--id=a")
		require.Contains(t, errOut, "wildcard")
	})
}

func TestServiceRegisterEndsWithoutACluster(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		cluster := servertest.One(t)
		sh := &shell{t, cluster.Endpoints()[0]}
		printed, out := io.Pipe()
		ctx, cancel := context.WithCancelCause(t.Context())
		code := make(chan int, 1)
		go func() {
			defer func() { _ = out.Close() }()
			code <- run(ctx, sh.app(nil, out, io.Discard), strings.Fields("service register mail h:1 --drain=0s --timeout=3s"))
		}()
		require.True(t, bufio.NewScanner(printed).Scan())
		cluster.Kill(0)
		cancel(cmdutil.Interrupted{Signal: syscall.SIGTERM})
		require.Equal(t, 143, <-code)
	})
}

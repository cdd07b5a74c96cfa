package child

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
)

var errTaken = errors.New("somebody else has it")

// script is a shell command whose first line of output says that it runs.
func script(t *testing.T, text string) (g *Command, lines *bufio.Scanner) {
	t.Helper()
	r, w, err := os.Pipe()
	require.NoError(t, err)
	t.Cleanup(func() { _, _ = r.Close(), w.Close() })
	return &Command{
		Argv: []string{"/bin/sh", "-c", text}, Env: []string{"PATH=/bin:/usr/bin", "TOKEN=7"},
		Out: w, ErrOut: io.Discard, Grace: time.Minute,
	}, bufio.NewScanner(r)
}

func TestGuardedReturnsTheExitCode(t *testing.T) {
	tests := []struct {
		text string
		want int
	}{
		{"exit 0", 0},
		{"exit 3", 3},
		{"kill -9 $$", 137},
		{"kill -15 $$", 143},
		{`test "$TOKEN" = 7`, 0},
	}
	for _, tt := range tests {
		g, _ := script(t, tt.text)
		code, err := g.Run(t.Context(), t.Context())
		require.NoError(t, err)
		require.Equal(t, tt.want, code, tt.text)
	}
}

func TestGuardedPassesTheStreamsOn(t *testing.T) {
	var out, errOut bytes.Buffer
	g := &Command{Argv: []string{"/bin/sh", "-c", "cat; echo wrong >&2"}, In: strings.NewReader("given"), Out: &out, ErrOut: &errOut}
	g.Grace = time.Minute // also the time for copying the output
	code, err := g.Run(t.Context(), t.Context())
	require.NoError(t, err)
	require.Equal(t, cmdutil.ExitOK, code)
	require.Equal(t, "given", out.String())
	require.Equal(t, "wrong\n", errOut.String())
}

func TestGuardedThatCannotStart(t *testing.T) {
	plain := filepath.Join(t.TempDir(), "plain")
	require.NoError(t, os.WriteFile(plain, []byte("no program"), 0o600))
	for name, want := range map[string]int{"/does/not/exist": cmdutil.ExitNotFound, "no-such-command-here": cmdutil.ExitNotFound, plain: cmdutil.ExitNotExecutable} {
		g := &Command{Argv: []string{name}}
		code, err := g.Run(t.Context(), t.Context())
		require.Error(t, err)
		require.Equal(t, want, code, name)
	}
}

// A command that ends on SIGTERM is not killed, and the error says why it ended.
func TestGuardedIsStoppedWhenTheLockIsLost(t *testing.T) {
	g, lines := script(t, `trap 'echo bye; exit 0' TERM; echo running; `+clitest.Busy)
	held, lose := context.WithCancelCause(t.Context())
	result := start(t.Context(), held, g)
	require.True(t, lines.Scan())
	lose(errTaken)
	got := <-result
	require.Equal(t, cmdutil.ExitFailed, got.code)
	require.ErrorIs(t, got.err, ErrLost)
	require.ErrorIs(t, got.err, errTaken)
	require.True(t, lines.Scan())
	require.Equal(t, "bye", lines.Text())
}

// One that ignores SIGTERM is killed after the grace, with all that it started.
func TestGuardedIsKilledAfterTheGrace(t *testing.T) {
	g, lines := script(t, `trap '' TERM; (echo $$; while :; do read x <&3; done 3<>`+clitest.FIFO(t)+`); exit 0`)
	g.Grace = 50 * time.Millisecond
	held, lose := context.WithCancelCause(t.Context())
	result := start(t.Context(), held, g)
	require.True(t, lines.Scan())
	lose(errTaken)
	got := <-result
	require.ErrorIs(t, got.err, ErrLost)
	// Every process that could write to the pipe is gone: it has an end.
	require.NoError(t, g.Out.(*os.File).Close())
	require.False(t, lines.Scan())
	require.NoError(t, lines.Err())
}

type ending struct {
	code int
	err  error
}

func start(ctx, held context.Context, g *Command) <-chan ending {
	result := make(chan ending, 1)
	go func() {
		code, err := g.Run(ctx, held)
		result <- ending{code, err}
	}()
	return result
}

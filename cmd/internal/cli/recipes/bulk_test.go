package recipes

import (
	"context"
	"io"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func TestInterruptedChangeSaysHowFarItCame(t *testing.T) {
	a := &app{App: &cmdutil.App{ErrOut: io.Discard}}
	for failure, want := range map[error]string{
		context.Canceled:    "interrupted: 220 jobs purged",
		client.ErrUncertain: "interrupted: at least 220 jobs purged",
	} {
		ctx, interrupt := context.WithCancelCause(t.Context())
		interrupt(cmdutil.Interrupted{Signal: syscall.SIGINT})
		err := a.runBulk(ctx, bulkChange{noun: "jobs", done: "purged"}, func(context.Context) (int, error) { return 220, failure })
		require.Equal(t, want, cmdutil.MessageOf(err))
		require.Equal(t, 130, cmdutil.CodeOf(err))
	}
}

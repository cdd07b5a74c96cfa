package child

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func TestHangupDoesNotHideAnotherStopSignal(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ first, second, want syscall.Signal }{
		{syscall.SIGHUP, syscall.SIGTERM, syscall.SIGTERM},
		{syscall.SIGTERM, syscall.SIGHUP, syscall.SIGTERM},
		{syscall.SIGINT, syscall.SIGTERM, syscall.SIGINT},
		{syscall.SIGHUP, syscall.SIGHUP, syscall.SIGHUP},
	} {
		r := run{command: &Command{Role: Attached}}
		r.receive(t.Context(), cmdutil.Received{Signal: tc.second})
		require.Equal(t, tc.want, r.stopSignal(tc.first), "%v, then %v", tc.first, tc.second)
	}
}

package child

import (
	"context"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

func TestHangupIsAReloadUnlessItComesWithAStop(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		hangup := cmdutil.Received{Signal: syscall.SIGHUP}
		require.False(t, isPartOfStop(t.Context(), hangup))

		stop, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		require.True(t, isPartOfStop(stop, hangup), "just before the stop")
		require.True(t, isPartOfStop(stop, hangup), "after the stop")
		require.False(t, isPartOfStop(stop, cmdutil.Received{Signal: syscall.SIGUSR1}))
		require.False(t, isPartOfStop(stop, cmdutil.Received{Signal: syscall.SIGTERM, Urgent: true}))
	})
}

//go:build unix

package cmdutil

import (
	"context"
	"io"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRelayKeepsWhatAStalledReaderHasNotTaken(t *testing.T) {
	t.Parallel()
	printed, to := io.Pipe()
	relay := (&App{Out: to}).Relay()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	stalled, err := relay.Run(ctx, func(out *RelayPipe) {
		_, err := out.File.WriteString("ab")
		require.NoError(t, err)
		_, err = printed.Read(make([]byte, 1)) // the relay is now within a write
		require.NoError(t, err)
		_, err = out.File.WriteString("cd")
		require.NoError(t, err)
	}, func(err error) { t.Error(err) })
	require.NoError(t, err)
	require.True(t, stalled)

	go func() {
		relay.Wait()
		_ = to.Close() // never fails
	}()
	rest, err := io.ReadAll(printed)
	require.NoError(t, err)
	require.Equal(t, "bcd", string(rest))
}

func TestRelayDoesNotWaitForADaemon(t *testing.T) {
	t.Parallel()
	stalled, err := (&App{Out: io.Discard}).Relay().Run(t.Context(), func(out *RelayPipe) {
		kept, err := syscall.Dup(int(out.File.Fd()))
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, syscall.Close(kept)) })
	}, func(err error) { t.Error(err) })
	require.NoError(t, err)
	require.False(t, stalled)
}

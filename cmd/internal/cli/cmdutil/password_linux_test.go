//go:build integration

package cmdutil

import (
	"fmt"
	"io"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// terminalWith returns a terminal on which input has been typed.
func terminalWith(t *testing.T, input string) *os.File {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	require.NoError(t, err)
	t.Cleanup(func() { _ = master.Close() })
	require.NoError(t, unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetUint32(int(master.Fd()), unix.TIOCGPTN)
	require.NoError(t, err)
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	require.NoError(t, err)
	t.Cleanup(func() { _ = terminal.Close() })
	_, err = master.WriteString(input)
	require.NoError(t, err)
	return terminal
}

func TestPromptRefusesAnEmptyPassword(t *testing.T) {
	a := &App{In: terminalWith(t, "secret\nsecret\n\n\n"), ErrOut: io.Discard}
	password, err := a.ReadPassword(t.Context(), "root")
	require.NoError(t, err)
	require.Equal(t, "secret", password)
	_, err = a.ReadPassword(t.Context(), "root")
	require.ErrorContains(t, err, "empty password")
}

package daemon

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/cli/cmdutil"
)

func TestNotifyWithoutASocket(t *testing.T) {
	require.NoError(t, (&app{&cmdutil.App{}}).notify(notifyReady))
	require.Error(t, (&app{&cmdutil.App{Environ: []string{"NOTIFY_SOCKET=/no/such"}}}).notify(notifyReady))
}

// What cannot be written to one output is still in the others.
func TestServerLogOnAFullDisk(t *testing.T) {
	var errOut bytes.Buffer
	a := &app{&cmdutil.App{ErrOut: &errOut}}
	log, closeLog, err := a.newLogger(Options{logOutput: []string{"/dev/full", "stderr"}})
	require.NoError(t, err)
	log.Error("no space")
	require.Contains(t, errOut.String(), "no space")
	require.NoError(t, closeLog())
}

func TestServerLogEscapesText(t *testing.T) {
	for _, format := range []string{"text", "json"} {
		var errOut bytes.Buffer
		log, closeLog, err := (&app{&cmdutil.App{ErrOut: &errOut}}).newLogger(Options{logOutput: []string{"stderr"}, logFormat: format})
		require.NoError(t, err)
		log.Info("member removed", "name", "a\u009b\u202e\nb")
		require.Regexp(t, `^.*"a\\u009b\\u202e\\nb"}?\n$`, errOut.String())
		require.NoError(t, closeLog())
	}
}

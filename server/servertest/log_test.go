//go:build integration

package servertest_test

import (
	"io"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/server/servertest"
)

// redirected is a test whose log goes to out.
type redirected struct {
	testing.TB
	out io.Writer
}

func (r redirected) Output() io.Writer { return r.out }

func TestClientsLogWhereWithLogSays(t *testing.T) {
	file, err := os.CreateTemp(t.TempDir(), "log")
	require.NoError(t, err)
	defer file.Close()
	c := servertest.One(t, servertest.WithLog(redirected{TB: t, out: file}))
	c.Client().Logger().Warn("from the shared client")
	c.Member(0).Client().Logger().Warn("from the embedded client")

	log, err := os.ReadFile(file.Name())
	require.NoError(t, err)
	require.Contains(t, string(log), "from the shared client")
	require.Contains(t, string(log), "from the embedded client")
}

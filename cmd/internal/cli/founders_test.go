package cli

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestCommandsNameAMissingFounder(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		c := servertest.Three(t)
		for i := range 3 {
			c.Kill(i)
			require.NoError(t, os.RemoveAll(c.Config(i).DataDir))
		}
		c.Restart(0)
		c.Restart(1)
		sh := &shell{t, c.Endpoints()[0]}
		for _, args := range [][]string{{"health"}, {"status"}, {"put", "k", "v"}} {
			code, out, errOut := sh.run("", args...)
			require.Equal(t, cmdutil.ExitError, code, args)
			require.Contains(t, out+errOut, "is waiting for the other founders", args)
			require.Contains(t, out+errOut, "member m2 at "+c.Config(2).ListenPeerURLs[0], args)
		}
	})
}

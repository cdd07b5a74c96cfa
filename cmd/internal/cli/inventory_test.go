package cli

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/tests/fixture"
	"github.com/latchkey-go/latchkey/tests/inventory"
)

func TestInventory(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		c := fixture.NewClient(t, []string{sh.endpoints}, client.Config{})
		inventory.Run(t, c, func(args ...string) (string, string) {
			code, out, errOut := sh.run("", args...)
			require.Zero(t, code, "%v: %s", args, errOut)
			return out, errOut
		})
	})
}

//go:build integration

package cli

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestStoredErrorHasOnlyTheOutputOfTheCommand(t *testing.T) {
	eachConsumer(t, func(t *testing.T, c consumer) {
		c.send("a", "job")
		lines := c.start("--attempts=1", "--grace=0", "--", "/bin/sh", "-c", "sleep 600 & echo no such table >&2; exit 3")
		readUntil(t, lines, "stopped the processes that the command left running")
		require.NotContains(t, c.awaitDead("no such table"), "left running")
	})
}

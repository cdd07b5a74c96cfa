//go:build integration

package cli

import (
	"testing"

	"github.com/latchkey-go/latchkey/cmd/internal/testing/clitest"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestLongCommandsShowProgressOnATerminal(t *testing.T) {
	t.Parallel()
	const erased = "\r\x1b[K"
	endpoint := servertest.One(t, largeStore()).Endpoints()[0]
	terminal := clitest.NewTerminal(t, "LATCHKEY_ENDPOINTS="+endpoint, "dir="+t.TempDir(), "fifo="+clitest.FIFO(t))
	for line, step := range map[string]string{
		"endpoint hashkv":                            "hashing",
		"defrag":                                     "defragmenting member 1 of 1",
		"compact 1 --physical":                       "compacting",
		"snapshot save $dir/a.db":                    "preparing the snapshot",
		"snapshot status $fifo":                      "verifying",
		"member replace b --peer-urls=unix://$dir/b": "replacing the member",
	} {
		terminal.Play("$run "+asLatchkey+" "+line+" > /dev/null\n", "\r"+step+" (", "\x03", erased, "", "ready>")
	}
}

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
		"endpoint hashkv":         "hashing",
		"defrag":                  "defragmenting member 1 of 1",
		"compact 1 --physical":    "compacting",
		"snapshot save $dir/a.db": "preparing the snapshot",
		"snapshot status $fifo":   "verifying",
		"member replace b --peer-urls=unix://$dir/b": "replacing the member",
	} {
		terminal.Play("$run "+asLatchkey+" "+line+" > /dev/null\n", "\r"+step+" (", "\x03", erased, "", "ready>")
	}
}

func TestBatchWaitShowsProgressOnATerminal(t *testing.T) {
	t.Parallel()
	const erased = "\r\x1b[K"
	const wait = "$run " + asLatchkey + " batch wait albums summer"
	sh := newBatchShell(t)
	sh.startBatch("summer", "a", "b")
	terminal := clitest.NewTerminal(t, "LATCHKEY_ENDPOINTS="+sh.endpoints)
	terminal.Play(wait+" > /dev/null\n", "\r[--------------------] 0/2 jobs, 0 failed, running (")
	sh.fails(0, "queue", "work", "resize", "--max=1", "--", "sh", "-c", "exit 65")
	terminal.Play("", "\r[##########----------] 1/2 jobs, 1 failed, running (", "\x03", erased, "", "ready>", "echo code $?\n", "code 130")

	terminal.Play(wait+"\n", "1/2 jobs")
	sh.cluster.Kill(0)
	terminal.Play("", erased+"time=") // a warning
	sh.cluster.Restart(0)
	sh.runJobs()
	terminal.Play("", erased+"state failed", "", "ready>", "echo code $?\n", "code 4")
}

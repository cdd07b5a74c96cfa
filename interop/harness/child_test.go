package harness_test

import (
	"os/exec"
	"runtime"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/interop/harness"
)

func TestChildOutlivesTheThreadOfItsCaller(t *testing.T) {
	// Twice, because the runtime never ends the main thread, which one caller may get.
	for range 2 {
		child := exec.Command("sleep", "0.5")
		var caller sync.WaitGroup
		caller.Go(func() {
			runtime.LockOSThread() // the thread ends with this goroutine
			assert.NoError(t, harness.StartChild(child, syscall.SIGKILL))
		})
		caller.Wait()
		require.NoError(t, child.Wait())
	}
}

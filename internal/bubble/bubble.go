// Package bubble runs tests in a testing/synctest bubble without crashing the race detector.
//
// In Go 1.26 all timers of a bubble share one race context, and a timer that is already due runs on the thread that sets
// or reads it. Two threads that do so at once corrupt the context, and the test binary dies in ThreadSanitizer
// (compare golang/go#78156). So under the race detector the process has one processor while a bubble runs. Races are
// still reported, because the detector looks for missing synchronization and not for overlap in time.
package bubble

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/latchkey-go/latchkey/internal/testrun"
)

// running counts the bubbles of parallel tests.
var running struct {
	sync.Mutex
	bubbles    int
	processors int // before the first of them
}

// Test is [synctest.Test].
func Test(t *testing.T, f func(*testing.T)) {
	if testrun.Race {
		enter()
		defer leave()
	}
	synctest.Test(t, f)
}

func enter() {
	running.Lock()
	defer running.Unlock()
	if running.bubbles++; running.bubbles == 1 {
		running.processors = runtime.GOMAXPROCS(1)
	}
}

func leave() {
	running.Lock()
	defer running.Unlock()
	if running.bubbles--; running.bubbles == 0 {
		runtime.GOMAXPROCS(running.processors)
	}
}

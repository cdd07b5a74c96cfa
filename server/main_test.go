package server_test

import (
	"flag"
	"os"
	"runtime"
	"strconv"
	"testing"

	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/server"
)

// minParallel is the least default of -parallel: the parallel tests mostly wait. A test is serial if
// it keeps the CPUs or the disk busy, uses process-wide state, needs a leader that stays, or listens
// again on a port that servertest has not reserved.
const minParallel = 4

func TestMain(m *testing.M) {
	if os.Getenv(crowdVariable) != "" { // this is a helper of a test
		if err := crowd(); err != nil {
			panic(err)
		}
		return
	}
	if !server.Race { // the command line is parsed later, and overrides this
		if err := flag.Set("test.parallel", strconv.Itoa(max(minParallel, runtime.GOMAXPROCS(0)))); err != nil {
			panic(err)
		}
	}
	goleak.VerifyTestMain(m)
}

package server_test

import (
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// A test is serial if it keeps the CPUs or the disk busy, uses process-wide state, needs a leader
// that stays, or listens again on a port that servertest has not reserved.
func TestMain(m *testing.M) {
	if os.Getenv(crowdVariable) != "" { // this is a helper of a test
		if err := crowd(); err != nil {
			panic(err)
		}
		return
	}
	testrun.Overlap()
	testrun.TempInMemory()
	goleak.VerifyTestMain(m)
}

package pubsub_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// Nothing may run on after publishers, loops and members have ended and their client
// is closed.
func TestMain(m *testing.M) {
	testrun.Quiet()
	testrun.Overlap()
	testrun.TempInMemory()
	testrun.ExamplesNeedRealTime()
	goleak.VerifyTestMain(m)
}

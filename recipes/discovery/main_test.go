package discovery

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// Nothing may run on after registrations and providers were closed.
func TestMain(m *testing.M) {
	testrun.Quiet()
	testrun.Overlap()
	testrun.TempInMemory()
	testrun.ExamplesNeedRealTime()
	goleak.VerifyTestMain(m)
}

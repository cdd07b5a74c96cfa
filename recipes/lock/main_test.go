package lock

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testrun"
)

// Nothing may run on after a handle was released and its client closed.
func TestMain(m *testing.M) {
	testrun.Overlap()
	goleak.VerifyTestMain(m)
}

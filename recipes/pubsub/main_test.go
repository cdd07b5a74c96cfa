package pubsub

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testrun"
)

// Nothing may run on after publishers, loops and members have ended and their client
// is closed.
func TestMain(m *testing.M) {
	testrun.Overlap()
	goleak.VerifyTestMain(m)
}

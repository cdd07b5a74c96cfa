package console

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testrun"
)

func TestMain(m *testing.M) {
	testrun.Overlap()
	goleak.VerifyTestMain(m)
}

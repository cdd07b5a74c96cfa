package sharedread_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

func TestMain(m *testing.M) {
	testrun.Quiet()
	testrun.Overlap()
	testrun.TempInMemory()
	goleak.VerifyTestMain(m)
}

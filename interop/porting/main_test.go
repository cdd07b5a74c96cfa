package porting

import (
	"testing"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/interop/internal/interoptest"
)

func TestMain(m *testing.M) {
	testrun.TempInMemory()
	interoptest.Main(m)
}

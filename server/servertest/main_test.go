//go:build integration

package servertest_test

import (
	"testing"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

func TestMain(m *testing.M) {
	testrun.TempInMemory()
	m.Run()
}

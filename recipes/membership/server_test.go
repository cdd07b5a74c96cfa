package membership_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/membership/membershiptest"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// Nothing may run on after members have left and runs have ended.
func TestMain(m *testing.M) {
	testrun.Quiet()
	testrun.Overlap()
	testrun.TempInMemory()
	goleak.VerifyTestMain(m)
}

func TestMembership(t *testing.T) {
	t.Parallel()
	membershiptest.Run(t, servertest.One(t).Endpoints())
}

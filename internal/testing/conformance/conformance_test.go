package conformance_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestMain(m *testing.M) {
	testrun.TempInMemory()
	goleak.VerifyTestMain(m)
}

type harness struct{ *conformance.Env }

func TestSuiteOrder(t *testing.T) {
	var ran []string
	meet := make(chan string)
	serial := func(_ *testing.T, h *harness) { ran = append(ran, h.Namespace) }
	conformance.Suite[harness]{
		Name:    "suite",
		Timeout: time.Minute,
		Serial:  []conformance.Case[harness]{{Name: "a", Run: serial}, {Name: "unselected", Run: serial}, {Name: "b", Run: serial}},
		Concurrent: []conformance.Case[harness]{
			{Name: "receive", Run: func(_ *testing.T, h *harness) { ran = append(ran, conformance.Receive(h.Env, meet)) }},
			{Name: "send", Run: func(_ *testing.T, h *harness) {
				select {
				case meet <- "met":
				case <-h.Ctx.Done():
				}
			}},
		},
	}.Run(t, servertest.One(t).Endpoints(), "send", "receive", "b", "a")
	require.Equal(t, []string{"suite/SuiteOrder/a/", "suite/SuiteOrder/b/", "met"}, ran)
}

func TestExclusionDetectsTwoHolders(t *testing.T) {
	var x conformance.Exclusion
	idle := func() error { return nil }
	require.NoError(t, x.Hold(1, idle))
	require.ErrorContains(t, x.Hold(2, func() error { return x.Hold(3, idle) }), "two holders")
	x.Check(t, 3)
}

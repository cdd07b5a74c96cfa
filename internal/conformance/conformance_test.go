package conformance_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/client/clienttest"
	"github.com/latchkey-go/latchkey/internal/conformance"
	"github.com/latchkey-go/latchkey/internal/conformance/fault"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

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

func TestFaultsReachEachRequest(t *testing.T) {
	h := conformance.Suite[harness]{Name: "suite", Timeout: time.Minute}.NewHarness(t, servertest.One(t).Endpoints())
	var rounds []string
	fault.LoseEach(h.Env, 2, func(w *clienttest.Wire, k int) {
		c, outcome := h.NewClient(w.Config()), fmt.Sprint(k)
		for i := range 2 {
			key := fmt.Sprint(len(rounds), "/", i)
			_, err := c.Put(h.Ctx, key, []byte("stored"))
			if err != nil {
				outcome += fmt.Sprintf(" put %d failed: %q", i+1, h.Value(key))
			}
		}
		rounds = append(rounds, outcome)
	})
	require.Equal(t, []string{
		`1 put 1 failed: "stored"`, `2 put 2 failed: "stored"`, "3",
		`1 put 1 failed: ""`, `2 put 2 failed: ""`, "3",
	}, rounds)

	var canceled []bool
	fault.CancelEach(h.Env, 1, func(ctx context.Context, w *clienttest.Wire, _ int) error {
		_, err := h.NewClient(w.Config()).Get(ctx, "key")
		canceled = append(canceled, ctx.Err() != nil)
		return err
	})
	require.Equal(t, []bool{true, false}, canceled)
}

func TestExclusionDetectsTwoHolders(t *testing.T) {
	var x conformance.Exclusion
	idle := func() error { return nil }
	require.NoError(t, x.Hold(1, idle))
	require.ErrorContains(t, x.Hold(2, func() error { return x.Hold(3, idle) }), "two holders")
	x.Check(t, 3)
}

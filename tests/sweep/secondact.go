package sweep

import (
	"context"
	"errors"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
)

// slowTime is the delay of a slow request or response.
const slowTime = 200 * time.Millisecond

// repeatedKey marks the context of the call that the second act repeats.
type repeatedKey struct{}

// secondActs returns a new trial for each of the trials.
func secondActs(trials []*Trial) (again []*Trial) {
	for _, trial := range trials {
		second := newTrial(trial.row, trial.wire.fault, trial.wire.at)
		second.secondAct = true
		again = append(again, second)
	}
	return again
}

// repeatAtOnce repeats a call that has just failed, if the documentation allows that. It returns the error that stands
// for both.
func (t *Trial) repeatAtOnce(op Op, first error) error {
	again := op.Repeat
	if again == nil && (op.Acquires || !errors.Is(first, client.ErrUncertain)) {
		again = op.Call
	}
	if again == nil {
		return first
	}
	ctx, cancel := context.WithTimeout(context.WithValue(t.Ctx, repeatedKey{}, true), callLimit)
	t.Cleanup(cancel)
	err := again(ctx)
	changed := t.Destroyed() || t.wire.fault.change == otherWriter // what it acts on
	if err != nil && changed && !op.Acquires {
		return errors.Join(first, err)
	}
	require.NoError(t, err, "the call that was repeated at once, after: %v", first)
	return nil
}

func (w *wire) setSlow(slow bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.slow = slow
}

// delays reports whether the request with this context is slow. A cleanup that the repeated call does not wait for then
// comes after it.
func (w *wire) delays(ctx context.Context) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.slow && ctx.Value(repeatedKey{}) == nil
}

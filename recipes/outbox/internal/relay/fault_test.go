package relay_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// pausedRelay waits in its probe.
type pausedRelay struct {
	*process
	point  string
	resume chan<- error // the probe's result
}

// startPaused returns a relay that has reached the first point that matches. Later points do not pause it.
func (r *rig) startPaused(matches func(point string) bool) pausedRelay {
	paused := make(chan string, 1)
	resume := make(chan error)
	passed := false
	p := r.start(func(point string) error {
		if passed || !matches(point) {
			return nil
		}
		passed = true
		paused <- point
		select {
		case err := <-resume:
			return err
		case <-r.t.Context().Done():
			return errInjected
		}
	})
	select {
	case point := <-paused:
		return pausedRelay{process: p, point: point, resume: resume}
	case <-time.After(drainTimeMax):
		require.FailNow(r.t, "the relay has not reached its point", "the log has:\n%s", &r.log)
		return pausedRelay{}
	}
}

// kill stops the relay without a further step.
func (p pausedRelay) kill() {
	p.cancel()
	p.resume <- errInjected
	p.stop()
}

// addEachKindOfRound inserts rows for the rounds that create the receipt, replace it, refuse a row, and drop one. A damaged
// row ends a round. The first two commits have no unique key, which would hide a missing condition on the receipt.
func (r *rig) addEachKindOfRound() {
	r.add("a", "b")
	r.table.insert(damaged)
	r.add("c", "d")
	r.table.insert(damaged)
	r.addTwice("e")
}

// listPoints returns the points that an undisturbed relay passes.
func (r *rig) listPoints() (points []string) {
	r.addEachKindOfRound()
	p := r.start(func(point string) error {
		points = append(points, point)
		return nil
	})
	r.requireDrained()
	p.stop()
	require.Subset(r.t, points, []string{"after Poll", "after Range", "after Delete", "after Oldest", "after Commit", "after Refuse"})
	return points
}

// atEachPoint pauses a relay at each point with a prefix, each time with new rows. The fault returns the relay that must
// finish the work. To pause or die after a step is the same as before the next one, so most tests need only "before".
func atEachPoint(t *testing.T, prefix string, fault func(*rig, pausedRelay) *process) {
	inBubble(t, func(t *testing.T, r *rig) {
		step := testrun.Size(3, 1, 1) // the default run has every third point with the prefix
		matches := 0
		for n, point := range r.listPoints() {
			if !strings.HasPrefix(point, prefix) {
				continue
			}
			matches++
			if (matches-1)%step != 0 {
				continue
			}
			t.Logf("point %d: %s", n, point)
			r.reset()
			r.addEachKindOfRound()
			reached := 0
			paused := r.startPaused(func(string) bool {
				reached++
				return reached > n
			})
			require.Equal(t, point, paused.point)
			survivor := fault(r, paused)
			r.add("last") // arrives only after the survivor has ended its current round
			r.requireDrained()
			survivor.stop()
		}
	})
}

func failStep(_ *rig, paused pausedRelay) *process {
	paused.resume <- errInjected
	return paused.process
}

// Guarantee of recipes/outbox: Relayed once.
// Guarantee of docs/guarantees.md: Outbox.
func TestEachStepFails(t *testing.T) { atEachPoint(t, "before", failStep) }

// Guarantee of recipes/outbox: Relayed once.
func TestEachStepLosesItsResponse(t *testing.T) { atEachPoint(t, "after", failStep) }

// Guarantee of recipes/outbox: Relayed once.
func TestARelayIsReplacedAtEachStep(t *testing.T) {
	atEachPoint(t, "before", func(r *rig, paused pausedRelay) *process {
		paused.kill()
		return r.start(nil)
	})
}

// Guarantee of recipes/outbox: Relayed once.
func TestAPausedRelayResumesAfterAnotherHasDrainedTheTable(t *testing.T) {
	atEachPoint(t, "before", func(r *rig, paused pausedRelay) *process {
		other := r.start(nil)
		r.requireDrained()
		other.stop()
		paused.resume <- nil
		return paused.process
	})
}

// The rows of the other relay's commit are still in the table.
//
// Guarantee of recipes/outbox: Relayed once.
func TestAPausedRelayResumesAfterAnotherHasCommittedAndDied(t *testing.T) {
	atEachPoint(t, "before", func(r *rig, paused pausedRelay) *process {
		r.add("f") // so that the other relay has a row at every point
		other := r.startPaused(func(point string) bool { return point == "after Commit" })
		other.kill()
		paused.resume <- nil
		return paused.process
	})
}

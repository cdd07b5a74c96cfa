package queue_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// isolate does what a consumer group does for a message's last call.
func (p *process) isolate() (leave func()) {
	return attempt.GateOf(p.client).Isolate(p.rig.t.Context(), time.Minute)
}

func TestIsolatedCallDoesNotDelayAStop(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		defer p.isolate()()
		p.enqueue("x")
		stop := p.work(r.countsCalls)
		r.Elapse(time.Second)
		began := time.Now()
		stop()
		require.Less(t, time.Since(began), time.Second)
		require.NotContains(t, r.logged(), "level=WARN")
	})
}

func TestIsolatedCallLeavesJobsToOtherWorkers(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		defer p.isolate()()
		p.enqueue("x")
		p.work(r.countsCalls)
		r.Elapse(time.Second)
		require.Zero(t, r.count("x"))
		r.open().work(r.countsCalls)
		r.Elapse(5 * time.Second)
		require.Equal(t, 1, r.count("x"))
	})
}

func TestRateHoldsAfterAnIsolatedCall(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		leave := p.isolate()
		p.pack("x", "x", "x", "x")
		p.work(r.countsCalls, queue.WithConcurrency(4), queue.WithRate(1, 1))
		r.Elapse(5200 * time.Millisecond)
		leave()
		r.Elapse(500 * time.Millisecond)
		require.Equal(t, 1, r.count("x"))
	})
}

package queue_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestLoopThatFinishesNoDeliveryIsLogged(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		p.enqueue("x")
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute+5*time.Second)
		defer cancel()
		for _, err := range p.Jobs(ctx, queue.WithConcurrency(1)) {
			require.Equal(t, err != nil, strings.Contains(r.logged(), "unfinished deliveries occupy every slot"))
		}
	})
}

func TestWaitWithoutAResultNamesKeepResult(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		p.work(r.countsCalls)
		_, err := p.Wait(t.Context(), p.enqueue("x"))
		require.ErrorIs(t, err, queue.ErrNotFound)
		require.ErrorContains(t, err, "KeepResult")
	})
}

func TestProducerThatIsNotClosed(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1), queue.WithMaxLength(1))
		producer, err := p.Producer()
		require.NoError(t, err)
		for _, value := range []string{"fits", "waits for room"} {
			_, err := producer.Send(t.Context(), value)
			require.NoError(t, err)
		}
		require.NoError(t, p.client.Close())
		r.Elapse(time.Second)
		require.Equal(t, 1, r.open().stats().Ready)
		require.Contains(t, r.logged(), "jobs that a Producer had accepted have failed")
	})
}

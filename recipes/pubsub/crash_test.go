package pubsub_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func taking(d time.Duration) handlerFunc {
	return func(ctx context.Context, _ *pubsub.Msg[string]) error { return work(ctx, d) }
}

// crashLoop kills n members, each five seconds after its start.
func (r *groupRig) crashLoop(n int) {
	for range n {
		p := r.join(taking(time.Hour))
		r.cluster.Elapse(5 * time.Second)
		r.kill(p)
		<-p.done
	}
}

// alsoRun runs the group "other" in a member's process.
func (r *groupRig) alsoRun(p *process, h handlerFunc) {
	g := r.open(p.Client).Group("other")
	r.start(&process{}, func(ctx context.Context) error { return g.Run(ctx, h) })
}

// lastCall starts a member whose next crash would bury the topic's message. began is closed when h is first called.
func (r *groupRig) lastCall(h handlerFunc, opts ...pubsub.RunOption) (_ *process, began <-chan struct{}) {
	r.publish("k", "suspect")
	r.crashLoop(3)
	called := make(chan struct{})
	return r.join(func(ctx context.Context, m *pubsub.Msg[string]) error {
		if m.Value != "suspect" {
			r.events.add("other call", 1)
			return nil
		}
		if r.events.add("suspect call", 1) == 1 {
			close(called)
		}
		return h(ctx, m)
	}, opts...), called
}

func TestCrashLoopOfOtherCodeBuriesNothing(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		r.publish("k", "v")
		r.crashLoop(8)
		r.join(taking(time.Second))
		time.Sleep(time.Minute)
		require.Zero(r, r.lag().Messages)
		require.Empty(r, r.deadValues())
	})
}

func TestCrashesOfAnotherGroupBuryNoLongCall(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		r.publish("k", "v")
		for range 4 {
			killed := make(chan struct{})
			p := r.join(taking(90 * time.Second))
			time.Sleep(time.Second)
			r.alsoRun(p, func(ctx context.Context, _ *pubsub.Msg[string]) error {
				close(killed)
				return work(ctx, time.Hour)
			})
			<-killed
			time.Sleep(time.Second)
			r.kill(p)
			<-p.done
		}
		r.alsoRun(r.join(taking(0)), taking(0))
		time.Sleep(5 * time.Second)
		require.Empty(r, r.deadValues())
		r.group = r.topic.Group("other")
		require.Equal(r, []string{"v"}, r.deadValues())
	})
}

func TestLastCallPausesOtherHandlersForALimitedTime(t *testing.T) {
	for timeout, pause := range map[time.Duration]time.Duration{0: time.Minute, 20 * time.Second: 10 * time.Second} {
		inGroupBubble(t, 2, func(r *groupRig) {
			_, began := r.lastCall(taking(time.Hour), pubsub.WithTimeout(timeout))
			<-began
			r.publishKeys(4, "v")
			time.Sleep(pause - time.Second)
			require.Zero(r, r.events.of("other call"))
			time.Sleep(2 * time.Second)
			require.Equal(r, 4, r.events.of("other call"))
		})
	}
}

// The member first waits for the message's age of 21 s.
func TestLastCallWaitsForOtherHandlersForALimitedTime(t *testing.T) {
	for other, wait := range map[time.Duration]time.Duration{25 * time.Second: 25 * time.Second, time.Hour: (21 + 30) * time.Second} {
		inGroupBubble(t, 1, func(r *groupRig) {
			p, began := r.lastCall(taking(0))
			joined := time.Now()
			r.alsoRun(p, taking(other))
			<-began
			require.WithinDuration(r, joined.Add(wait), time.Now(), time.Second)
		})
	}
}

func TestLastCallPausesQueues(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		p, began := r.lastCall(taking(5 * time.Second))
		q, err := queue.Open[string](r.Context(), p.Client, "q")
		require.NoError(r, err)
		started := make(chan time.Time, 1)
		r.start(&process{}, func(ctx context.Context) error {
			return q.Run(ctx, func(context.Context, *queue.Job[string]) error {
				started <- time.Now()
				return nil
			})
		})
		<-began
		end := time.Now().Add(5 * time.Second)
		_, err = q.Enqueue(r.Context(), "job")
		require.NoError(r, err)
		require.WithinDuration(r, end, <-started, time.Second)
	})
}

func TestRetryAfterALastCallIsAnOrdinaryCall(t *testing.T) {
	inGroupBubble(t, 1, func(r *groupRig) {
		p, began := r.lastCall(func(ctx context.Context, _ *pubsub.Msg[string]) error {
			return errors.Join(work(ctx, 5*time.Second), errors.New("failed"))
		})
		<-began
		time.Sleep(6 * time.Second)
		r.publishKeys(1, "v")
		time.Sleep(time.Second)
		require.Equal(r, 1, r.events.of("other call"))
		r.kill(p)
		r.join(taking(0))
		time.Sleep(time.Minute)
		require.Zero(r, r.lag().Messages)
		require.Empty(r, r.deadValues())
	})
}

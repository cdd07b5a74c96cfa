package push

import (
	"context"
	"crypto/rand"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// request is a call of Breaker.Do whose result the test chooses.
type request struct {
	sent   chan struct{}
	result chan error
}

func begin(t *testing.T, b *Breaker) *request {
	r := &request{sent: make(chan struct{}), result: make(chan error)}
	go func() {
		_ = b.Do(t.Context(), rand.Text(), func(bool) error {
			close(r.sent)
			select {
			case err := <-r.result:
				return err
			case <-t.Context().Done():
				return t.Context().Err()
			}
		})
	}()
	synctest.Wait()
	return r
}

func (r *request) end(err error) {
	r.result <- err
	synctest.Wait()
}

// sentAfter lets time pass, and returns those of the requests that were sent.
func sentAfter(d time.Duration, requests ...*request) (sent []*request) {
	bubble.Sleep(d)
	synctest.Wait()
	for _, r := range requests {
		select {
		case <-r.sent:
			sent = append(sent, r)
		default:
		}
	}
	return sent
}

func TestRetryAfterPausesAllRequestsAndOneProbes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := &Breaker{}
		first, shorter, succeeds := begin(t, b), begin(t, b), begin(t, b)
		first.end(&StatusError{Code: 429, RetryAfter: 30 * time.Second})
		shorter.end(&StatusError{Code: 503, RetryAfter: time.Second})
		require.Nil(t, b.Idle(), "a request is in flight")
		succeeds.end(nil)
		require.Equal(t, 30*time.Second, time.Until(b.Idle().Until))

		waiting := []*request{begin(t, b), begin(t, b), begin(t, b), begin(t, b)}
		require.Empty(t, sentAfter(29*time.Second, waiting...))
		probes := sentAfter(time.Second, waiting...)
		require.Len(t, probes, 1)
		require.Len(t, sentAfter(probeTime, waiting...), 2, "beside a slow probe")
		probes[0].end(&StatusError{Code: 500})
		require.Len(t, sentAfter(0, waiting...), 4)
	})
}

func TestOnlyHangUpsInARowOpenTheBreaker(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := &Breaker{}
		for _, err := range []error{errHungUp, errHungUp, nil, errHungUp, context.DeadlineExceeded, ErrUnreachable, errHungUp} {
			begin(t, b).end(err)
			require.Nil(t, b.Idle())
		}
		var pause time.Duration
		for range 8 {
			begin(t, b).end(errHungUp)
			require.NotNil(t, b.Idle())
			pause = time.Until(b.Idle().Until)
			<-time.After(pause)
		}
		require.GreaterOrEqual(t, pause, hangUpPauses.Max/2)
		begin(t, b).end(nil)
		begin(t, b).end(errHungUp)
		require.Nil(t, b.Idle())
	})
}

// hangUpInTurn makes a request that meets a hang-up, after waiting for as long as its event is deferred.
func hangUpInTurn(t *testing.T, b *Breaker, id string) error {
	for {
		err := b.Do(t.Context(), id, func(bool) error { return errHungUp })
		deferral, ok := errors.AsType[*DeferredError](err)
		if !ok {
			return err
		}
		bubble.Sleep(time.Until(deferral.Until))
	}
}

func TestEventsThatHangUpAgainLetOthersGoFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := &Breaker{}
		for range 5 {
			require.ErrorIs(t, hangUpInTurn(t, b, "a"), errHungUp)
			require.ErrorIs(t, hangUpInTurn(t, b, "b"), errHungUp)
		}
		began := time.Now()
		succeed := func(bool) error { return nil }
		deferral, ok := errors.AsType[*DeferredError](b.Do(t.Context(), "a", succeed))
		require.True(t, ok)
		require.GreaterOrEqual(t, deferral.Until.Sub(began), hangUpPauses.Max/2)
		require.NoError(t, b.Do(t.Context(), "c", succeed))
		require.NoError(t, b.Do(t.Context(), "a", succeed), "the breaker is closed")
		require.LessOrEqual(t, time.Since(began), hangUpPauses.Min)
	})
}

func TestEventThatKeepsGettingRetryAfterLetsOthersGoFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := &Breaker{}
		refusal := &StatusError{Code: 429, RetryAfter: 10 * time.Second}
		do := func(id string, result error) error { return b.Do(t.Context(), id, func(bool) error { return result }) }
		began := time.Now()
		require.Equal(t, refusal, do("a", refusal))
		require.Equal(t, refusal, do("a", refusal))
		require.Equal(t, 10*time.Second, time.Since(began), "the first retry is not deferred")

		deferral := &DeferredError{Until: began.Add(25 * time.Second)}
		require.Equal(t, deferral, do("a", refusal))
		require.NoError(t, do("b", nil))
		require.Equal(t, deferral, do("a", refusal))
		<-time.After(time.Until(deferral.Until))
		require.NoError(t, do("a", nil))
		require.Empty(t, b.refusals.counts)
	})
}

func TestRefusalsOfOtherEventsDoNotExtendADeferral(t *testing.T) {
	for name, others := range map[string][]string{"once": {"b", "c"}, "twice": {"b", "b", "c", "c"}} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				b := &Breaker{}
				refuse := func(id string, pause time.Duration) {
					refusal := &StatusError{Code: 429, RetryAfter: pause}
					require.Equal(t, refusal, b.Do(t.Context(), id, func(bool) error { return refusal }))
				}
				refuse("a", time.Second)
				refuse("a", 4*time.Duration(len(others))*time.Second)
				for _, id := range others {
					refuse(id, 2*time.Second)
				}
				require.NoError(t, b.Do(t.Context(), "a", func(bool) error { return nil }))
			})
		})
	}
}

func TestProbesFailOnlyIfTheirEventMayBeAtFault(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := &Breaker{}
		hangUp := func(id string) error { return hangUpInTurn(t, b, id) }
		for range 2 * hangUpsMax {
			require.Equal(t, errHungUp, hangUp("a"))
		}
		for _, id := range []string{"b", "a"} {
			require.ErrorIs(t, hangUp(id), ErrOutage)
		}
		<-time.After(outageMax)
		require.Equal(t, errHungUp, hangUp("b"))
	})
}

func TestWaitForTheBreakerEndsWithItsContext(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		b := &Breaker{}
		begin(t, b).end(&StatusError{Code: 429, RetryAfter: time.Hour})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, b.Do(ctx, "", func(bool) error { return nil }), ErrNotSent)
	})
}

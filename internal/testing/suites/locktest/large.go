package locktest

import (
	"context"
	"fmt"
	"math/rand"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

// largeLimit allows more holders than a contender reads at first, so it counts them or relies on its predecessor's tally.
const largeLimit = 30

// fill acquires n single permits.
func (h *harness) fill(s *lock.Semaphore, n int) (held []*lock.Permit) {
	for range n {
		held = append(held, h.permits(s, 1))
	}
	return held
}

// addContender stores the key of a contender that never acts.
func (h *harness) addContender(value string) (key string) {
	lease := h.NewSession(h.Client).ID()
	key = "job/" + lease.String() + ".0"
	h.Put(key, value, client.WithLease(lease))
	return key
}

func (h *harness) remove(key string) {
	_, err := h.Client.Delete(h.Ctx, key)
	require.NoError(h.T, err)
}

// The keys are not counted as single permits if the oldest has more, in whichever spelling.
func testLargeOtherWeight(t *testing.T, h *harness) {
	s := h.sem(largeLimit)
	for _, heavy := range []string{`{"permits":10,"owner":"a"}`, `{"owner":"a","permits":10}`, `{"broken":"","permits":10}`} {
		key := h.addContender(heavy)
		held := h.fill(s, largeLimit-10)
		require.ErrorIs(t, second(s.TryAcquire(h.Ctx, 1)), lock.ErrHeld, heavy)
		w := h.want(s, 1, 1)
		w.MustBePending()
		h.remove(key)
		gone(h, append(held, w.MustSucceed())...)
	}
}

// A waiter leaves from between two others, after the revision of the first one's tally. Its permit was never in that tally,
// so its departure makes no room for the last one.
func testLargeKeyBetween(_ *testing.T, h *harness) {
	held := h.fill(h.sem(largeLimit), largeLimit-1)
	const waiter = `{"permits":1,"owner":"a","waits":true}`
	first, between := h.addContender(waiter), h.addContender(waiter)
	look := newLookout()
	last := h.want(lock.NewSemaphore(h.NewClient(look.config(client.Config{})), "job", largeLimit), 1, 3)
	<-h.whenWatched(look, between)
	counted := h.Put("elsewhere", "")
	h.remove(between)
	<-h.whenWatched(look, first)
	h.Put(first, fmt.Sprintf(`{"permits":1,"owner":"a","broken":{"tally":{"permits":%d,"at":%d}}}`, largeLimit, counted), client.KeepLease())
	<-h.whenWatched(look, h.holders())
	last.MustBePending()
	h.permitsOut(largeLimit)
	gone(h, held[0])
	last.MustSucceed()
}

// A newer contender has got in under another limit. Its permits count, although no tally has them.
func testLargeOvertaker(t *testing.T, h *harness) {
	s := h.sem(largeLimit)
	held := h.fill(s, largeLimit)
	w := h.want(h.sem(largeLimit), 1, 1)
	h.addContender(`{"permits":1,"owner":"a"}`)
	_, err := h.Client.Txn().Then( // the release makes room by the tally, at the revision of the new limit
		client.OpPut("job.limit", fmt.Appendf(nil, `{"limit":%d,"set":true}`, largeLimit)), client.OpDelete(held[0].Key()),
	).Commit(h.Ctx)
	require.NoError(t, err)
	w.MustBePending()
	h.permitsOut(largeLimit)
	gone(h, held[1])
	w.MustSucceed()
}

// A count that includes a provisional key refuses no try: that key may leave.
func testLargeProvisional(_ *testing.T, h *harness) {
	s := h.sem(largeLimit)
	h.fill(s, largeLimit-1)
	provisional := h.addContender(`{"permits":1,"tries":true,"owner":"a","waits":true}`)
	try := conformance.Start(h.Env, func() (*lock.Permit, error) { return s.TryAcquire(h.Ctx, 1) })
	h.awaitWaiters(2)
	h.remove(provisional)
	try.MustSucceed()
}

// The predecessor stalls before it says that it waits. The waiter gets in all the same when both fit.
func testLargeUndecided(_ *testing.T, h *harness) {
	held := h.fill(h.sem(largeLimit), largeLimit)
	stalled := h.addContender(`{"permits":1,"owner":"a"}`)
	look := newLookout()
	w := h.want(lock.NewSemaphore(h.NewClient(look.config(client.Config{})), "job", largeLimit), 1, 1)
	<-h.whenWatched(look, stalled)
	gone(h, held[:2]...)
	w.MustSucceed()
}

// A waiter is dead. When the one behind it gives up, the next one gets in if both it and the dead one fit.
func testLargeDeadWaiter(_ *testing.T, h *harness) {
	held := h.fill(h.sem(largeLimit), largeLimit)
	h.addContender(`{"permits":1,"owner":"dead","waits":true}`)
	between := h.addContender(`{"permits":1,"owner":"a","waits":true}`)
	look := newLookout()
	last := h.want(lock.NewSemaphore(h.NewClient(look.config(client.Config{})), "job", largeLimit), 1, 3)
	<-h.whenWatched(look, between)
	gone(h, held[:2]...)
	h.remove(between)
	last.MustSucceed()
	h.permitsOut(largeLimit - 1)
}

// modelCaller is a holder or waiter in testLargeRandom.
type modelCaller struct {
	permits int64
	cancel  context.CancelFunc
	call    *conformance.Task[*lock.Permit]
	held    *lock.Permit // nil while it waits
}

// Callers come, give up and release at random, while the limit changes and history is compacted. After each step, exactly
// those hold permits that fit in the order of arrival.
//
// Guarantee of recipes/lock: Writers and permits.
func testLargeRandom(t *testing.T, h *harness) {
	rnd := rand.New(rand.NewSource(1))
	semaphores := []*lock.Semaphore{h.sem(largeLimit), h.sem(largeLimit)}
	limit := int64(largeLimit)
	require.NoError(t, semaphores[0].SetLimit(h.Ctx, limit))
	var queue []*modelCaller
	steps := testrun.Size(400, 600, 5000)
	for step := range steps {
		switch n := rnd.Intn(100); {
		case n == 0:
			limit = largeLimit - 3 + rnd.Int63n(6)
			require.NoError(t, semaphores[0].SetLimit(h.Ctx, limit))
		case n < 4:
			h.Compact()
		case len(queue) < largeLimit+rnd.Intn(2*largeLimit):
			ctx, cancel := context.WithCancel(h.Ctx)
			c := &modelCaller{permits: 1, cancel: cancel}
			if step > steps/2 { // the keys can be counted until then
				c.permits += rnd.Int63n(2)
			}
			c.call = conformance.Start(h.Env, func() (*lock.Permit, error) { return semaphores[n%2].Acquire(ctx, c.permits) })
			queue = append(queue, c)
		default:
			i := rnd.Intn(len(queue))
			if c := queue[i]; c.held != nil {
				gone(h, c.held)
			} else {
				c.call.Cancel(c.cancel)
			}
			queue = slices.Delete(queue, i, i+1)
		}
		h.settle(queue, limit)
	}
}

// settle waits for the callers that fit, and fails if others have permits.
func (h *harness) settle(queue []*modelCaller, limit int64) {
	h.AwaitKeys("job/", len(queue))
	var wanted, out int64
	waiters := 0
	for _, c := range queue {
		wanted += c.permits
		if c.held == nil && wanted <= limit {
			c.held = c.call.MustSucceed()
		}
		if c.held == nil {
			waiters++
		} else {
			out += c.permits
		}
	}
	h.awaitWaiters(waiters)
	h.permitsOut(out)
}

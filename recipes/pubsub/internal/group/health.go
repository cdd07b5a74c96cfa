package group

import (
	"errors"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/redelivery"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// health is a [redelivery.Health] that all partitions of a member share. It is safe for concurrent use.
type health struct {
	mu    sync.Mutex // protects state
	state redelivery.Health
}

// timedOut reports whether an attempt has failed by its timeout. A wait for the store is not the handler's fault, and a
// handler that snoozes or discards its message has made a decision.
func timedOut(v attempt.Verdict) bool {
	failed := v.Kind == attempt.Failed || v.Kind == attempt.Dead && !v.Discarded
	return failed && errors.Is(v.Err, store.ErrTimeout)
}

// record takes note of the verdict on an attempt that had the given timeout.
func (h *health) record(v attempt.Verdict, timeout time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case v.Kind == attempt.Done:
		h.state.Succeeded()
	case timedOut(v) && !errors.Is(v.Err, errHanging): // which has had no call
		h.state.TimedOut(time.Now(), timeout, errors.Is(v.Err, attempt.ErrAbandoned))
	}
}

func (h *health) inDoubt() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.state.InDoubt()
}

func (h *health) rest() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.state.Rest(time.Now())
}

func (h *health) update(s redelivery.Slots) (resting bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.state.Update(time.Now(), s)
}

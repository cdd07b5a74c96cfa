package barrier

import (
	"context"
	"time"
)

// reservedFor is how long a member whose Enter gave up too late to withdraw waits for that call to be repeated.
const reservedFor = 2 * time.Second

// reserve keeps a member that is inside a double barrier and has no caller. Unless resume takes it within reservedFor, it
// is removed as lost. reserve returns false, and does nothing, if the member has ended.
func (m *member) reserve() bool {
	m.watch.mu.Lock()
	defer m.watch.mu.Unlock()
	if !m.state.active() {
		return false
	}
	m.reservation = time.AfterFunc(reservedFor, func() {
		m.scope.Abandon(func(context.Context) { m.removeAsLost() })
	})
	return true
}

// resume takes a reserved member with the name, and gives it the values of ctx. It returns nil if there is none.
func (sw *sharedWatch) resume(ctx context.Context, name string) *member {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	for _, m := range sw.members {
		if m.reservation == nil || m.name != name || !m.state.active() {
			continue
		}
		if m.reservation.Stop() { // succeeds for one caller, and only before the removal has begun
			m.ctx, m.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
			return m
		}
	}
	return nil
}

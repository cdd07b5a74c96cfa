package barrier

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/internal/ctxjoin"
)

// withdrawalWait is how long a caller that has given up waits for the withdrawal of a member that is not bound. Such a member
// cannot start the barrier, but if its process exited first, it would keep its slot for a TTL and then count as lost.
const withdrawalWait = 500 * time.Millisecond

// afterGivingUp waits for the undoing of a join whose context has ended. If the double barrier has started with the member
// instead, it returns that member. inDoubt reports that this may have happened unseen.
func (j *joiner) afterGivingUp(ctx context.Context) (m *member, inDoubt bool) {
	c := j.base.client
	seat := j.seat.Load()
	if seat == nil {
		return nil, false
	}
	limit := withdrawalWait
	window := time.Duration(seat.bound.Load())
	if window > 0 {
		limit = window + c.RequestTimeout()
	} else if c.Trouble() != nil {
		return nil, false
	}
	waiting, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()
	waiting, stop := ctxjoin.WithCancel(waiting, j.watch.session.Context())
	defer stop()
	select {
	case <-j.undone:
	case <-waiting.Done():
	}
	if waiting.Err() != nil {
		return nil, window > 0
	}
	return j.takeBack(waiting, ctx, seat.member), false
}

// takeBack returns m, with the values of caller, if it is reserved and inside. Otherwise it returns nil.
func (j *joiner) takeBack(ctx, caller context.Context, m *member) *member {
	if j.watch.tracker.resume(caller, func(other *member) bool { return other == m }) == nil {
		return nil
	}
	w, err := m.await(ctx) // the withdrawal may have found the trip before the watch
	if err == nil && w.trip() != nil {
		err = m.hold()
		if err == nil {
			return m
		}
	}
	m.scope.Abandon(func(context.Context) { m.undoJoin() })
	return nil
}

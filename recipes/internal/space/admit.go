package space

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

// write is a producer's write that asks for room.
type write struct {
	size     int64
	draining bool
	job      Job  // that its transaction ends, if any
	replaces bool // that job is at least as large
}

func newWrite(ctx context.Context, size int) *write {
	r, isDraining := ctx.Value(drainingKey{}).(*replaced)
	w := &write{size: int64(size), draining: isDraining}
	if isDraining {
		w.job = r.job
		w.replaces = r.credit.Add(-w.size) >= 0
	}
	return w
}

// rule returns the write's row of the table in rules.go.
func (w *write) rule() *rule {
	if w.draining {
		return &rules[draining]
	}
	return &rules[producer]
}

// within reports whether q has room for w without an allowance: w is within its limit, or is exempt as [Replacing]
// describes.
func (w *write) within(q client.Quota, to contents) bool {
	if w.rule().withinLimit(q, w.size) {
		return true
	}
	if isStore(q) {
		return false // Guard.admitWrite applies the store's exemption
	}
	toOwnQueue := strings.HasPrefix(w.job.Key, to.name)
	jobFreesPrefix := !w.job.Packed && strings.HasPrefix(w.job.Key, q.Prefix)
	return toOwnQueue || (w.replaces && jobFreesPrefix)
}

// allowance returns what a queue or topic may hold, including w, for w to be admitted beyond its limit under q.
func (w *write) allowance(q client.Quota) int64 { return w.rule().allowance(q, w.size) }

// largestAllowance returns the size up to which the holding of w's queue or topic is measured exactly. Later writes use
// the same measurement, so the size does not depend on the present usage.
func (w *write) largestAllowance(q client.Quota) int64 {
	if !isStore(q) {
		return prefixBacklogBytes
	}
	// The store's allowance is largest where it begins to apply: at most w.size below the producers' limit.
	// That is (95 % - 90 %) / 4 of the quota, plus w.size.
	producers := rules[producer].store
	q.Used = share(q, producers.limit.percent)
	return producers.allowance(q, w.size) + w.size
}

// refusal returns the error for a quota that has no room for w.
func (w *write) refusal(q client.Quota) error {
	stopPercent := w.rule().under(q).limit.percent
	if isStore(q) {
		return fmt.Errorf("%w, and producers stop at %d %% of the quota unless their queue or topic holds less than %d bytes",
			errFull(q), stopPercent, max(0, w.allowance(q)-w.size))
	}
	return fmt.Errorf("no room for %d bytes, as producers stop at %d %% of a quota: %w", w.size, stopPercent, errFull(q))
}

// errMeasuring means that a decision needs another step: a holding is partly measured, or records were deleted.
var errMeasuring = errors.New("measurement is unfinished")

// decide calls try under the lock until that has a result. It releases the lock between the steps of a measurement, so
// that a large queue or topic does not block the client's others. It returns nil if ctx ends while it waits for the lock.
func (m *meter) decide(ctx context.Context, try func() error) error {
	tryAndRelease := func() error {
		defer m.release()
		return try()
	}
	for m.acquire(ctx) {
		err := tryAndRelease()
		if !errors.Is(err, errMeasuring) {
			return err
		}
	}
	return nil
}

// admit decides on a write to some keys, or returns errMeasuring. The lock is held.
func (m *meter) admit(ctx context.Context, w *write, to contents, records finishedRecords) error {
	fits := func(unseen int64) bool {
		_, refused := m.refusing(w, to, unseen)
		return !refused
	}
	if m.outdated(w.size) || !fits(0) {
		m.measure(ctx)
	}
	again := m.reviseFor(ctx, w, to)
	if fits(0) && !fits(m.unseen()) && backoff.Sleep(ctx, lag) {
		m.recent = [2]int64{}
		m.measure(ctx)
		again = m.reviseFor(ctx, w, to)
	}
	if again {
		return errMeasuring
	}
	if q, refused := m.refusing(w, to, 0); refused {
		if m.displaceRecords(ctx, records, q) {
			return errMeasuring
		}
		return w.refusal(q)
	}
	m.charge(to, w.size+to.overhead)
	m.recent[0] += w.size
	return nil
}

// refusing returns the innermost quota that has no room for w, if the store has grown by unseen bytes more. After a
// failed measurement there is none: the write that follows reports the problem.
func (m *meter) refusing(w *write, to contents, unseen int64) (_ client.Quota, refused bool) {
	if m.failed {
		return client.Quota{}, false
	}
	for _, q := range m.last.quotas {
		q.Used += m.written
		if isStore(q) {
			q.Used += unseen
		}
		if !w.within(q, to) && !m.holdsAtMost(to, w.allowance(q)-w.size) {
			return q, true
		}
	}
	return client.Quota{}, false
}

// reviseFor measures the keys that w adds to, if w is refused and that could change it. See reviseHolding.
func (m *meter) reviseFor(ctx context.Context, w *write, to contents) (again bool) {
	q, refused := m.refusing(w, to, 0)
	if !refused || w.size > w.allowance(q) {
		return false
	}
	return m.reviseHolding(ctx, to, w.largestAllowance(q))
}

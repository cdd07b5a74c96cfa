package space

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// The quota of a prefix has the same limits as the store's: 90 % for producers, and 94 % for transactions that drain. The
// server enforces the quota itself, so measurements can be coarser.
const (
	// A measurement is used for maxAge, and for at most 1/quotaBudgetShare of each quota.
	quotaBudgetShare = 128
	// One that found no quota is used for noQuotaAge, and for at most noQuotaBudget bytes.
	noQuotaAge    = 10 * time.Second
	noQuotaBudget = 1 << 20
	// handOffBytes is the backlog up to which a queue or topic takes the writes of draining transactions however full its
	// prefix is. A pipeline thus moves at the pace of its next stage, and does not fill the reserve.
	handOffBytes = 256 << 10
)

// quotaMeter follows the quotas of the prefixes that a queue or topic is below.
type quotaMeter struct {
	list    func(context.Context) ([]client.Quota, error)
	backlog contents

	lock    chan struct{}  // capacity 1; protects the fields below and is held during a measurement
	quotas  []client.Quota // the last measurement
	written int64          // bytes admitted since then
	budget  int64          // for written
	expires time.Time
	held    holding // of backlog
}

func newQuotaMeter(backlog contents, list func(context.Context) ([]client.Quota, error)) *quotaMeter {
	return &quotaMeter{list: list, backlog: backlog, lock: make(chan struct{}, 1)}
}

// quotasOver returns the quotas that count all keys below a prefix, in c's namespace.
func quotasOver(ctx context.Context, c *client.Client, prefix string) ([]client.Quota, error) {
	quotas, err := c.QuotasOf(ctx, prefix)
	return slices.DeleteFunc(quotas, func(q client.Quota) bool { return !strings.HasPrefix(c.Prefix()+prefix, q.Prefix) }), err
}

// HasQuota reports whether the queue or topic is below a prefix with a quota. The caller is about to write size bytes.
func (g *Guard) HasQuota(ctx context.Context, size int) bool {
	m := g.quotas
	if !m.acquire(ctx) {
		return false
	}
	defer m.release()
	if m.outdated(int64(size)) {
		m.measure(ctx)
	}
	m.written += int64(size)
	return len(m.quotas) > 0
}

// acquire takes the lock, unless m is nil or ctx ends.
func (m *quotaMeter) acquire(ctx context.Context) bool {
	if m == nil {
		return false
	}
	select {
	case m.lock <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func (m *quotaMeter) release() { <-m.lock }

// admit returns an error that wraps a [*client.QuotaError] if a quota has no room for w, by a new measurement.
func (m *quotaMeter) admit(ctx context.Context, w *write) error {
	if !m.acquire(ctx) {
		return nil
	}
	defer m.release()
	refuses := func(q client.Quota) bool { return !m.fits(q, w) }
	if m.outdated(w.size) || slices.ContainsFunc(m.quotas, refuses) {
		m.measure(ctx)
	}
	for _, q := range slices.Backward(m.quotas) { // the innermost first
		if refuses(q) && !m.holdsAtMost(ctx, smallBacklog(q, w)-w.size) {
			return fmt.Errorf("no room for %d bytes, as producers stop at %d %% of a quota: %w", w.size, w.percent(), &client.QuotaError{Quota: q})
		}
	}
	m.written += w.size + keyBytes // the size of a message omits its key
	m.held.written += w.size + keyBytes
	return nil
}

func (m *quotaMeter) outdated(n int64) bool {
	return !time.Now().Before(m.expires) || m.written+n > m.budget
}

// fits reports whether the last measurement of q leaves room for w, whatever the backlog.
func (m *quotaMeter) fits(q client.Quota, w *write) bool {
	switch {
	case w.jobKey != "" && strings.HasPrefix(w.jobKey, m.backlog.name):
		return true // a job cannot wait for its own queue to drain
	case w.moves && strings.HasPrefix(w.jobKey, q.Prefix):
		return true
	default:
		return q.Used+m.written+w.size <= q.Limit/100*w.percent()
	}
}

// smallBacklog returns the backlog up to which a write that does not fit is admitted all the same. For producers the rule
// is that of the store: see holding.go.
func smallBacklog(q client.Quota, w *write) int64 {
	if w.draining {
		return max(handOffBytes, w.size) // an empty queue takes a write of any size
	}
	return min(handOffBytes, (q.Limit/100*ceilingPercent-q.Used)/freeDivisor)
}

// holdsAtMost reports whether the backlog is within n bytes. One that cannot be measured counts as large.
func (m *quotaMeter) holdsAtMost(ctx context.Context, n int64) bool {
	if n < 0 {
		return false
	}
	within := func() bool { return m.held.bytes+m.held.written <= n }
	if !m.held.current() || !within() && m.held.written > m.held.read/rereadDivisor {
		held, err := m.backlog.measure(ctx, handOffBytes)
		if err != nil {
			held.bytes = handOffBytes
		}
		held.expires = time.Now().Add(lag + time.Duration(held.read)*time.Second/readRate)
		m.held = held
	}
	return within()
}

// measure asks for the quotas. Without a response there are none for maxAge: the write that follows reports the problem.
func (m *quotaMeter) measure(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	quotas, err := m.list(limited)
	age := maxAge
	switch {
	case err != nil && ctx.Err() != nil:
		age = 0 // the caller gave up, which says nothing about the server
	case err == nil && len(quotas) == 0:
		age = noQuotaAge
	}
	m.quotas = quotas
	m.written = 0
	m.expires = time.Now().Add(age)
	m.budget = noQuotaBudget
	for _, q := range quotas {
		m.budget = min(m.budget, q.Limit/quotaBudgetShare)
	}
}

package space

import (
	"context"
	"strings"

	"github.com/latchkey-go/latchkey/client"
)

// Record is data that a consumer can do without.
type Record struct {
	Kind Kind
	// Size is by how many bytes it grows the store.
	Size int64
	// Rewritten is how many stored bytes it writes again. On etcd their history takes space, so they hasten the next measurement.
	Rewritten int64
	// Unwritten is the size of earlier records that were admitted and are not stored yet.
	Unwritten int64
	// Prefixes have the consumer's keys that bound such records, if any. The records have room while those hold little.
	Prefixes []string
}

// The limits that the table replaces.
const (
	limitPercent    = 90
	failurePercent  = 92
	drainingPercent = 94
)

// fits reports whether q has room for n more bytes of a kind.
func (k Kind) fits(q client.Quota, n int64) bool {
	used := q.Used + n
	switch {
	case k == Detail:
		return used <= share(q, limitPercent)
	case k == Retry, k == Letter, k == Blocking && isStore(q):
		return used <= share(q, failurePercent)
	case k == Blocking:
		return used-q.Limit <= reserve(q)/4
	default:
		return used-q.Limit <= reserve(q)/8*3
	}
}

// allowance returns what a consumer's records of a kind may hold when q has no room for them.
func (k Kind) allowance(q client.Quota) int64 {
	switch {
	case k == Progress, isLowered(q):
		return progressBytes
	case k != Retry && isStore(q) && q.Used > share(q, drainingPercent):
		return fewLettersBytes
	case k != Retry:
		return min(max(fewLettersBytes, (q.Limit-q.Used)/freeDivisor), manyLettersBytes)
	case q.Used-q.Limit <= reserve(q)/4:
		return smallQueueBytes
	}
	return 0
}

// AdmitRecord returns an error that wraps [client.ErrNoSpace] if a recent measurement leaves no room for r. Otherwise
// r counts as written.
func (g *Guard) AdmitRecord(ctx context.Context, r Record) error {
	name := g.namespace + "\x00" + strings.Join(r.Prefixes, "\x00")
	to := contents{name: name, page: g.all.page, prefixes: r.Prefixes, age: maxAge}
	prefixes, release := g.prefixes()
	defer release()
	for _, m := range []*meter{prefixes, g.store} {
		if err := m.decide(ctx, func() error { return m.admitRecord(ctx, r, to) }); err != nil {
			return err
		}
	}
	return nil
}

// admitRecord decides on a record, or returns errMeasuring. The lock is held.
func (m *meter) admitRecord(ctx context.Context, r Record, to contents) error {
	if m.outdated(0) {
		m.measure(ctx)
	}
	n := m.written + r.Unwritten + r.Size
	for _, q := range m.last.quotas {
		if rules[r.Kind].withinLimit(q, n) {
			continue
		}
		allowance := rules[r.Kind].allowance(q, r.Size)
		if m.reviseHolding(ctx, to, max(progressBytes, allowance)) {
			return errMeasuring
		}
		if !m.holdsAtMost(to, allowance-r.Unwritten-r.Size) {
			return errFull(q)
		}
	}
	m.written += r.Rewritten
	m.charge(to, r.Size)
	return nil
}

package space

import (
	"context"
	"strings"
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

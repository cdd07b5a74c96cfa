package space

import (
	"context"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
)

// Record is data that a consumer can do without when space is short, such as the error text of a failed attempt.
type Record struct {
	// Kind selects the record's limit and allowance from the table in rules.go, which also defines these terms.
	Kind Kind
	// Size is by how many bytes the record grows the store.
	Size int64
	// Rewritten is how many stored bytes the record writes again, such as the payload of a retried job. On etcd their
	// history takes space, so they hasten the next measurement.
	Rewritten int64
	// Unwritten is the size of earlier records that were admitted and are not stored yet.
	Unwritten int64
	// Prefixes select the keys whose size is compared with the allowance, such as a queue's dead letters. Without
	// Prefixes, the record is admitted only within its limit.
	Prefixes []string
	// Routine marks a record that is written when nothing has failed. A measurement of any age admits it, for as many
	// bytes as that measurement is used, so such records cause few requests.
	Routine bool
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

// admitRecord checks a record against each of the meter's quotas. to is the keys below r.Prefixes. admitRecord
// returns errMeasuring if more of those keys must be read, and is then called again. The caller holds m.lock.
func (m *meter) admitRecord(ctx context.Context, r Record, to contents) error {
	if m.outdated(0) && !m.coversRoutine(r) {
		m.measure(ctx)
	}
	growth := m.written + r.Unwritten + r.Size // since the last measurement
	for _, q := range m.last.quotas {
		if rules[r.Kind].withinLimit(q, growth) {
			continue
		}
		allowance := rules[r.Kind].allowance(q, r.Size)
		// Records of other kinds use the same measurement, so it covers at least the largest fixed allowance.
		unfinished := m.reviseHolding(ctx, to, max(progressBytes, allowance))
		if unfinished {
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

// coversRoutine reports whether r is a routine record that the last measurement admits. The caller holds m.lock.
func (m *meter) coversRoutine(r Record) bool {
	withinBudget := m.written+r.Size <= m.last.budget
	refuses := func(q client.Quota) bool { return !rules[r.Kind].withinLimit(q, m.written+r.Unwritten+r.Size) }
	return r.Routine && withinBudget && !slices.ContainsFunc(m.last.quotas, refuses)
}

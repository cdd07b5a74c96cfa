package state

import (
	"fmt"
	"slices"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
)

// Apply depends on these numbers, so a change needs a new cluster version.
const (
	quotasMax           = 1024
	quotaPrefixBytesMax = 1024
)

// Quota limits what the live keys with a prefix may take, counted as in Size.Live.
type Quota struct {
	Prefix string
	Limit  int64
	// Excess is how far Used was above Limit when that was set, until Used is within Limit. The reserve begins above it, so
	// that workers can drain a prefix whose limit was lowered.
	Excess int64
	// Used is derived from the keys, and is not stored.
	Used int64
}

// Message returns the quota as clients get it.
func (q Quota) Message() *latchkeyv1.Quota {
	return &latchkeyv1.Quota{Prefix: []byte(q.Prefix), Limit: q.Limit, Used: q.Used}
}

// Quotas returns the quotas that are in force, ascending by prefix. The slice is the machine's, and valid until the next Apply.
func (m *Machine) Quotas() []Quota { return m.quotas.rows }

// HasRestoredQuotas reports whether the machine has quotas from a snapshot that are not in force yet.
func (m *Machine) HasRestoredQuotas() bool { return len(m.restoredQuotas) > 0 }

// setQuota adds a quota or changes its limit. Setting the same limit again changes nothing, so that a provisioning run does
// not renew the reserve.
func (m *Machine) setQuota(r *latchkeyv1.SetQuotaRequest) (*latchkeyv1.SetQuotaResponse, error) {
	if m.ClusterVersion() < ClusterVersion5 {
		return nil, ErrCommand
	}
	q := Quota{Prefix: string(r.GetPrefix()), Limit: r.GetLimit()}
	if err := q.validate(); err != nil {
		return nil, err
	}
	i, found := m.quotas.find(q.Prefix)
	switch {
	case found && m.quotas.rows[i].Limit == q.Limit:
		return &latchkeyv1.SetQuotaResponse{}, nil
	case found:
		q.Used = m.quotas.rows[i].Used
	case len(m.quotas.rows) >= quotasMax:
		return nil, fmt.Errorf("%w: a cluster can have %d quotas; remove one first", ErrQuotaInvalid, quotasMax)
	default:
		q.Used = m.bytesBelow(q.Prefix)
	}
	q.Excess = max(0, q.Used-q.Limit)
	m.quotas.set(q)
	return &latchkeyv1.SetQuotaResponse{}, nil
}

func (q Quota) validate() error {
	switch {
	case q.Prefix == "":
		return fmt.Errorf("%w: the prefix is empty; --quota-backend-bytes limits the whole store", ErrQuotaInvalid)
	case len(q.Prefix) > quotaPrefixBytesMax:
		return fmt.Errorf("%w: the prefix has %d bytes, and may have %d", ErrQuotaInvalid, len(q.Prefix), quotaPrefixBytesMax)
	case q.Limit < 1:
		return fmt.Errorf("%w: the limit is %d, and must be at least 1 byte; for no limit, remove the quota", ErrQuotaInvalid, q.Limit)
	}
	return nil
}

func (m *Machine) removeQuota(r *latchkeyv1.RemoveQuotaRequest) (*latchkeyv1.RemoveQuotaResponse, error) {
	i, found := m.quotas.find(string(r.GetPrefix()))
	if !found {
		return nil, fmt.Errorf("prefix %q: %w", r.GetPrefix(), ErrQuotaNotFound)
	}
	m.quotas.remove(i)
	return &latchkeyv1.RemoveQuotaResponse{}, nil
}

// bytesBelow visits the live keys with a prefix, and returns what they take.
func (m *Machine) bytesBelow(prefix string) (n int64) {
	keys := prefixSpan(prefix)
	r := reader{live: m.live}
	r.ascend(bounds{from: keys.from, to: keys.to, open: keys.to == ""}, func(v *Version) bool {
		n += liveBytes(v)
		return true
	})
	return n
}

// Quotas adds the stored quotas, ascending by prefix.
func (l *Loader) Quotas(quotas []Quota) error {
	for i, q := range quotas {
		if q.validate() != nil || q.Excess < 0 || i > 0 && quotas[i-1].Prefix >= q.Prefix {
			return fmt.Errorf("load quota of %q with limit %d: %w", q.Prefix, q.Limit, errLoad)
		}
	}
	l.m.restoredQuotas = slices.Clone(quotas)
	return nil
}

// enforceRestoredQuotas puts the loaded quotas in force, from ClusterVersion5 on. A restored cluster begins at version 1, and
// may have members that know no quotas.
func (m *Machine) enforceRestoredQuotas() {
	if !m.HasRestoredQuotas() || m.ClusterVersion() < ClusterVersion5 {
		return
	}
	for i, q := range m.restoredQuotas {
		m.restoredQuotas[i].Used = m.bytesBelow(q.Prefix)
	}
	m.quotas.rows = m.restoredQuotas
	m.quotas.link()
	m.restoredQuotas = nil
}

// checkQuotas counts the usage again.
func (m *Machine) checkQuotas() error {
	for _, q := range m.quotas.rows {
		if used := m.bytesBelow(q.Prefix); used != q.Used {
			return broken("a quota's usage is what its keys take", "%q: %d, not %d", q.Prefix, q.Used, used)
		}
	}
	return nil
}

package state

import (
	"iter"

	"github.com/tidwall/btree"
)

// leaseOwners counts the leases of each user.
type leaseOwners struct {
	counts *btree.Map[string, int64] // no count is zero
	copied *btree.Map[string, int64] // the last copy of counts; nil if that has changed since
	shown  *LeaseCounts              // nil if any lease was granted or has ended since
}

func newLeaseOwners() *leaseOwners {
	return &leaseOwners{counts: btree.NewMap[string, int64](treeDegree)}
}

// count notes that a lease was granted or has ended. owner may be empty.
func (o *leaseOwners) count(owner string, change int64) {
	o.shown = nil
	if owner == "" {
		return
	}
	o.copied = nil
	n, _ := o.counts.Get(owner)
	if n+change == 0 {
		o.counts.Delete(owner)
	} else {
		o.counts.Set(owner, n+change)
	}
}

// LeaseCounts are the numbers of leases at one moment. They are immutable.
type LeaseCounts struct {
	all    int64
	owners *btree.Map[string, int64]
}

// LeaseCounts returns the present numbers. It is O(1), as a View is.
func (m *Machine) LeaseCounts() *LeaseCounts {
	o := m.leases.owners
	if o.copied == nil {
		o.copied = o.counts.Copy()
	}
	if o.shown == nil {
		o.shown = &LeaseCounts{all: int64(m.LeaseCount()), owners: o.copied}
	}
	return o.shown
}

// All returns the number of all leases, with an owner or without.
func (c *LeaseCounts) All() int64 { return c.all }

// Of returns how many leases a user has granted.
func (c *LeaseCounts) Of(user string) int64 {
	n, _ := c.owners.Get(user)
	return n
}

// Owners yields the users that have leases, and how many.
func (c *LeaseCounts) Owners() iter.Seq2[string, int64] { return c.owners.Scan }

package state

import (
	"cmp"
	"slices"
)

// Changes is what changed between two points of the log, for the checkpoint: applied to the state at the first point
// it gives the state at the second. Versions are to be written before Removed are deleted, since one may be both. A
// lease or a member is named once, with its state at the second point.
type Changes struct {
	Index, Term   uint64     // the second point: the last entry applied
	Revision      int64      // current revision there
	Compact       int64      // compact revision there
	Versions      []*Version // written, in revision order
	Removed       []Revision // of versions that compaction removed for good, in no particular order
	Leases        []LeaseInfo
	RevokedLeases []int64
	Members       []Member // added or changed
	// RemovedMembers are the ids of members that were removed, and are never to be used again.
	RemovedMembers []uint64
	Auth           AuthChanges
	Notices        *Notices // all of them; nil when they did not change
	Quotas         *[]Quota // likewise
	// ClusterVersion is the version that the cluster was raised to; 0 when it did not change.
	ClusterVersion ClusterVersion
	// Timeline is the whole timeline; nil when it did not change.
	Timeline Timeline
	// SweptTo is the compact revision whose physical removal was finished; 0 when none was.
	SweptTo int64
}

// pending is what TakeChanges and TakeLeaseEvents will return.
type pending struct {
	touched     bool // something was applied or swept
	versions    []*Version
	removed     []Revision
	leases      []int64        // granted or ended, in order, repeated
	members     []uint64       // changed or removed, in order, repeated
	notices     bool           // changed
	version     ClusterVersion // raised to
	timeline    bool           // changed
	sweptTo     int64
	leaseEvents []LeaseEvent
}

// Empty reports whether there is nothing to write, not even a new applied index.
func (c *Changes) Empty() bool { return c.Index == 0 && len(c.Removed) == 0 && c.SweptTo == 0 }

// removedHeld is how many removals wait for the end of their sweep. It goes by keys and the checkpoint by revisions, so
// each part of a sweep would have all of the old pages written anew.
const removedHeld = 1 << 19

// TakeChanges returns what changed since the last call; it is empty when nothing was applied or swept since. Changes
// wait in memory until they are taken.
func (m *Machine) TakeChanges() Changes {
	p := &m.pending
	if !p.touched {
		return Changes{}
	}
	c := Changes{
		Index: m.index, Term: m.term, Revision: m.revision, Compact: m.compact,
		Versions: p.versions, Removed: p.removed, SweptTo: p.sweptTo, Auth: m.auth.take(), ClusterVersion: p.version,
		Quotas: m.quotas.take(),
	}
	if p.notices {
		c.Notices = new(m.notices)
	}
	if p.timeline {
		c.Timeline = m.timeline
	}
	c.Leases, c.RevokedLeases = lookUp(p.leases, m.Lease)
	c.Members, c.RemovedMembers = lookUp(p.members, m.member)
	*p = pending{leaseEvents: p.leaseEvents}
	if m.sweep.active && c.SweptTo == 0 && len(c.Removed) < removedHeld {
		c.Removed, p.removed = nil, c.Removed
	}
	return c
}

// lookUp returns what the keys name now, and the keys that name nothing any more: ascending, and each once. It sorts keys.
func lookUp[K cmp.Ordered, V any](keys []K, get func(K) (V, bool)) (found []V, gone []K) {
	slices.Sort(keys)
	for _, k := range slices.Compact(keys) {
		if v, ok := get(k); ok {
			found = append(found, v)
		} else {
			gone = append(gone, k)
		}
	}
	return found, gone
}

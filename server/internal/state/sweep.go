package state

import "slices"

// sweep is the progress of physical compaction: passes over all keys, live and dead together, in order. One cursor for
// both trees means that a key which changes trees during a pass is met neither twice nor never: behind the cursor it
// was dealt with already, ahead of it it will be.
type sweep struct {
	active bool
	target int64 // compact revision of the pass
	begun  bool  // the pass has dealt with all keys up to after
	after  string
	done   int64 // compact revision of the last finished pass; below it nothing superfluous is held
}

// SweptTo returns the compact revision of the last compaction of which nothing is left to sweep, -1 for none. A machine
// that was loaded has to look first.
func (m *Machine) SweptTo() int64 { return m.sweep.done }

// Sweep removes what compaction made unreadable, looking at no more than limit keys, and reports whether more is left.
// It changes nothing that a read, a View or the Digest shows.
func (m *Machine) Sweep(limit int) (more bool) {
	s, limit := &m.sweep, max(limit, 1)
	if !s.active {
		if s.done >= m.compact {
			return false
		}
		*s = sweep{active: true, target: m.compact, done: s.done}
		// A revision supersedes one version, as a rule.
		m.pending.removed = slices.Grow(m.pending.removed, int(min(s.target-s.done, m.size.History/historyBytes(0, 0), removedHeld)))
	}
	var finds []*Version // the trees must not change under the walk
	seen, begun, after := 0, s.begun, s.after
	merge(m.live, m.dead, after, func(v *Version) bool {
		if begun && v.Key == after {
			return true
		}
		if seen == limit {
			return false
		}
		seen++
		s.begun, s.after = true, v.Key
		if older, all := v.discarded(s.target); older > 0 || all {
			finds = append(finds, v)
		}
		return true
	})
	for _, v := range finds {
		m.discard(v, s.target)
	}
	if seen < limit {
		s.active, s.done = false, s.target
		m.pending.sweptTo, m.pending.touched = s.target, true
	}
	return s.done < m.compact
}

// discard removes what a compaction at rev discards of the key whose newest version is v.
func (m *Machine) discard(v *Version, rev int64) {
	n, all := v.discarded(rev)
	for _, p := range v.older()[:n] {
		m.pending.removed = append(m.pending.removed, p.revision())
		m.size.History -= historyBytes(len(v.Key), int(p.size))
	}
	m.pending.touched = true
	switch {
	case all:
		m.dead.Delete(v.Key)
		m.pending.removed = append(m.pending.removed, v.Revision())
		m.size.History -= historyBytes(len(v.Key), 0)
	case v.Deleted():
		m.dead.Set(v.Key, v.trimmed(n))
	default:
		m.live.Set(v.Key, v.trimmed(n))
	}
}

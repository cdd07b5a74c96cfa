package state

import "slices"

// timelineMax is how many marks a timeline keeps.
const timelineMax = 128

// Mark is a point at which a history can branch: the first entry of a term, or the entry that announces the start of a
// member. Sum depends on all earlier marks and on a random number that each start draws.
type Mark struct{ Index, Sum uint64 }

// Timeline is the newest marks of a history, ascending. It is kept from ClusterVersion3 on, and is immutable.
//
// Members that were put back to an old copy can only continue by starting and electing a leader, so their history has
// marks that the original lacks, even where indexes and terms coincide.
type Timeline []Mark

// Last returns the newest mark, or the zero Mark.
func (t Timeline) Last() Mark {
	if len(t) == 0 {
		return Mark{}
	}
	return t[len(t)-1]
}

func (t Timeline) upTo(index uint64) Timeline {
	for t.Last().Index > index {
		t = t[:len(t)-1]
	}
	return t
}

// Differs reports whether two histories, both applied up to index at least, are known to differ there.
func (t Timeline) Differs(other Timeline, index uint64) bool {
	t, other = t.upTo(index), other.upTo(index)
	return len(t) > 0 && len(other) > 0 && t.Last() != other.Last()
}

// Timeline returns the marks of the applied history.
func (m *Machine) Timeline() Timeline { return m.timeline }

// Timeline sets the timeline of the loaded state.
func (l *Loader) Timeline(t Timeline) { l.m.timeline = t }

// mark adds a mark at the entry that is being applied.
func (m *Machine) mark(nonce uint64) {
	if m.ClusterVersion() < ClusterVersion3 {
		return
	}
	next := Mark{Index: m.index, Sum: mix(mix(m.timeline.Last().Sum^m.term) ^ nonce)}
	m.timeline = append(slices.Clone(m.timeline[max(0, len(m.timeline)+1-timelineMax):]), next)
	m.pending.timeline = true
}

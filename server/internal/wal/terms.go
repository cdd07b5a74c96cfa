package wal

import (
	"slices"
	"sort"
)

// terms knows the term of the log's base and of every entry after it in a few words: entries of one term stand together.
type terms struct {
	runs []run  // never empty: the first one begins with the base
	end  uint64 // index of the last entry, or of the base
}

// run is a stretch of entries of one term, up to the next run.
type run struct{ first, term uint64 }

// termsAfter returns the terms of a log without entries.
func termsAfter(base Base) terms {
	return terms{runs: []run{{first: base.Index, term: base.Term}}, end: base.Index}
}

// base is the index that the log starts after.
func (t *terms) base() uint64 { return t.runs[0].first }

// last is the last entry, or the base of an empty log.
func (t *terms) last() Base { return Base{Index: t.end, Term: t.runs[len(t.runs)-1].term} }

// find returns the run of an index. Here and below, an index is one from the base to the end.
func (t *terms) find(index uint64) int {
	return sort.Search(len(t.runs), func(i int) bool { return t.runs[i].first > index }) - 1
}

func (t *terms) at(index uint64) uint64 { return t.runs[t.find(index)].term }

// cut forgets all entries above index.
func (t *terms) cut(index uint64) { t.runs, t.end = t.runs[:t.find(index)+1], index }

// release makes index the base.
func (t *terms) release(index uint64) {
	t.runs = slices.Delete(t.runs, 0, t.find(index))
	t.runs[0].first = index
}

// add takes the entry after the last one.
func (t *terms) add(term uint64) {
	t.end++
	if t.last().Term != term {
		t.runs = append(t.runs, run{first: t.end, term: term})
	}
}

package discovery

import (
	"slices"
	"strings"
	"sync/atomic"
)

// candidateList is candidates sorted by id. It is changed in place unless a strategy is
// reading it, so that a change allocates nothing. It is protected by its Provider's mutex.
type candidateList[M any] struct {
	items   []*Candidate[M]
	readers *atomic.Int64 // of items; nil if there has been none
}

// read returns the candidates, which stay as they are until the caller decrements readers.
func (l *candidateList[M]) read() (items []*Candidate[M], readers *atomic.Int64) {
	if l.readers == nil {
		l.readers = new(atomic.Int64)
	}
	l.readers.Add(1)
	return slices.Clip(l.items), l.readers
}

// put adds c, or replaces the candidate with its id.
func (l *candidateList[M]) put(c *Candidate[M]) {
	if i, found := l.edit(c.ID); found {
		l.items[i] = c
	} else {
		l.items = slices.Insert(l.items, i, c)
	}
}

func (l *candidateList[M]) remove(id string) {
	if i, found := l.edit(id); found {
		l.items = slices.Delete(l.items, i, i+1)
	}
}

// edit makes the list safe to change, and returns the position of the id.
func (l *candidateList[M]) edit(id string) (i int, found bool) {
	if l.readers != nil && l.readers.Load() > 0 {
		l.items, l.readers = slices.Clone(l.items), nil
	}
	return slices.BinarySearchFunc(l.items, id, func(c *Candidate[M], id string) int { return strings.Compare(c.ID, id) })
}

// candidateSet is the instances that a Provider knows. It is protected by the Provider's mutex.
type candidateSet[M any] struct {
	byID    map[string]*Candidate[M]
	byState [Lost + 1]candidateList[M]
}

// put adds or replaces an instance. Its usage stays with it, unless its address has changed.
func (s *candidateSet[M]) put(in Instance[M]) {
	c, old := &Candidate[M]{Instance: in, usage: &usage{}}, s.byID[in.ID]
	if old != nil && old.Addr == in.Addr {
		c.usage = old.usage
	}
	if old != nil && old.State != in.State {
		s.remove(in.ID)
	}
	s.byID[in.ID] = c
	s.byState[in.State].put(c)
}

func (s *candidateSet[M]) remove(id string) {
	if old := s.byID[id]; old != nil {
		s.byState[old.State].remove(id)
		delete(s.byID, id)
	}
}

// pickable returns the instances that are up, or else the draining ones, or else the lost ones.
func (s *candidateSet[M]) pickable() *candidateList[M] {
	state := Up
	for state < Lost && len(s.byState[state].items) == 0 {
		state++
	}
	return &s.byState[state]
}

package main

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/recipes/fence"
)

// store is what the workers share: a number that each of them reads, thinks
// about, and writes one larger. It stands for a database or a file that knows
// nothing about locks. Two workers who do this at the same time lose a write.
//
// All that the store does for its safety is to ask the gate about the token
// that comes with a write.
type store struct {
	gate fence.Gate

	mu      sync.Mutex // protects what follows
	value   int
	journal []entry
}

// entry is one write that the store or the cluster took.
type entry struct {
	worker string
	token  fence.Token
	at     time.Time
}

func (s *store) read() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.value
}

// write sets the number, unless a later holder of the lock was here already.
func (s *store) write(worker string, token fence.Token, value int) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.gate.Admit("number", token); err != nil {
		return fmt.Errorf("the store refuses: %w", err)
	}
	s.value = value
	s.journal = append(s.journal, entry{worker, token, time.Now()})
	return nil
}

// snapshot returns what the store holds.
func (s *store) snapshot() (value int, journal []entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.value, slices.Clone(s.journal)
}

// longestGap is the longest time without a write, since the given one.
func (s *store) longestGap(since time.Time) time.Duration {
	var longest time.Duration
	_, journal := s.snapshot()
	for _, e := range journal {
		if e.at.After(since) {
			longest = max(longest, e.at.Sub(since))
			since = e.at
		}
	}
	return longest
}

// visit is the database for one call of increment. It notes when the caller used the store, and what it was told.
type visit struct {
	store  *store
	tenure tenure
}

func (v *visit) read() int {
	v.tenure.from = time.Now()
	n := v.store.read()
	time.Sleep(thinking)
	return n
}

func (v *visit) write(worker string, token fence.Token, value int) error {
	err := v.store.write(worker, token, value)
	v.tenure.worker = worker
	v.tenure.token = token
	v.tenure.to = time.Now()
	if err == nil {
		v.tenure.writes++
	}
	return err
}

package bubble

import "sync"

// Mutex is for a lock that is held while time passes. A goroutine that waits for a sync.Mutex would stop the bubble's
// clock. The zero value is unlocked, and it works outside of a bubble too.
type Mutex struct {
	once sync.Once
	held chan struct{} // full while locked
}

// Lock waits until m is unlocked, and locks it.
func (m *Mutex) Lock() {
	m.once.Do(func() { m.held = make(chan struct{}, 1) })
	m.held <- struct{}{}
}

// Unlock unlocks m, which must be locked.
func (m *Mutex) Unlock() { <-m.held }

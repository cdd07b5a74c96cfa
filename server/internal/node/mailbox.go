package node

import "sync"

// mailbox hands values from many goroutines to one task. A burst of puts costs one wake-up, and take returns all that
// waits, so every stage batches.
type mailbox[T any] struct {
	task Task

	mu    sync.Mutex // protects the fields below
	items []T
	due   bool // something was put or added since the last take
	woken bool // a signal was sent since the last take
}

// put never blocks. Bounds are kept by those who fill the box: a proposal
// queue, raft's in-flight limits, a peer's stream.
func (m *mailbox[T]) put(item T) {
	m.add(item)
	m.signal()
}

// add puts a value and leaves it to the caller that it is taken, or that the
// receiver is woken.
func (m *mailbox[T]) add(item T) {
	m.mu.Lock()
	m.items = append(m.items, item)
	m.due = true
	m.mu.Unlock()
}

// signal wakes the receiver if something was put or added that it has not taken,
// and it was not woken for that before.
func (m *mailbox[T]) signal() {
	m.mu.Lock()
	wake := m.due && !m.woken
	m.woken = m.woken || wake
	m.mu.Unlock()
	if wake {
		m.task.Wake()
	}
}

// leave puts a value for which the receiver need not wake up: it finds it with
// the next one, or when its clock ticks.
func (m *mailbox[T]) leave(item T) {
	m.mu.Lock()
	m.items = append(m.items, item)
	m.mu.Unlock()
}

// empty reports whether nothing waits.
func (m *mailbox[T]) empty() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.items) == 0
}

// isDue reports whether something was put or added that was not taken.
func (m *mailbox[T]) isDue() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.due
}

// take returns what waits and keeps buf for the next values, so that two
// slices serve forever. The result is valid until it is passed as buf.
func (m *mailbox[T]) take(buf []T) []T {
	clear(buf)
	m.mu.Lock()
	items := m.items
	m.items, m.due, m.woken = buf[:0], false, false
	m.mu.Unlock()
	return items
}

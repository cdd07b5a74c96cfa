package node

import (
	"sync"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// authState publishes the applied users and roles to readers that must not take the Store's lock.
type authState struct {
	current atomic.Pointer[state.Auth]
	leased  atomic.Pointer[state.LeasedKeys]

	mu      sync.Mutex // protects what follows
	told    *state.Auth
	changed chan struct{} // closed when current is not what told was
}

// set is called before anything is told of the batch that changed them.
func (y *authState) set(m *state.Machine) {
	a := m.Auth()
	if a.Enabled() { // only permission checks need the copy, which later writes pay for
		y.leased.Store(m.LeasedKeys())
	}
	y.current.Store(a)
}

// tell wakes those who wait for a change.
func (y *authState) tell() {
	a := y.current.Load()
	y.mu.Lock()
	defer y.mu.Unlock()
	if a == y.told {
		return
	}
	if y.told != nil && y.changed != nil {
		close(y.changed)
		y.changed = nil
	}
	y.told = a
}

// watch returns a channel that is closed at the next change.
func (y *authState) watch() <-chan struct{} {
	y.mu.Lock()
	defer y.mu.Unlock()
	if y.changed == nil {
		y.changed = make(chan struct{})
	}
	return y.changed
}

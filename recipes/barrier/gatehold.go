package barrier

import (
	"sync"

	"github.com/latchkey-go/latchkey/client"
)

// gateHolds has the gates that a client holds with a session. Each counts as a holder of that session until the client opens
// it. Any Gate value may do that, so the state belongs to the client and the name.
type gateHolds struct {
	mu      sync.Mutex        // protects release
	release map[string]func() // by name, with the namespace
}

// replace ends the earlier hold of a name, and records the new one unless release is nil.
func (h *gateHolds) replace(name string, release func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if earlier := h.release[name]; earlier != nil {
		earlier()
	}
	if release == nil {
		delete(h.release, name)
		return
	}
	if h.release == nil {
		h.release = make(map[string]func())
	}
	h.release[name] = release
}

// setHold records the result of Session.Hold for the gate, or with nil that this client's sessions no longer hold it.
func (g *Gate) setHold(release func()) {
	client.Local[gateHolds](g.client).replace(g.client.Prefix()+g.name, release)
}

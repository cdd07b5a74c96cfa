package barrier

import (
	"container/list"
	"context"
	"sync"
	"uuid"

	"github.com/latchkey-go/latchkey/client"
)

// historyMax bounds the gates that a client remembers: so many that it has opened since it held them, and so many others.
const historyMax = 4096

// gateHistory has the gates that a client has held, so that its Open spares a later holder's. Any Gate value may open a gate, so
// the state belongs to the client and the name. The oldest are forgotten first.
type gateHistory struct {
	idOnce sync.Once
	uuid   string

	mu             sync.Mutex           // protects what follows, and each pastHold
	byName         map[string]*pastHold // with the namespace
	held, released list.List            // of *pastHold, oldest first
}

// pastHold is a client's latest hold of a gate.
type pastHold struct {
	name    string
	opened  bool          // Open has been called since, with any result
	in      *list.List    // gateHistory.held or released; nil once it is forgotten or replaced
	element *list.Element // of in
	stop    func() bool   // ends follow; may be nil
}

func historyOf(c *client.Client) *gateHistory { return client.Local[gateHistory](c) }

// id identifies the client as a holder, in all its sessions.
func (h *gateHistory) id() string {
	h.idOnce.Do(func() { h.uuid = uuid.New().String() })
	return h.uuid
}

// add records a new hold.
func (h *gateHistory) add(name string) *pastHold {
	h.mu.Lock()
	defer h.mu.Unlock()
	if earlier := h.byName[name]; earlier != nil {
		earlier.unlink()
	}
	if h.byName == nil {
		h.byName = make(map[string]*pastHold)
	}
	hold := &pastHold{name: name}
	h.byName[name] = hold
	h.pushLocked(&h.held, hold)
	return hold
}

// follow calls ended when the session ends, unless the hold is released, replaced or forgotten first.
func (h *gateHistory) follow(hold *pastHold, session *client.Session, ended func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if hold.in == &h.held {
		hold.stop = context.AfterFunc(session.Context(), ended)
	}
}

// wasOpened reports whether Open has been called since the latest hold.
func (h *gateHistory) wasOpened(name string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	hold := h.byName[name]
	return hold != nil && hold.opened
}

// beginOpen returns the latest hold, or nil if there is none, and whether it is known to be over.
func (h *gateHistory) beginOpen(name string) (hold *pastHold, isReleased bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	hold = h.byName[name]
	if hold == nil {
		return nil, false
	}
	hold.opened = true
	return hold, hold.in == &h.released
}

// release records that a hold, which may be nil, is known to be over.
func (h *gateHistory) release(hold *pastHold) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if hold != nil && hold.in != nil {
		hold.unlink()
		h.pushLocked(&h.released, hold)
	}
}

func (h *gateHistory) pushLocked(to *list.List, hold *pastHold) {
	hold.in = to
	hold.element = to.PushBack(hold)
	if to.Len() > historyMax {
		oldest, _ := to.Front().Value.(*pastHold)
		oldest.unlink()
		delete(h.byName, oldest.name)
	}
}

// unlink takes the hold out of its list, and ends follow.
func (p *pastHold) unlink() {
	p.in.Remove(p.element)
	p.in = nil
	if p.stop != nil {
		p.stop()
		p.stop = nil
	}
}

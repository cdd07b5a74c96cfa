package barrier

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// gateHolds has the gates that a client holds with a session. Each counts as a holder of that session until the client opens
// it. Any Gate value may open it, so the state belongs to the client and the name.
type gateHolds struct {
	mu     sync.Mutex          // protects byName
	byName map[string]gateHold // with the namespace
}

type gateHold struct {
	session *client.Session
	release func()      // of Session.Hold
	stop    func() bool // stops following the session
	unowned bool        // see addUnowned
}

// unownedGates returns the table for a session's gates that no caller holds. It is that of the session's own client, because
// several clients can share a session.
func unownedGates(session *client.Session) *gateHolds {
	return client.Local[gateHolds](session.Client())
}

// add makes session the holder of a name, in place of any other.
func (h *gateHolds) add(name string, session *client.Session) error {
	release, err := session.Hold()
	if err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.removeLocked(name)
	stop := context.AfterFunc(session.RenewalContext(), func() {
		time.AfterFunc(session.StopTime(), func() { h.forget(name, session) })
	})
	h.setLocked(name, gateHold{session: session, release: release, stop: stop})
	return nil
}

// addUnowned records that the gate may have the lease of session although no caller holds it. That is no holder of the session.
// ended is called when the session ends, unless the name is held or opened first. It does nothing if the name is held.
func (h *gateHolds) addUnowned(name string, session *client.Session, ended func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, held := h.byName[name]; held {
		return
	}
	stop := context.AfterFunc(session.Context(), func() {
		h.forget(name, session)
		ended()
	})
	h.setLocked(name, gateHold{session: session, release: func() {}, stop: stop, unowned: true})
}

// removeUnowned undoes addUnowned.
func (h *gateHolds) removeUnowned(name string, session *client.Session) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if hold := h.byName[name]; hold.unowned && hold.session == session {
		h.removeLocked(name)
	}
}

func (h *gateHolds) setLocked(name string, hold gateHold) {
	if h.byName == nil {
		h.byName = make(map[string]gateHold)
	}
	h.byName[name] = hold
}

// remove ends the hold of a name, whichever session has it.
func (h *gateHolds) remove(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.removeLocked(name)
}

// removeOwn ends the hold of a name only if session has it.
func (h *gateHolds) removeOwn(name string, session *client.Session) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byName[name].session == session {
		h.removeLocked(name)
	}
}

// forget drops the hold of a session that no longer waits for it. The hold is not released, because it has not finished.
func (h *gateHolds) forget(name string, session *client.Session) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.byName[name].session == session {
		delete(h.byName, name)
	}
}

func (h *gateHolds) removeLocked(name string) {
	if hold, ok := h.byName[name]; ok {
		hold.stop()
		hold.release()
		delete(h.byName, name)
	}
}

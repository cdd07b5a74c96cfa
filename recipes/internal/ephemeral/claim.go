package ephemeral

import (
	"sync"

	"github.com/latchkey-go/latchkey/client"
)

// claims has an entry for each key that a Key without Config.Owns writes with a session. The lease is such a Key's only
// mark in the store, so two of them on one session would each take the other's value for an edit, and overwrite it. It is
// one table for the process, because the Keys share nothing but the session.
var claims = struct {
	sync.Mutex
	released map[claimID]chan struct{} // closed when the entry is removed
}{released: make(map[claimID]chan struct{})}

type claimID struct {
	session *client.Session
	key     string // with the namespace
}

// tryClaim returns the function that releases the claim. If another Key has it, release is nil, and released is closed
// when it is worth trying again.
func tryClaim(id claimID) (release func(), released <-chan struct{}) {
	claims.Lock()
	defer claims.Unlock()
	if other, taken := claims.released[id]; taken {
		return nil, other
	}
	ours := make(chan struct{})
	claims.released[id] = ours
	return func() {
		claims.Lock()
		defer claims.Unlock()
		delete(claims.released, id)
		close(ours)
	}, nil
}

// claim makes the session's lease a mark of this Key. It returns nil, or a channel that is closed when the Key that has
// the claim releases it.
func (w *writer) claim() (released <-chan struct{}) {
	if w.cfg.Owns != nil || w.release != nil {
		return nil
	}
	w.release, released = tryClaim(claimID{w.session, w.cfg.Client.Prefix() + w.cfg.Key})
	if w.release != nil {
		w.leases = append(w.leases[max(0, len(w.leases)+1-leasesMax):], w.session.ID())
	}
	return released
}

func (w *writer) unclaim() {
	if w.release != nil {
		w.release()
		w.release = nil
	}
}

package lock

import (
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
)

// Held is one acquisition of a lock. It is safe for concurrent use.
type Held struct{ *handle }

// Name returns the lock's name.
func (h *Held) Name() string { return h.names[0] }

// Key returns the key of this acquisition, without the client's namespace.
func (h *Held) Key() string { return h.hold.claim.Key(h.index(h.Name())) }

// Token returns the fencing token: the revision at which the key was created,
// larger than that of every earlier holder.
func (h *Held) Token() fence.Token { return h.hold.token() }

// Guard returns a transaction condition that is true exactly while the lock is held. Use it on the lock's cluster, in
// any namespace. In the If of a plain transaction, a lost lock causes no error, so check Succeeded.
func (h *Held) Guard() client.Compare { return h.hold.claim.Guard()[h.index(h.Name())] }

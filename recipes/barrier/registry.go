package barrier

import (
	"context"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// watchLinger is how long a shared watch outlives its last user, so that the next generation can use it again.
const watchLinger = 10 * time.Second

// watchID identifies a shared watch: the barrier's name with the client's namespace, and its members' session and
// terms.
type watchID struct {
	session *client.Session
	name    string
	terms   terms
}

// watches has the shared watches of this process.
var watches = registry{all: make(map[watchID]*sharedWatch)}

// registry gives all callers with the same watchID one shared watch, so that a process with many members gets each
// event once. Another session, namespace, name or set of terms gets another watch.
//
//  1. open finds the watch or starts one, counts the caller as a user, and waits until the watch is ready.
//  2. retain adds a user, one for each member, and release removes one.
//  3. After the last release the watch lingers for watchLinger. An open in that time keeps it, and the next last
//     release starts the whole time again. Otherwise it is forgotten, and fails with context.Canceled.
//
// Invariants:
//
//  1. The registry never closes a watch that has a user: it checks the count and forgets in one critical section.
//  2. sharedWatch.fail forgets the watch at once, so the next open starts another. Its users still release it, which
//     does not affect its successor.
//  3. An open that fails leaves no user. If only its caller has given up, the watch continues, and lingers.
//  4. A watch that cannot start, because the client is closed, stays until its session ends or it has lingered. Each
//     open of it returns a *LostError.
type registry struct {
	mu  sync.Mutex // protects all, and the registration of each watch; see sharedWatch for the order
	all map[watchID]*sharedWatch
}

// registration is the registry's state of one watch, protected by registry.mu. It is kept in the watch, because users
// release a watch also after it was forgotten.
type registration struct {
	users int
	idle  *time.Timer // closes the watch; nil until it first has no user
	stop  func() bool // unregisters from the session's context
}

// open returns the barrier's shared watch, which the caller must release. It waits until the watch is ready.
func (r *registry) open(ctx context.Context, c *client.Client, s *client.Session, name string, t terms) (*sharedWatch, error) {
	id := watchID{session: s, name: c.Prefix() + name, terms: t}
	r.mu.Lock()
	sw := r.all[id]
	if sw == nil {
		sw = newWatch(c, id, name)
		r.all[id] = sw
		sw.registration.stop = sw.start()
	}
	sw.registration.users++
	if sw.registration.idle != nil {
		sw.registration.idle.Stop()
	}
	r.mu.Unlock()
	select {
	case <-sw.ready:
		if sw.ctx.Err() == nil {
			return sw, nil
		}
		r.release(sw)
		return nil, context.Cause(sw.ctx)
	case <-ctx.Done():
		r.release(sw)
		return nil, retry.GaveUp(ctx, c)
	}
}

// retain adds a user to a watch that has one.
func (r *registry) retain(sw *sharedWatch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	sw.registration.users++
}

// release removes a user. The watch is closed when it has had none for watchLinger.
func (r *registry) release(sw *sharedWatch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	sw.registration.users--
	if sw.registration.users > 0 {
		return
	}
	sw.registration.idle = time.AfterFunc(watchLinger, func() {
		r.mu.Lock()
		unused := sw.registration.users == 0
		if unused {
			r.forgetLocked(sw)
		}
		r.mu.Unlock()
		if unused {
			sw.fail(context.Canceled)
		}
	})
}

// forget removes the watch from the table, so that the next caller opens another.
func (r *registry) forget(sw *sharedWatch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetLocked(sw)
}

func (r *registry) forgetLocked(sw *sharedWatch) {
	if r.all[sw.id] == sw {
		delete(r.all, sw.id)
	}
	sw.registration.stop()
	if sw.registration.idle != nil {
		sw.registration.idle.Stop()
	}
}

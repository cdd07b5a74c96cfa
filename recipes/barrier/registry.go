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

// watchID identifies a shared watch: the barrier's name with the client's namespace, and its members' session and terms.
type watchID struct {
	session *client.Session
	name    string
	terms   terms
}

// watches has the shared watches of this process. All barrier values of one name use the same one, so a process with many
// members gets each event once.
var watches = struct {
	mu  sync.Mutex // protects all, and the refs and idle of each watch
	all map[watchID]*sharedWatch
}{all: make(map[watchID]*sharedWatch)}

// openWatch returns the barrier's shared watch, which the caller must release. It waits until the watch is ready.
func openWatch(ctx context.Context, c *client.Client, s *client.Session, name string, t terms) (*sharedWatch, error) {
	id := watchID{session: s, name: c.Prefix() + name, terms: t}
	watches.mu.Lock()
	sw := watches.all[id]
	if sw == nil {
		sw = newWatch(c, id, name)
		watches.all[id] = sw
		if err := sw.spawn(sw.follow); err != nil {
			sw.end(err)
			sw.markReady()
		}
	}
	sw.refs++
	if sw.idle != nil {
		sw.idle.Stop()
	}
	watches.mu.Unlock()
	select {
	case <-sw.ready:
		if sw.ctx.Err() == nil {
			return sw, nil
		}
		sw.release()
		return nil, context.Cause(sw.ctx)
	case <-ctx.Done():
		sw.release()
		return nil, retry.GaveUp(ctx, c)
	}
}

// retain adds a user to a watch that has one.
func (sw *sharedWatch) retain() *sharedWatch {
	watches.mu.Lock()
	defer watches.mu.Unlock()
	sw.refs++
	return sw
}

// release removes a user. The watch is closed when it has had none for watchLinger.
func (sw *sharedWatch) release() {
	watches.mu.Lock()
	defer watches.mu.Unlock()
	sw.refs--
	if sw.refs > 0 {
		return
	}
	sw.idle = time.AfterFunc(watchLinger, func() {
		watches.mu.Lock()
		unused := sw.refs == 0
		if unused {
			sw.forgetLocked()
		}
		watches.mu.Unlock()
		if unused {
			sw.fail(context.Canceled)
		}
	})
}

// forgetLocked removes the watch from the table, so that the next caller opens another.
func (sw *sharedWatch) forgetLocked() {
	if watches.all[sw.id] == sw {
		delete(watches.all, sw.id)
	}
	sw.stop()
	if sw.idle != nil {
		sw.idle.Stop()
	}
}

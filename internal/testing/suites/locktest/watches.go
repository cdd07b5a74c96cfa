package locktest

import (
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
)

// lookout notes what a client watches.
type lookout struct {
	mu      sync.Mutex
	watches map[int64]string // protected by mu; by the id that the client gave
	changed chan struct{}    // protected by mu; closed and replaced at each change
}

func newLookout() *lookout {
	return &lookout{watches: make(map[int64]string), changed: make(chan struct{})}
}

// config adds the lookout to a client's configuration.
func (l *lookout) config(cfg client.Config) client.Config {
	return conformance.OnWatchRequest(cfg, l.note)
}

func (l *lookout) note(req *pb.WatchRequest) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c := req.GetCreateRequest(); c != nil {
		l.watches[c.WatchId] = string(c.Key)
		if len(c.RangeEnd) > 0 {
			l.watches[c.WatchId] += " to " + string(c.RangeEnd)
		}
	}
	if c := req.GetCancelRequest(); c != nil {
		delete(l.watches, c.WatchId)
	}
	close(l.changed)
	l.changed = make(chan struct{})
}

// now returns what the client watches, and a channel that is closed when that
// changes.
func (l *lookout) now() (keys []string, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range l.watches {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys, l.changed
}

// watches waits until these are what the client watches. A key can be watched
// twice, once as one's own and once by another of the same client.
func (h *harness) watches(l *lookout, keys ...string) {
	h.T.Helper()
	for i := range keys {
		keys[i] = h.Namespace + keys[i]
	}
	slices.Sort(keys)
	for {
		now, changed := l.now()
		if slices.Equal(now, keys) {
			return
		}
		select {
		case <-changed:
		case <-h.Ctx.Done():
			h.T.Fatalf("the client watches %q, and not %q", now, keys)
		}
	}
}

// whenWatched returns a channel that is closed when the client watches a key, or
// the case is over.
func (h *harness) whenWatched(l *lookout, key string) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			now, changed := l.now()
			if slices.Contains(now, h.Namespace+key) {
				return
			}
			select {
			case <-changed:
			case <-h.Ctx.Done():
				return
			}
		}
	}()
	return done
}

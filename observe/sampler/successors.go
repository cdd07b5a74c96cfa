package sampler

import (
	"context"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
)

// successorWatchesMax limits the elections that are watched for a successor.
const successorWatchesMax = 200

// successors watches the elections whose last leader has stored an error. The next leader may come and go between two scans,
// as a periodic job does. If it fails too, it stores another error. One goroutine uses it.
type successors struct {
	client *client.Client
	tasks  *tasks

	watches map[failure]*successorWatch
}

// successorWatch waits for the first candidate after a failure.
type successorWatch struct {
	stop   context.CancelFunc
	joined atomic.Bool
}

// update marks the failures after which a candidate has joined as replaced, and watches the elections of the others.
func (s *successors) update(failed map[subject]*failures) {
	for watched, w := range s.watches {
		f := failed[watched.subject]
		current := f != nil && f.last == watched
		if current && w.joined.Load() {
			f.replaced = true
		}
		if !current || f.replaced {
			w.stop()
			delete(s.watches, watched)
		}
	}
	for _, f := range failed {
		stored := f.last.subject.kind == Election && f.last.revision != 0
		if stored && !f.replaced && s.watches[f.last] == nil && len(s.watches) < successorWatchesMax {
			s.watches[f.last] = s.watch(f.last)
		}
	}
}

// watch follows the candidates' records, which have no proposals. After an error, only a scan finds a successor.
func (s *successors) watch(f failure) *successorWatch {
	ctx, stop := context.WithCancel(s.tasks.ctx)
	w := &successorWatch{stop: stop}
	s.tasks.start(func() {
		for event, err := range s.client.Watch(ctx, f.subject.name+".prio/", client.Prefix(), client.FromRevision(f.revision+1)) {
			if err == nil && event.Created() {
				w.joined.Store(true)
				return
			}
		}
	})
	return w
}

// forget stops all watches.
func (s *successors) forget() {
	s.update(nil)
	s.watches = make(map[failure]*successorWatch)
}

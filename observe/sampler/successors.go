package sampler

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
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
	stop  context.CancelFunc
	found atomic.Bool
}

// update marks the failures after which there was a candidate as replaced, and watches the elections of the others.
func (s *successors) update(failed map[subject]*failures) {
	for watched, w := range s.watches {
		f := failed[watched.subject]
		current := f != nil && f.last == watched
		if current && w.found.Load() {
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

// watch starts to wait for a candidate. After an error, only a scan finds a successor.
func (s *successors) watch(f failure) *successorWatch {
	ctx, stop := context.WithCancel(s.tasks.ctx)
	w := &successorWatch{stop: stop}
	s.tasks.start(func() { w.found.Store(s.awaitCandidate(ctx, f.subject.name, f.revision+1)) })
	return w
}

// awaitCandidate follows the candidates' records, which have no proposals, and skips compacted history. A deletion counts
// too: that candidate was already waiting when the leader failed.
func (s *successors) awaitCandidate(ctx context.Context, name string, from client.Revision) bool {
	for _, err := range s.client.Watch(ctx, name+layout.RecordsDir, client.Prefix(), client.FromRevision(from)) {
		var compacted *client.CompactedError
		if !errors.As(err, &compacted) {
			return err == nil
		}
		if compacted.Revision > from {
			return s.awaitCandidate(ctx, name, compacted.Revision)
		}
	}
	return false
}

// forget stops all watches.
func (s *successors) forget() {
	s.update(nil)
	s.watches = make(map[failure]*successorWatch)
}

package watch

import (
	"cmp"
	"errors"
	"math"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

const (
	// dispatchWorkMax bounds the events and matches that are dealt with under one hold of the hub's mutex, which those
	// who create and cancel watchers wait for: about 0.2 ms. A revision is never split.
	dispatchWorkMax = 4096
	// publishWorkMax bounds the same for Publish itself. Up to there it is cheaper to do the work than to wake the
	// dispatcher for it, and the streams hear of the events one goroutine earlier.
	publishWorkMax = 32
	// cacheBytesMax bounds the events that are kept encoded for all streams together. A stream that is this far
	// behind the others reads the history again.
	cacheBytesMax = 16 << 20
	// cacheEventsMax bounds their number; a power of two.
	cacheEventsMax = 1 << 14
	// queueEventsMax bounds the references to events that wait for one stream. Beyond it, the groups that miss one
	// read for themselves.
	queueEventsMax = 4096
	// turnRevisionsMax bounds the revisions that are looked at in one turn of reading.
	turnRevisionsMax = 1000
	// batchBytesMax bounds the events of one response, and of one turn of reading; a single revision may exceed it.
	batchBytesMax = 1 << 20
	// batchKeptMax is the capacity up to which a group keeps its empty batch for the next events.
	batchKeptMax = 16
	// detachGroupsMax bounds the groups that leave the index under one hold of the mutex.
	detachGroupsMax = 512
)

// Errors of Stream.Create.
var (
	ErrEmptyRange      = errors.New("watch: the range holds no key")
	ErrDuplicateID     = errors.New("watch: the watcher id is in use on this stream")
	ErrTooManyWatchers = errors.New("watch: too many watchers")
)

// Archive reads what the history in memory no longer holds.
type Archive interface {
	// Scan calls fn with all versions, tombstones included, whose Mod is in from..to, in the order of revisions,
	// until fn returns false. What was compacted may be missing. The versions must stay valid after the call.
	Scan(from, to int64, fn func(*state.Version) bool) error
	// At returns the key as it was at revision rev: nil when it did not exist, and nil when rev has been compacted.
	At(key string, rev int64) (*mvccpb.KeyValue, error)
}

// Scheduler runs the dispatcher: see node.Scheduler.
type Scheduler interface {
	NewTask(name string, step func()) node.Task
}

// DispatcherTask is the name of the hub's task.
const DispatcherTask = "watch dispatcher"

// Config has what a Hub needs. Only Scheduler is required.
type Config struct {
	Scheduler Scheduler
	// Archive is asked for events below the first of the published history. Nil when the history never drops any.
	Archive Archive
	// StreamWatchersMax bounds the watchers of each stream; zero means no bound.
	StreamWatchersMax int
	// Limits replaces all default limits, unless it is the zero value.
	Limits Limits
}

// Limits bound a hub's work and memory. Each is described at its default, such as dispatchWorkMax.
type Limits struct {
	DispatchWork, PublishWork int
	CacheBytes, CacheEvents   int
	QueueEvents, BatchBytes   int
	TurnRevisions             int64
}

func defaultLimits() Limits {
	return Limits{
		DispatchWork: dispatchWorkMax, PublishWork: publishWorkMax, CacheBytes: cacheBytesMax, CacheEvents: cacheEventsMax,
		QueueEvents: queueEventsMax, BatchBytes: batchBytesMax, TurnRevisions: turnRevisionsMax,
	}
}

// Stats counts what a hub has now.
type Stats struct {
	Streams  int64
	Watchers int64
	Lagging  int64 // groups of watchers that are reading events of the past
}

// Hub wakes streams when events match one of their watchers. All methods may be called from any goroutine.
type Hub struct {
	archive           Archive
	streamWatchersMax int
	limits            Limits
	dispatcher        node.Task

	latest     atomic.Pointer[snapshot]
	dispatched atomic.Int64 // events up to here stand in the queues of all live groups; written under mu
	attached   atomic.Int64 // live groups: with none, publishing wakes nobody

	// replacing is held for reading while the archive is read, until the outcome is judged by the newest snapshot.
	replacing sync.RWMutex

	mu      sync.Mutex
	live    index             // protected by mu
	waiting map[*Stream]int64 // protected by mu; streams to wake once a revision is dispatched
	working dispatching       // protected by mu

	cache   *cache
	scratch sync.Pool // of *scratch
	queues  sync.Pool // of *queue
	counts  counts
}

// dispatching is the working space of dispatch; all empty between two calls.
type dispatching struct {
	touched  []*Stream  // to be woken
	matched  []*group   // of one event
	gathered []delivery // of a revision that is not queued yet
}

// counts are the hub's Stats in the making.
type counts struct{ streams, watchers, lagging atomic.Int64 }

// snapshot is what one Publish published; immutable.
type snapshot struct {
	history state.History
	compact int64
}

// NewHub returns a hub that shows the given history and compact revision. Its dispatcher runs while the Scheduler does.
func NewHub(c Config, history state.History, compact int64) *Hub {
	limits := cmp.Or(c.Limits, defaultLimits())
	h := &Hub{
		archive:           c.Archive,
		streamWatchersMax: cmp.Or(c.StreamWatchersMax, math.MaxInt),
		waiting:           make(map[*Stream]int64),
		limits:            limits,
		cache:             newCache(limits),
	}
	h.dispatcher = c.Scheduler.NewTask(DispatcherTask, h.step)
	h.scratch.New = func() any { return new(scratch) }
	h.queues.New = func() any { return new(queue) }
	h.latest.Store(&snapshot{history: history, compact: compact})
	h.dispatched.Store(history.Last())
	return h
}

// Publish shows watchers a new history and the compact revision that goes with it. It is called by the goroutine that
// applies, after each batch: before the batch's clients are answered, so that a watch created after an answer begins
// behind it, and before the archive loses anything below the compact revision, so that a reader of the archive who
// lost something always learns of it. Revisions never go back; a machine that is replaced is published in Replace.
//
// It never waits for a stream to send. A few events for a few streams are queued right here, the rest is left to the
// dispatcher.
func (h *Hub) Publish(history state.History, compact int64) {
	h.latest.Store(&snapshot{history: history, compact: compact})
	// A group that attaches after the Store above and before this Load sees the new history itself; see attach.
	if h.attached.Load() == 0 {
		return
	}
	if h.mu.TryLock() {
		more := h.dispatch(h.limits.PublishWork, false)
		h.mu.Unlock()
		if !more {
			return
		}
	}
	// Who holds the mutex may have looked at the history before it was stored, so the dispatcher has to look again.
	h.dispatcher.Wake()
}

// Age lets go of the encoded events that were published before the last call; a stream that still wants them reads the
// history. Without it they stay until newer ones take their place, however long nothing happens.
func (h *Hub) Age() { h.cache.age(h.Revision()) }

// Replace runs f, which puts another machine with another archive in place and publishes its history, while no stream
// reads the archive. Otherwise a stream could miss what the new archive does not have, and not learn from the compact
// revision that it did. Streams that need the archive wait for f.
func (h *Hub) Replace(f func() error) error {
	h.replacing.Lock()
	defer h.replacing.Unlock()
	return f()
}

// Revision returns the revision of the history that was published last.
func (h *Hub) Revision() int64 {
	return h.latest.Load().history.Last()
}

// Stats returns the present counts.
func (h *Hub) Stats() Stats {
	return Stats{Streams: h.counts.streams.Load(), Watchers: h.counts.watchers.Load(), Lagging: h.counts.lagging.Load()}
}

// step is the dispatcher's step.
func (h *Hub) step() {
	h.mu.Lock()
	more := h.dispatch(h.limits.DispatchWork, true)
	h.mu.Unlock()
	if more {
		h.dispatcher.Wake()
	}
}

// dispatch queues events up to an amount of work for the streams that they are for, wakes those, and reports whether
// there is more. If it must, it does at least a revision, whatever the amount. The caller holds mu. Streams are woken
// after the dispatched revision has moved, since they take nothing above it.
func (h *Hub) dispatch(work int, must bool) (more bool) {
	at, last := h.dispatched.Load(), h.latest.Load().history
	switch {
	case last.Last() <= at:
		return false
	case h.live.size == 0:
		at = last.Last()
	case last.First() > at+1:
		if !must {
			return true
		}
		h.loseAll(at + 1)
		at = last.Last()
	default:
		at = h.matchSome(last, at, work, must)
	}
	h.dispatched.Store(at)
	h.wakeTouched(at)
	return at < last.Last()
}

// matchSome queues the events after revision at and returns the revision up to which it did. Without must, nothing of a
// revision is queued before it is known that the work allows for all of it.
func (h *Hub) matchSome(history state.History, at int64, work int, must bool) int64 {
	rev := at // of the events that are gathered; all below is queued
	for e := range history.From(at + 1) {
		if e.Version.Mod != rev {
			h.queueGathered()
			if work <= 0 {
				return rev
			}
			rev = e.Version.Mod
		}
		h.working.matched = h.live.match(e.Version.Key, h.working.matched[:0])
		work -= 1 + len(h.working.matched)
		if work < 0 && !must {
			clear(h.working.gathered)
			h.working.gathered = h.working.gathered[:0]
			return rev - 1
		}
		if len(h.working.matched) == 0 {
			continue
		}
		h.cache.intern(e)
		for _, g := range h.working.matched {
			h.working.gathered = append(h.working.gathered, delivery{group: g, rev: e.Version.Revision()})
		}
		if must {
			h.queueGathered()
		}
	}
	h.queueGathered()
	return history.Last()
}

// queueGathered hands the gathered events to the streams.
func (h *Hub) queueGathered() {
	for _, d := range h.working.gathered {
		d.group.stream.push(d)
		h.touch(d.group.stream)
	}
	clear(h.working.gathered)
	h.working.gathered = h.working.gathered[:0]
}

// loseAll makes every live group lag from revision rev on: the history in memory no longer reaches back to it, because
// the machine was replaced by a snapshot, or because the window moved on before the dispatcher came round.
func (h *Hub) loseAll(rev int64) {
	h.working.matched = h.live.all(h.working.matched[:0])
	for _, g := range h.working.matched {
		g.stream.lose(g, rev)
		h.touch(g.stream)
	}
	clear(h.working.matched)
}

func (h *Hub) touch(s *Stream) {
	if !s.touched {
		s.touched = true
		h.working.touched = append(h.working.touched, s)
	}
}

// wakeTouched wakes the streams that were given something and those that wait for revision at.
func (h *Hub) wakeTouched(at int64) {
	for _, s := range h.working.touched {
		s.touched = false
		s.ready.Notify()
	}
	clear(h.working.touched)
	h.working.touched = h.working.touched[:0]
	for s, rev := range h.waiting {
		if rev <= at {
			s.ready.Notify()
			delete(h.waiting, s)
		}
	}
}

// attach puts a group into the live index, so that it is given all events after the dispatched revision. It refuses
// when that is not enough, because events from cursor on were dispatched already. A cursor of zero stands for the
// first revision after the present one; attach returns the cursor.
func (h *Hub) attach(g *group, cursor int64) (int64, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	// Count first, look at the history second. Publish stores first and looks at the count second. So either we see
	// its history here, or it sees our count and wakes the dispatcher.
	h.attached.Add(1)
	current := h.latest.Load().history.Last()
	if h.live.size == 0 {
		// The dispatcher was not woken for what nobody watched.
		h.dispatched.Store(current)
	}
	if cursor == 0 {
		cursor = current + 1
	}
	if h.dispatched.Load() >= cursor {
		h.attached.Add(-1)
		return cursor, false
	}
	h.live.add(g)
	return cursor, true
}

// detach takes groups out of the live index. When it returns, nothing more is queued for them.
func (h *Hub) detach(groups ...*group) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, g := range groups {
		h.live.remove(g)
	}
	h.attached.Add(int64(-len(groups)))
}

// await has the stream woken once everything up to rev is dispatched. It returns false when that is so already.
func (h *Hub) await(s *Stream, rev int64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.dispatched.Load() >= rev {
		return false
	}
	h.waiting[s] = min(rev, cmp.Or(h.waiting[s], rev))
	return true
}

// forget drops what a stream awaits.
func (h *Hub) forget(s *Stream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.waiting, s)
}

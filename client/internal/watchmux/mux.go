package watchmux

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/internal/wakeup"
)

const (
	// WatchesMax limits the watches of one Mux. A server may allow fewer.
	WatchesMax = 250_000
	// QueueBytesMax limits the events that are queued for one watch. An empty queue accepts a batch of any size.
	QueueBytesMax = 4 << 20
)

var (
	// ErrLimit means that the Mux has WatchesMax watches.
	ErrLimit = errors.New("too many watches")
	// ErrClosed means that Config.Context has ended.
	ErrClosed = errors.New("watch multiplexer is closed")
)

// Mux runs watches on one stream. It is safe for concurrent use.
type Mux[E any] struct {
	cfg   Config[E]
	wake  wakeup.Signal // there may be something to send
	moved wakeup.Signal // see Moved

	warnProgress, warnCompaction sync.Once

	mu      sync.Mutex // protects what follows, and the state of each watch
	running bool
	all     map[*Watch[E]]struct{} // the watches that have a consumer
	pending []*Watch[E]            // to be created, unless they have ended meanwhile
	spares  map[Request]*Watch[E]  // attached, without a consumer
	sweep   *time.Timer            // ends spares; nil while there are none
	lastID  int64                  // ids are never reused, and never 0
	ask     bool                   // a progress request is to be sent
	stream  streamState[E]
}

// New returns a Mux. It has no goroutine and no stream while it has no watches.
func New[E any](cfg Config[E]) *Mux[E] {
	return &Mux[E]{
		cfg: cfg, wake: wakeup.New(), moved: wakeup.New(),
		all: make(map[*Watch[E]]struct{}), spares: make(map[Request]*Watch[E]), stream: newStreamState[E](),
	}
}

// Add starts a watch, which the caller must Remove. With outages set, WakeForOutage wakes it.
func (m *Mux[E]) Add(req Request, outages bool) (*Watch[E], error) {
	w := &Watch[E]{req: req, outages: outages, next: req.From, taken: req.From - 1, wake: wakeup.New()}
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.all) >= WatchesMax {
		return nil, ErrLimit
	}
	// After the context has ended, run has exited for good, although running may still be set.
	if m.running && m.cfg.Context.Err() != nil || !m.running && !m.cfg.Go(m.run) {
		return nil, ErrClosed
	}
	m.running = true
	m.all[w] = struct{}{}
	if !m.adoptSpareLocked(w) {
		m.scheduleLocked(w)
	}
	return w, nil
}

// Remove ends a watch whose consumer has left.
func (m *Mux[E]) Remove(w *Watch[E]) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.keepSpareLocked(w) {
		return
	}
	m.detachLocked(w)
	delete(m.all, w)
	m.wake.Notify()
}

// Start reports whether a server has confirmed w or w has ended, and returns its first revision if it was confirmed. It must
// be called before Take.
func (m *Mux[E]) Start(w *Watch[E]) (from int64, responded bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(w.queue) > 0 {
		return w.queue[0].Revision + 1, true
	}
	return 0, w.err != nil
}

// Take returns the batches received since the last call or, if there are none, the error that has ended the watch.
func (m *Mux[E]) Take(w *Watch[E]) ([]Batch[E], error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	batches := w.queue
	w.queue, w.bytes = nil, 0
	if n := len(batches); n > 0 {
		w.taken = batches[n-1].Revision
		return batches, nil
	}
	if w.paused {
		w.paused = false
		m.scheduleLocked(w)
	}
	return nil, w.err
}

// AskProgress sends a progress request, if there are watches.
func (m *Mux[E]) AskProgress() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ask = m.running
	m.wake.Notify()
}

// Moved makes the watches move to another member if theirs is no longer in use.
func (m *Mux[E]) Moved() { m.moved.Notify() }

// WakeForOutage wakes the watches whose consumers report outages.
func (m *Mux[E]) WakeForOutage() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for w := range m.all {
		if w.outages {
			w.Wake()
		}
	}
}

// EndEpoch ends with err the watches that depend on a revision, because the cluster's history has been replaced.
func (m *Mux[E]) EndEpoch(err error) { m.end(err, func(w *Watch[E]) bool { return w.next != 0 }) }

// end ends the selected watches with err, and all spares.
func (m *Mux[E]) end(err error, selected func(*Watch[E]) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for w := range m.all {
		if selected(w) {
			m.failLocked(w, err)
		}
	}
	for _, s := range m.spares {
		m.detachLocked(s)
	}
	m.dropSparesLocked()
	m.wake.Notify()
}

func (m *Mux[E]) failLocked(w *Watch[E], err error) {
	m.detachLocked(w)
	delete(m.all, w)
	w.err = err
	w.Wake()
}

// scheduleLocked has a create request sent for a detached watch.
func (m *Mux[E]) scheduleLocked(w *Watch[E]) {
	if len(m.pending) > 2*len(m.all) { // without a stream, nothing else removes those that have ended
		m.pending = slices.DeleteFunc(m.pending, func(w *Watch[E]) bool { _, live := m.all[w]; return !live })
	}
	m.pending = append(m.pending, w)
	m.wake.Notify()
}

// detachLocked takes a watch off the stream. One that is still creating is canceled when the server tells its id.
func (m *Mux[E]) detachLocked(w *Watch[E]) {
	if w.state == attached {
		m.stream.cancels = append(m.stream.cancels, w.id)
		delete(m.stream.byID, w.id)
		if w.spare {
			delete(m.spares, w.spareKey())
		}
		m.wake.Notify()
	}
	w.state = detached
}

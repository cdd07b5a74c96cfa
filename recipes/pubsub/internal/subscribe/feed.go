package subscribe

import (
	"context"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// Size is a number of messages and their bytes in memory.
type Size struct{ Messages, Bytes int }

const (
	// These limit a slab, which a stalled subscriber keeps in memory.
	slabMessagesMax = 1024
	slabBytesMax    = 256 << 10
)

// feed reads the end of a topic once for all its subscribers. It keeps the newest messages in slabs, in order. A
// subscriber only has an index into them, so a slow one holds no more than its current slab.
type feed struct {
	topic  *store.Topic
	window Size

	mu      sync.Mutex // protects what follows
	users   int
	run     *feedRun // nil while there are no users
	slabs   []slab   // oldest first
	first   uint64   // number of slabs[0]
	base    client.Revision
	held    Size   // what the slabs hold
	peak    Size   // the most that they have held
	total   uint64 // messages read so far
	changed chan struct{}
	reached sequence.Position // after the last batch, which may have had no messages
	skipped client.Revision   // see store.Batch
}

// feedRun is the goroutine of a feed, and how it ended.
type feedRun struct {
	cancel context.CancelFunc
	done   chan struct{}
	err    error // readable once done is closed
}

// slab is consecutive messages. It is immutable.
type slab struct {
	messages []*store.Message
	bytes    int
	before   uint64            // messages of the feed before it
	at       sequence.Position // after it
	skipped  client.Revision   // of its batch; see store.Batch
}

// last returns the revision of the last message, whose commit may continue in the next slab.
func (s *slab) last() client.Revision { return s.messages[len(s.messages)-1].Offset.Revision }

// index is a subscriber's position in a feed.
type index struct {
	next   uint64 // number of the next slab
	before uint64 // messages of the feed before it
}

// join adds a subscriber at a position, if the feed has all that follows. The first subscriber starts the feed there.
// Each join that succeeds needs a leave.
func (f *feed) join(at sequence.Position) (index, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.run == nil {
		f.slabs, f.base, f.held = nil, at.Revision, Size{}
		f.reached = at
		f.skipped = 0
		ctx, cancel := context.WithCancel(context.Background())
		f.run = &feedRun{cancel: cancel, done: make(chan struct{})}
		go f.read(ctx, f.run, at)
	}
	if at.Revision < f.base {
		return index{}, false
	}
	f.users++
	s := index{next: f.first, before: f.total}
	for _, slab := range f.slabs {
		if slab.last() > at.Revision {
			s.before = slab.before
			break
		}
		s.next++
	}
	return s, true
}

// leave ends a subscriber's use; that of the last one ends the feed.
func (f *feed) leave() {
	f.mu.Lock()
	f.users--
	run := f.run
	last := f.users == 0
	if last {
		f.run, f.slabs, f.held = nil, nil, Size{}
		run.cancel()
	}
	f.mu.Unlock()
	if last {
		<-run.done
	}
}

// read is the goroutine of a run.
func (f *feed) read(ctx context.Context, run *feedRun, at sequence.Position) {
	defer close(run.done)
	for b, err := range f.topic.Read(ctx, store.AllPartitions, at) {
		if err != nil {
			f.mu.Lock()
			run.err = err
			f.wakeLocked()
			f.mu.Unlock()
			return
		}
		if !f.push(run, b) {
			return
		}
	}
}

// push adds a batch in slabs and forgets the oldest ones. It returns false when the
// run has been replaced.
func (f *feed) push(run *feedRun, b store.Batch) bool {
	messages := b.Messages
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.run != run {
		return false
	}
	for len(messages) > 0 {
		s := slab{skipped: b.Skipped}
		for len(messages) > len(s.messages) && len(s.messages) < slabMessagesMax && s.bytes < slabBytesMax {
			s.bytes += messages[len(s.messages)].MemoryBytes()
			s.messages = messages[:len(s.messages)+1]
		}
		messages = messages[len(s.messages):]
		s.before, s.at = f.total, b.Position
		if len(messages) > 0 { // the commit may continue in the next one
			s.at.Revision = s.messages[len(s.messages)-1].Offset.Revision - 1
		}
		f.total += uint64(len(s.messages))
		f.slabs = append(f.slabs, s)
		f.held.Messages += len(s.messages)
		f.held.Bytes += s.bytes
	}
	for len(f.slabs) > 1 && (f.held.Messages > f.window.Messages || f.held.Bytes > f.window.Bytes) {
		s := f.slabs[0]
		f.slabs[0] = slab{}
		f.slabs = f.slabs[1:]
		f.first++
		f.base = max(f.base, s.last())
		f.held.Messages -= len(s.messages)
		f.held.Bytes -= s.bytes
	}
	f.peak = Size{max(f.peak.Messages, f.held.Messages), max(f.peak.Bytes, f.held.Bytes)}
	f.reached = b.Position
	f.skipped = b.Skipped
	f.wakeLocked()
	return true
}

func (f *feed) wakeLocked() {
	close(f.changed)
	f.changed = make(chan struct{})
}

// view is what a subscriber finds at its index.
type view struct {
	slab    *slab         // nil when it has to wait
	lost    bool          // the slab is gone
	oldest  uint64        // number of the oldest slab
	waiting uint64        // messages from the index to the end of the feed
	changed chan struct{} // closed when there is more
	done    chan struct{} // closed when the feed has ended
	run     *feedRun
	reached sequence.Position
	skipped client.Revision
}

func (f *feed) look(s index) view {
	f.mu.Lock()
	defer f.mu.Unlock()
	v := view{oldest: f.first, changed: f.changed, run: f.run, done: f.run.done, reached: f.reached, skipped: f.skipped}
	i := int(s.next) - int(f.first)
	switch {
	case i < 0:
		v.lost = true
	case i < len(f.slabs):
		slab := f.slabs[i]
		v.slab, v.waiting = &slab, f.total-slab.before
	}
	return v
}

// has reports whether the feed has all that follows a position, or could begin there.
func (f *feed) has(at sequence.Position) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.run == nil || at.Revision >= f.base
}

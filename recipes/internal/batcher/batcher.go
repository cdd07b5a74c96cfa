// Package batcher gathers the jobs of a producer, or the messages of a publisher, into commits.
//
// Invariants:
//
//  1. Each accepted item is passed to Config.Commit once, in the order of acceptance, and one commit runs at a time.
//  2. Only an idle batcher lingers. What arrives during a commit is the next batch, unless LingerAlways is set.
//  3. An item counts against the limits until its commit has returned.
//  4. A batcher has a goroutine only while it has items.
package batcher

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// ErrClosed is the error of Add after Close.
var ErrClosed = errors.New("batcher is closed")

// Limit is a number of items and a total size. It is reached when either is.
type Limit struct{ Items, Bytes int }

func (l Limit) reaches(limit Limit) bool { return l.Items >= limit.Items || l.Bytes >= limit.Bytes }

// Config configures a Batcher. All fields but Linger, LingerAlways, Closing and Busy are required.
type Config[T any] struct {
	// Linger is how long the first item waits for others, unless Enough is reached.
	Linger time.Duration
	Enough Limit
	// LingerAlways makes items that arrive during a commit wait too, so that a steady trickle forms large batches.
	LingerAlways bool
	// Closing ends when the client begins to close. From then on no item lingers.
	Closing context.Context
	// Pending is the limit at which Add blocks.
	Pending Limit
	// Size returns an item's size. It is called by Add, and before the item's commit.
	Size func(T) int
	// Cut returns how many of the waiting items, at least one, form the next batch. It must not block.
	Cut func(waiting []T) int
	// Commit writes a batch and gives each item its outcome.
	Commit func(batch []T)
	// Busy is called when an empty batcher accepts an item, and done when it is empty again. Neither may block.
	Busy func() (done func())
}

// Batcher is a bounded queue of items that are committed in batches. It is safe for concurrent use.
type Batcher[T any] struct {
	conf Config[T]

	mu         sync.Mutex // protects what follows
	waiting    []T
	pending    Limit         // waiting or being committed
	committed  uint64        // items
	hurried    uint64        // so many items, counted from the first, linger no longer
	since      time.Time     // when the waiting items began to linger, with LingerAlways
	progress   chan struct{} // closed and replaced after each commit, and by Close
	lingering  *time.Timer   // not nil while the first item waits for others
	done       func()        // from Config.Busy
	unregister func() bool   // from Config.Closing
	closed     bool
}

// New returns an empty batcher.
func New[T any](conf Config[T]) *Batcher[T] {
	if conf.Busy == nil {
		conf.Busy = func() func() { return func() {} }
	}
	if conf.Closing == nil {
		conf.Closing = context.Background()
	}
	return &Batcher[T]{conf: conf, progress: make(chan struct{})}
}

// Add accepts an item, as soon as the limits allow it. After an error, which is [ErrClosed] or that of ctx, the item is
// not committed.
func (b *Batcher[T]) Add(ctx context.Context, item T) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := b.waitLocked(ctx, func() bool { return b.closed || !b.pending.reaches(b.conf.Pending) }); err != nil {
		return err
	}
	if b.closed {
		return ErrClosed
	}
	if b.pending.Items == 0 {
		b.done = b.conf.Busy()
		b.unregister = context.AfterFunc(b.conf.Closing, b.Hurry)
		b.lingering = time.AfterFunc(b.conf.Linger, b.run)
	}
	if len(b.waiting) == 0 && b.conf.LingerAlways {
		b.since = time.Now()
	}
	b.waiting = append(b.waiting, item)
	b.pending.Items++
	b.pending.Bytes += b.conf.Size(item)
	if b.enoughLocked() {
		b.stopLingeringLocked()
	}
	return nil
}

func (b *Batcher[T]) enoughLocked() bool {
	return b.pending.reaches(b.conf.Enough) || b.pending.reaches(b.conf.Pending)
}

// Hurry ends the lingering of the items that were accepted before it. It does not wait.
func (b *Batcher[T]) Hurry() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.hurryLocked()
}

// hurryLocked returns how many items were accepted so far.
func (b *Batcher[T]) hurryLocked() uint64 {
	b.hurried = b.committed + uint64(b.pending.Items)
	b.stopLingeringLocked()
	return b.hurried
}

// Flush waits until the items that were accepted before it are committed, or ctx ends. They linger no longer.
func (b *Batcher[T]) Flush(ctx context.Context) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	accepted := b.hurryLocked()
	return b.waitLocked(ctx, func() bool { return b.committed >= accepted })
}

// Close refuses further items. Those that were accepted are committed without lingering; Flush waits for that.
func (b *Batcher[T]) Close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	b.hurryLocked()
	b.wakeLocked()
}

func (b *Batcher[T]) stopLingeringLocked() {
	if b.lingering != nil && b.lingering.Stop() {
		go b.run()
	}
	b.lingering = nil
}

// run commits batches until no item is left, or those that are left linger.
func (b *Batcher[T]) run() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lingering = nil
	for len(b.waiting) > 0 {
		n := b.conf.Cut(b.waiting)
		batch := slices.Clone(b.waiting[:n])
		clear(b.waiting[:n])
		b.waiting, b.since = b.waiting[n:], time.Now()
		b.mu.Unlock()
		bytes := 0
		for _, item := range batch {
			bytes += b.conf.Size(item)
		}
		b.conf.Commit(batch)
		b.mu.Lock()
		b.pending.Items -= n
		b.pending.Bytes -= bytes
		b.committed += uint64(n)
		b.wakeLocked()
		urgent := b.committed < b.hurried || b.conf.Closing.Err() != nil
		if b.conf.LingerAlways && len(b.waiting) > 0 && !urgent && !b.enoughLocked() {
			b.lingering = time.AfterFunc(b.conf.Linger-time.Since(b.since), b.run)
			return
		}
	}
	b.unregister()
	b.done()
}

func (b *Batcher[T]) wakeLocked() {
	close(b.progress)
	b.progress = make(chan struct{})
}

// waitLocked waits, without the lock, until done holds or ctx ends.
func (b *Batcher[T]) waitLocked(ctx context.Context, done func() bool) error {
	for !done() {
		if ctx.Err() != nil {
			return retry.Why(ctx)
		}
		progress := b.progress
		b.mu.Unlock()
		select {
		case <-progress:
		case <-ctx.Done():
		}
		b.mu.Lock()
	}
	return nil
}

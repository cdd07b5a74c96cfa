package cache

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

const (
	// askMin and askMax are how long WaitRev waits before it asks how far the
	// server is: a revision that changed nothing under the prefix is not told
	// otherwise. The pause doubles.
	askMin = 5 * time.Millisecond
	askMax = time.Second
	// heardLately is how long a report of the watch outweighs the client's last check of
	// the cluster, which notices the end of an outage a moment later.
	heardLately = time.Second
)

// ErrClosed: the cache was closed, or its client was. In the latter case the error
// is [client.ErrClosed] as well.
var ErrClosed = errors.New("cache is closed")

// Cache is a copy of all values under a prefix, in this process. It is safe for
// concurrent use, and no read ever waits: not for the network, not for each other,
// not for a change that is under way.
type Cache[T any] struct {
	client *client.Client // as given to New
	store  *client.Client // with the prefix as its namespace
	prefix string
	schema *schema[T]
	window window[T]
	head   atomic.Pointer[state[T]] // written by run only; never nil
	// decoding is when the call of the codec, filters and indexes that is running began;
	// nil between calls.
	decoding atomic.Pointer[time.Time]

	cancel context.CancelCauseFunc
	done   chan struct{} // closed when run has ended
}

// state is all that readers see at one moment. It is immutable, but for changed.
type state[T any] struct {
	view    *View[T]
	synced  bool          // view is of the store, and was not always empty
	epoch   uint64        // the client's, when view was read
	heard   time.Time     // when a member said last how far this cache is
	next    uint64        // number of the next change of the window
	err     error         // why the cache does not follow its prefix; nil while it does
	ended   bool          // it never will again
	changed chan struct{} // closed when another state has taken this one's place
}

// New returns a cache of the keys under the prefix, which by convention ends in
// "/"; the empty one means all keys of the client's namespace. It does not wait:
// the cache is empty until the background has read the prefix, see
// [Cache.WaitSynced]. The caller must Close it.
//
// It returns an error when the options contradict each other.
func New[T any](c *client.Client, prefix string, opts ...Option[T]) (*Cache[T], error) {
	s, err := newSchema(append([]Option[T]{WithLogger[T](c.Logger())}, opts...))
	if err != nil {
		return nil, err
	}
	ca := &Cache[T]{client: c, store: c.Namespace(prefix), prefix: prefix, schema: s, done: make(chan struct{})}
	ca.head.Store(&state[T]{view: viewOf(s, 0, nil), heard: time.Now(), changed: make(chan struct{})})
	ctx, cancel := context.WithCancelCause(context.Background())
	ca.cancel = cancel
	go ca.run(ctx)
	return ca, nil
}

// Close ends the cache: loops over Events and calls that wait return [ErrClosed].
// What it has read last can still be read. Close does not wait for a codec, filter
// or index function that is running, so those may call it. Further calls do nothing.
func (c *Cache[T]) Close() error {
	c.cancel(ErrClosed)
	<-c.done
	return nil
}

// View returns the present content, for several reads that agree with each other.
func (c *Cache[T]) View() *View[T] { return c.head.Load().view }

// Get returns the item of a key, which is written without the cache's prefix. The
// item's value is the cache's own: do not change what it points to.
func (c *Cache[T]) Get(key string) (client.Item[T], bool) { return c.View().Get(key) }

// All yields the items in order of their keys, all as of one revision: that at
// which the loop began.
func (c *Cache[T]) All() iter.Seq2[string, client.Item[T]] {
	return func(yield func(string, client.Item[T]) bool) { c.View().All()(yield) }
}

// ByIndex yields the items that the index finds by the term, in order of their
// keys, all as of one revision. It panics if New was not given an index of that
// name.
func (c *Cache[T]) ByIndex(name, term string) iter.Seq[client.Item[T]] {
	return c.View().ByIndex(name, term)
}

// Len returns the number of items.
func (c *Cache[T]) Len() int { return c.View().Len() }

// Rev returns the revision whose content the cache has: that of the store as it was
// then, neither more nor less. It is zero before the first sync, and decreases only
// when the cluster was re-created or restored.
func (c *Cache[T]) Rev() client.Revision { return c.View().Rev() }

// Stale returns for how long no member has said that the cache is up to date, so how
// old the content may be. While all is well it stays below the 30 s after which a
// quiet stream is asked, see [client.Client.AskProgress], plus what the answer
// takes. Before the first sync it counts from New.
//
// It is no proof: a member that lags, or was cut off a moment ago, speaks of what it
// knows. [Cache.Sync] gives one.
func (c *Cache[T]) Stale() time.Duration { return time.Since(c.head.Load().heard) }

// Err returns nil while the cache follows its prefix, or is on its way to, and
// otherwise what keeps it from that: the loss of the cluster, the error of its last
// attempt, [client.ErrClusterChanged] until it has read the new cluster, a codec,
// filter or index function that has been running for 5 s, or [ErrClosed].
func (c *Cache[T]) Err() error {
	s := c.head.Load()
	if since := c.decoding.Load(); !s.ended && since != nil && time.Since(*since) >= stuckAfter {
		return fmt.Errorf("a codec, filter or index function has not returned for %v", time.Since(*since).Round(time.Second))
	}
	switch {
	case s.err != nil:
		return s.err
	case s.synced && !c.current(s):
		return client.ErrClusterChanged
	case s.synced && time.Since(s.heard) < heardLately:
		return nil
	}
	return c.client.Trouble()
}

// current reports whether s was read from the cluster that the client talks to.
func (c *Cache[T]) current(s *state[T]) bool { return s.synced && s.epoch == c.client.Epoch() }

// WaitSynced waits until the cache has read its prefix for the first time. ctx
// bounds the waiting only.
//
// Errors: those of ctx, together with what kept the cache from being read, if
// anything; [ErrClosed]; and at once, while the background keeps trying, a permanent
// error such as [client.ErrPermissionDenied]; see [client.IsTransient].
func (c *Cache[T]) WaitSynced(ctx context.Context) error {
	return c.wait(ctx, "wait for cache", func(s *state[T]) (bool, error) {
		if !s.synced && s.err != nil && !client.IsTransient(s.err) {
			return false, s.err
		}
		return s.synced, nil
	})
}

// WaitRev waits until the cache has everything up to rev, which can be that of a
// write: then the cache shows it. A rev that the store has not reached yet is waited
// for too. Content from before a change of the cluster that the client has noticed does
// not count, whatever its revision. ctx bounds the waiting only.
//
// Errors: those of ctx, together with what keeps the cache from going on, if
// anything, and [ErrClosed].
func (c *Cache[T]) WaitRev(ctx context.Context, rev client.Revision) error {
	return c.wait(ctx, fmt.Sprintf("wait for revision %d in cache", rev), func(s *state[T]) (bool, error) {
		return c.current(s) && s.view.rev >= rev, nil
	})
}

// Sync waits until the cache has everything that was acknowledged to anybody before
// the call, so that reads after it are as good as linearizable ones. It costs one
// small read of the store.
//
// Errors: those of the read, and those of [Cache.WaitRev].
func (c *Cache[T]) Sync(ctx context.Context) error {
	for {
		epoch := c.client.Epoch()
		replaced := func() bool { return c.client.Epoch() != epoch } // the revision may be the old cluster's
		res, err := c.store.Get(ctx, "", client.Prefix(), client.Limit(1), client.KeysOnly())
		if err == nil {
			err = c.wait(ctx, "sync cache", func(s *state[T]) (bool, error) {
				return replaced() || c.current(s) && s.view.rev >= res.Revision, nil
			})
		} else {
			err = fmt.Errorf("sync cache %q: %w", c.prefix, err)
		}
		if !replaced() || ctx.Err() != nil && err != nil {
			return err
		}
	}
}

// wait waits until enough returns true, or an error.
func (c *Cache[T]) wait(ctx context.Context, doing string, enough func(*state[T]) (bool, error)) error {
	ask := time.NewTimer(askMin)
	defer ask.Stop()
	for pause := askMin; ; {
		s := c.head.Load()
		ok, err := enough(s)
		if err == nil && s.ended && !ok {
			err = s.err
		}
		if err != nil {
			return fmt.Errorf("%s %q: %w", doing, c.prefix, err)
		}
		if ok {
			return nil
		}
		select {
		case <-s.changed:
		case <-ask.C:
			c.client.AskProgress()
			pause = min(2*pause, askMax)
			ask.Reset(pause)
		case <-ctx.Done():
			return fmt.Errorf("%s %q: %w", doing, c.prefix, errors.Join(retry.Why(ctx), c.Err()))
		}
	}
}

// withClosed makes the error of a closed client ErrClosed as well.
func withClosed(err error) error {
	if errors.Is(err, client.ErrClosed) {
		return fmt.Errorf("%w: %w", ErrClosed, err)
	}
	return err
}

package cache

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

const (
	// askMin and askMax are how long WaitRev waits before it asks how far the
	// server is: a revision that changed nothing under the prefix is not told
	// otherwise. The pause doubles.
	askMin = 5 * time.Millisecond
	askMax = time.Second
	// reloadAfter is the pause from which a cache whose server cannot report progress reads its prefix again. By then a
	// pending event has usually arrived: etcd serves watches that are catching up every 100 ms.
	reloadAfter = 80 * time.Millisecond
	// heardLately is how long a report of the watch outweighs the client's last check of
	// the cluster, which notices the end of an outage a moment later.
	heardLately = time.Second
	// staleAfterClose is the age from which reading a closed cache is no longer taken for part of a shutdown.
	staleAfterClose = 2 * time.Minute
)

// ErrClosed means that the cache or its client was closed. In the latter case the error also matches
// [client.ErrClosed].
var ErrClosed = errors.New("cache is closed")

// Cache is an in-memory copy of all values under a prefix. It is safe for concurrent use, and reads never block.
type Cache[T any] struct {
	client *client.Client // as given to New
	store  *client.Client // with the prefix as its namespace
	prefix string
	schema *schema[T]
	window window[T]
	head   atomic.Pointer[state[T]] // written by run only; never nil
	// recipes recognizes the keys of locks, elections and barriers. Only run and its calls of decode use it.
	recipes layout.RecipeFilter[T]
	// decoding is when the call of the codec, filters and indexes that is running began;
	// nil between calls.
	decoding atomic.Pointer[time.Time]
	// reload ends the watch, so that run reads the prefix again; nil from its use until that read is done.
	reload atomic.Pointer[context.CancelFunc]
	// warnedEarly and warnedLate say that a read before the first sync, or long after Close, was logged.
	warnedEarly, warnedLate atomic.Bool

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

// New returns a cache of the keys under prefix, which by convention ends in "/". The empty prefix selects the client's
// whole namespace. The cache is empty until it has read the prefix in the background; see [Cache.WaitSynced]. The
// caller must Close it.
//
// New returns an error if an option is invalid.
func New[T any](c *client.Client, prefix string, opts ...Option[T]) (*Cache[T], error) {
	s, err := newSchema(append([]Option[T]{WithLogger[T](c.Logger())}, opts...))
	if err != nil {
		return nil, err
	}
	s.log = report.Logger(c, s.log).With("prefix", prefix)
	ca := &Cache[T]{client: c, store: c.Namespace(prefix), prefix: prefix, schema: s, done: make(chan struct{})}
	ca.head.Store(&state[T]{view: viewOf(s, 0, nil), heard: time.Now(), changed: make(chan struct{})})
	ctx, cancel := context.WithCancelCause(context.Background())
	ca.cancel = cancel
	go ca.run(ctx)
	return ca, nil
}

// Close stops the cache. Events loops and waiting calls return [ErrClosed], and the last content remains readable.
// Close does not wait for a running codec, filter or index function, so those may call it. Later calls do nothing.
func (c *Cache[T]) Close() error {
	c.cancel(ErrClosed)
	<-c.done
	return nil
}

// View returns an immutable snapshot of the current content, for several consistent reads.
func (c *Cache[T]) View() *View[T] {
	s := c.head.Load()
	if !s.synced && !c.warnedEarly.Swap(true) {
		c.schema.log.Warn("cache is read before it has loaded, so all keys seem missing; call WaitSynced first")
	}
	if s.ended && time.Since(s.heard) >= staleAfterClose && !c.warnedLate.Swap(true) {
		c.schema.log.Warn("cache is read long after it or its client was closed; its content no longer changes")
	}
	return s.view
}

// Get returns the item for a key, given without the cache's prefix. The value is shared; do not modify it.
func (c *Cache[T]) Get(key string) (client.Item[T], bool) { return c.View().Get(key) }

// All yields the items in key order, as of the revision at which the loop began.
func (c *Cache[T]) All() iter.Seq2[string, client.Item[T]] {
	return func(yield func(string, client.Item[T]) bool) { c.View().All()(yield) }
}

// ByIndex yields the items that the named index maps to term, in key order and at one revision. It panics if New was
// not given that index.
func (c *Cache[T]) ByIndex(name, term string) iter.Seq[client.Item[T]] {
	return c.View().ByIndex(name, term)
}

// Len returns the number of items.
func (c *Cache[T]) Len() int { return c.head.Load().view.Len() }

// Rev returns the store revision that the content reflects. It is zero before the first sync, and decreases only if the
// cluster was re-created or restored.
func (c *Cache[T]) Rev() client.Revision { return c.head.Load().view.Rev() }

// Err returns nil while the cache is following its prefix or starting to. Otherwise it returns the reason: an outage,
// the last attempt's error, [client.ErrClusterChanged] until the new cluster has been read, a codec, filter or index
// function that has run for 5 s, or [ErrClosed].
func (c *Cache[T]) Err() error {
	s := c.head.Load()
	if err := c.stuck(); err != nil && !s.ended {
		return err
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

// stuck returns an error if a call of the user's functions has lasted for stuckAfter.
func (c *Cache[T]) stuck() error {
	since := c.decoding.Load()
	if since == nil || time.Since(*since) < stuckAfter {
		return nil
	}
	return fmt.Errorf("a codec, filter or index function has not returned for %v", time.Since(*since).Round(time.Second))
}

// current reports whether s was read from the cluster that the client talks to.
func (c *Cache[T]) current(s *state[T]) bool { return s.synced && s.epoch == c.client.Epoch() }

// WaitSynced waits until the cache has read its prefix for the first time. It is a wait.
//
// If ctx ends first, it returns ctx's error with any error that delayed the read. It returns [ErrClosed], or a
// permanent error such as [client.ErrPermissionDenied], at once; after the latter the cache keeps retrying. See
// [client.IsTransient].
func (c *Cache[T]) WaitSynced(ctx context.Context) error {
	return c.wait(ctx, "wait for cache", 0, func(s *state[T]) (bool, error) {
		if !s.synced && s.err != nil && !client.IsTransient(s.err) {
			return false, s.err
		}
		return s.synced, nil
	})
}

// WaitRev waits until the cache reflects everything up to rev, such as the revision of a write. It also waits for a
// revision that the store has not reached. Once the client has noticed a changed cluster, content from the old one does
// not count. It is a wait.
//
// It returns [ErrClosed], or ctx's error with any error that is blocking the cache.
func (c *Cache[T]) WaitRev(ctx context.Context, rev client.Revision) error {
	return c.wait(ctx, fmt.Sprintf("wait for revision %d in cache", rev), rev, func(s *state[T]) (bool, error) {
		return c.current(s) && s.view.rev >= rev, nil
	})
}

// Sync waits until the cache reflects every write acknowledged before the call, so that later reads are linearizable
// with respect to those writes. It costs one small read, and may read the whole prefix again where
// [client.Client.ProgressErr] reports an error. It is a wait.
//
// It returns a permanent error of the read, and the errors of [Cache.WaitRev].
func (c *Cache[T]) Sync(ctx context.Context) error {
	return retry.Wait(ctx, c.client, func() error { return c.sync(ctx) })
}

func (c *Cache[T]) sync(ctx context.Context) error {
	for {
		epoch := c.client.Epoch()
		replaced := func() bool { return c.client.Epoch() != epoch } // the revision may be the old cluster's
		rev, err := c.storeRevision(ctx)
		if err == nil {
			err = c.wait(ctx, "sync cache", rev, func(s *state[T]) (bool, error) {
				return replaced() || c.current(s) && s.view.rev >= rev, nil
			})
		} else {
			err = fmt.Errorf("sync cache %q: %w", c.prefix, err)
		}
		if !replaced() || ctx.Err() != nil && err != nil {
			return err
		}
	}
}

// storeRevision reads the store's revision. It waits through an outage, unless the cache is closed.
func (c *Cache[T]) storeRevision(ctx context.Context) (rev client.Revision, err error) {
	err = retry.While(ctx, client.IsTransient, func() error {
		res, err := c.store.Get(ctx, "", client.Prefix(), client.Limit(1), client.KeysOnly())
		if err == nil {
			rev = res.Revision
		} else if s := c.head.Load(); s.ended {
			return s.err
		}
		return err
	})
	return rev, err
}

// wait waits until enough returns true, or an error. rev is the revision that the cache must reach for that.
func (c *Cache[T]) wait(ctx context.Context, doing string, rev client.Revision, enough func(*state[T]) (bool, error)) error {
	return retry.Wait(ctx, c.client, func() error { return c.await(ctx, doing, rev, enough) })
}

func (c *Cache[T]) await(ctx context.Context, doing string, rev client.Revision, enough func(*state[T]) (bool, error)) error {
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
			if pause >= reloadAfter && c.client.ProgressErr() != nil {
				c.reloadFor(ctx, rev)
			}
			pause = min(2*pause, askMax)
			ask.Reset(pause)
		case <-ctx.Done():
			return fmt.Errorf("%s %q: %w", doing, c.prefix, errors.Join(retry.Why(ctx), c.Err()))
		}
	}
}

// reloadFor has the prefix read again if the store has reached rev and no event is on its way to the cache. Without progress
// reports, nothing else gets it past revisions that changed other keys. After a failed read, wait calls it again.
func (c *Cache[T]) reloadFor(ctx context.Context, rev client.Revision) {
	at := c.Rev()
	if at == 0 || at >= rev {
		return
	}
	now, err := c.store.Get(ctx, "", client.Prefix(), client.MinModRevision(at+1), client.Limit(1), client.KeysOnly())
	if err != nil || now.Revision < rev || len(now.KVs) > 0 {
		return
	}
	then, err := c.store.Get(ctx, "", client.Prefix(), client.AtRevision(at), client.CountOnly())
	if err == nil && then.Count != now.Count || err != nil && !errors.Is(err, client.ErrCompacted) {
		return // a key was deleted, or that is not known
	}
	if cancel := c.reload.Swap(nil); cancel != nil {
		(*cancel)()
	}
}

// withClosed makes the error of a closed client ErrClosed as well.
func withClosed(err error) error {
	if errors.Is(err, client.ErrClosed) {
		return fmt.Errorf("%w: %w", ErrClosed, err)
	}
	return err
}

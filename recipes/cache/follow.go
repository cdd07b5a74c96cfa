package cache

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

var reporter = &report.Recipe{Name: hooks.Cache, Attribute: "prefix", Lost: "registration was lost", Restored: "registration is restored"}

const (
	// A prefix is read in pages: the first of pageKeysFirst keys, the others of
	// as many as make pageBytes, by what was seen so far.
	pageKeysFirst = 256
	pageKeysMax   = 16_384
	pageBytes     = 4 << 20
	// stuckAfter is how long the user's functions may take for one value before Err reports it.
	stuckAfter = 5 * time.Second
)

// run follows the prefix until the cache or the client is closed.
func (c *Cache[T]) run(ctx context.Context) {
	defer close(c.done)
	err := retry.Always(ctx, c.fail, func() error {
		for {
			if err := c.follow(ctx); err != nil {
				return err
			}
		}
	})
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	c.end(withClosed(err))
}

// follow reads the prefix and applies its changes until it fails. It returns nil if it was stopped through c.reload.
func (c *Cache[T]) follow(ctx context.Context) error {
	watching, reload := context.WithCancel(ctx)
	defer reload()
	conf := follow.Config{Range: client.Prefix(), Watch: []client.WatchOption{client.WithProgress()}}
	conf.Read = func(ctx context.Context) (*client.GetResult, error) {
		res, err := c.read(ctx)
		if err != nil && ctx.Err() == nil {
			c.fail(err)
		}
		return res, err
	}
	for u, err := range follow.Changes(watching, c.store, conf) {
		switch {
		case err != nil && watching.Err() != nil && ctx.Err() == nil:
			return nil
		case err != nil:
		case u.Reset:
			err = c.reset(ctx, u)
			c.reload.Store(&reload)
		default:
			err = c.apply(ctx, u)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// read reads the whole prefix in pages of one revision.
func (c *Cache[T]) read(ctx context.Context) (*client.GetResult, error) {
	limit := pageKeysFirst
	readPage := func(ctx context.Context, req paging.Request) (*client.GetResult, error) {
		return req.Get(ctx, c.store, client.Limit(int64(limit)))
	}
	scan := paging.Scan{Snapshot: true, Read: readPage}
	all := &client.GetResult{}
	for page, err := range scan.Pages(ctx) {
		if err != nil {
			return nil, fmt.Errorf("read prefix %q: %w", c.prefix, err)
		}
		all.Revision = page.Revision
		if s := c.head.Load(); c.current(s) && all.Revision < s.view.rev {
			return nil, fmt.Errorf("read prefix %q: %w: a member is at revision %d, behind the cache's %d",
				c.prefix, client.ErrUnavailable, all.Revision, s.view.rev)
		}
		all.KVs = append(all.KVs, page.KVs...)
		limit = nextLimit(page.KVs)
	}
	return all, nil
}

// nextLimit returns how many keys fill the next page, if they are as large on average as those of the last.
func nextLimit(last []client.KV) int {
	bytes := 0
	for _, kv := range last {
		bytes += len(kv.Key) + len(kv.Value)
	}
	return min(max(1, pageBytes*len(last)/(bytes+1)), pageKeysMax)
}

// reset replaces the content with a complete read.
func (c *Cache[T]) reset(ctx context.Context, u follow.Update) error {
	was := c.head.Load().view
	c.recipes = layout.RecipeFilter[T]{Prefix: c.store.Prefix(), Codec: c.schema.codec}
	for _, kv := range u.KVs {
		c.recipes.Note(recipeKV(kv))
	}
	entries, err := c.decode(ctx, u.KVs, func(kv client.KV) *entry[T] {
		if e, ok := was.entries.get(kv.Key); ok && e.matches(kv) {
			return e
		}
		return c.entry(kv)
	})
	if err != nil {
		return err
	}
	entries = slices.DeleteFunc(entries, func(e *entry[T]) bool { return e == nil })
	c.publish(state[T]{view: viewOf(c.schema, u.Revision, entries), synced: true, epoch: u.Epoch, heard: time.Now(), next: c.window.skip()})
	return nil
}

// apply applies a batch. It has all events of each of its revisions, so readers always
// see the store at some revision.
func (c *Cache[T]) apply(ctx context.Context, u follow.Update) error {
	var puts []client.KV
	for _, ev := range u.Events {
		if ev.Type == client.EventPut {
			puts = append(puts, ev.KV)
			c.recipes.Note(recipeKV(ev.KV))
		}
	}
	entries, err := c.decode(ctx, puts, c.entry)
	if err != nil {
		return err
	}
	s := *c.head.Load()
	view := s.view.clone()
	var changes []change[T]
	for _, ev := range u.Events {
		ch := change[T]{key: ev.KV.Key, rev: ev.KV.ModRevision}
		if ev.Type == client.EventPut {
			ch.new, entries = entries[0], entries[1:]
			c.recipes.Note(recipeKV(ev.KV)) // again, after an earlier deletion in this batch
		} else {
			c.recipes.Forget(ev.KV.Key)
		}
		if ch.old = view.replace(ch.key, ch.new); ch.old != nil || ch.new != nil {
			changes = append(changes, ch)
		}
	}
	view.rev = max(view.rev, u.Revision)
	s.view, s.heard, s.err = view, time.Now(), nil
	if len(changes) > 0 {
		s.next = c.window.add(changes)
	}
	c.publish(s)
	return nil
}

// entry returns what the cache keeps of a key: nil for that of a lock, an election or a barrier. It calls the user's functions.
func (c *Cache[T]) entry(kv client.KV) *entry[T] {
	if c.recipes.Hides(recipeKV(kv)) {
		return nil
	}
	return c.schema.entry(kv)
}

func recipeKV(kv client.KV) layout.KV {
	return layout.KV{Key: kv.Key, Value: kv.Value, Lease: int64(kv.Lease)}
}

// decode returns what entryOf makes of each key. It runs the user's functions on another
// goroutine: a panic or runtime.Goexit rejects that key, and a hang does not block Close.
func (c *Cache[T]) decode(ctx context.Context, kvs []client.KV, entryOf func(client.KV) *entry[T]) ([]*entry[T], error) {
	defer c.decoding.Store(nil)
	entries := make([]*entry[T], 0, len(kvs))
	for len(entries) < len(kvs) {
		err := c.supervise(ctx, func() error {
			for len(entries) < len(kvs) && ctx.Err() == nil {
				now := time.Now()
				c.decoding.Store(&now)
				entries = append(entries, entryOf(kvs[len(entries)]))
			}
			return nil
		})
		if ctx.Err() != nil {
			return nil, context.Cause(ctx) // the goroutine may still use entries
		}
		if err != nil {
			entries = append(entries, c.schema.rejected(kvs[len(entries)], err))
		}
	}
	return entries, nil
}

// supervise runs f on another goroutine until it returns or ctx ends, and reports it while it is stuck.
func (c *Cache[T]) supervise(ctx context.Context, f func() error) error {
	result := make(chan error, 1)
	go callback.Guard(f, func(err error) {
		c.logPanic(err) // here, because the panic may come after ctx has ended
		result <- err
	})
	check := time.NewTicker(stuckAfter)
	defer check.Stop()
	for {
		select {
		case err := <-result:
			return err
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-check.C:
			if err := c.stuck(); err != nil {
				c.subject().Warn("cache is not being updated", err)
			}
		}
	}
}

// logPanic logs the stack of a panic. It leaves out the panic's value, which may quote a payload.
func (c *Cache[T]) logPanic(err error) {
	if panicked, ok := errors.AsType[*callback.PanicError](err); ok {
		c.schema.log.Error("codec, filter or index function panicked", "stack", string(panicked.Stack))
	}
}

func (c *Cache[T]) subject() report.Subject {
	return report.Subject{Recipe: reporter, Client: c.client, Name: c.prefix, Log: c.schema.log}
}

// fail records what keeps the cache from following. The content stays.
func (c *Cache[T]) fail(err error) {
	c.subject().Trouble("cache cannot follow its prefix; retrying", err)
	s := *c.head.Load()
	s.err = withClosed(err)
	c.publish(s)
}

// end is the last thing that happens.
func (c *Cache[T]) end(err error) {
	s := *c.head.Load()
	s.err, s.ended = err, true
	c.publish(s)
}

// publish makes s the state that readers see, and wakes who waits for one.
func (c *Cache[T]) publish(s state[T]) {
	s.changed = make(chan struct{})
	close(c.head.Swap(&s).changed)
}

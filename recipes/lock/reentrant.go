package lock

import (
	"context"
	"fmt"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/holder"
)

// holdsKey is the context key of the innermost carried hold.
type holdsKey struct{}

// carried is a context that carries a hold, and through outer those around it.
type carried struct {
	context.Context
	hold  *hold
	outer *carried
}

func (c *carried) Value(key any) any {
	if key == (holdsKey{}) {
		return c
	}
	return c.Context.Value(key)
}

func carry(ctx context.Context, h *hold) context.Context {
	return &carried{Context: ctx, hold: h, outer: innermost(ctx)}
}

func innermost(ctx context.Context) *carried {
	c, _ := ctx.Value(holdsKey{}).(*carried)
	return c
}

// withValues ends with its Context, and prefers the values of another, which never ends.
type withValues struct {
	context.Context
	values context.Context
}

func (c withValues) Value(key any) any {
	if v := c.values.Value(key); v != nil {
		return v
	}
	return c.Context.Value(key)
}

// reenter returns the hold that ctx carries and that has all of t's locks, with one more handle counted. It returns
// ErrWouldDeadlock if ctx carries any of them in a hold that t cannot share, and otherwise nil. Without WithReentrant
// nothing is shared, and a context that was detached from the hold may wait for it.
func (t *target) reenter(ctx context.Context, s *client.Session) (*hold, error) {
	for c := innermost(ctx); c != nil; c = c.outer {
		h, outer := c.hold, c.hold.target
		if h.claim.Context().Err() != nil || *h.claim.Session().Client() != *s.Client() {
			continue
		}
		var reason string
		switch n := t.overlap(outer); {
		case n == 0:
			continue
		case !t.opts.reentrant && (!h.isExclusiveLock() || !holder.EndsWith(ctx, c)):
			continue
		case !t.opts.reentrant:
			reason = "by the caller; to share it, pass WithReentrant to both calls"
		case !h.isExclusiveLock():
			reason = "as a read-write lock or a semaphore"
		case !outer.opts.reentrant:
			reason = "without WithReentrant"
		case h.claim.Session() != s:
			reason = "with another session"
		case outer.client.Prefix() != t.client.Prefix():
			reason = "in another namespace"
		case n < len(t.names):
			reason = "without the other locks; acquire the whole set first"
		case h.join():
			return h, nil
		default: // its last handle is being released
			continue
		}
		return nil, fmt.Errorf("%w: %q was acquired %s", ErrWouldDeadlock, outer.title(), reason)
	}
	return nil, nil
}

// isExclusiveLock reports whether h is of a Lock or a set. Other kinds give ErrConflict to a Lock with their name.
func (h *hold) isExclusiveLock() bool { return !h.shared && h.mode == nil }

// overlap returns how many of t's locks are also other's.
func (t *target) overlap(other *target) (n int) {
	for _, name := range t.names {
		full := t.client.Prefix() + name
		if slices.ContainsFunc(other.names, func(o string) bool { return other.client.Prefix()+o == full }) {
			n++
		}
	}
	return n
}

// join counts one more handle in, unless the hold has ended.
func (h *hold) join() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.handles == 0 || h.claim.Context().Err() != nil {
		return false
	}
	h.handles++
	return true
}

// last counts the handle out, once, and says whether it was the last one.
func (h *handle) last() bool {
	h.once.Do(func() {
		h.hold.mu.Lock()
		defer h.hold.mu.Unlock()
		h.hold.handles--
		if h.hold.handles > 0 {
			h.end(ErrReleased)
		}
	})
	h.hold.mu.Lock()
	defer h.hold.mu.Unlock()
	return h.hold.handles == 0
}

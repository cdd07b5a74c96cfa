package lock

import (
	"context"
	"fmt"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// namesMax bounds the names of one AcquireAll: a server takes 128 operations in a
// transaction, and each name needs three.
const namesMax = 40

// AcquireAll waits for all the named locks and returns one handle. It joins all their queues in one transaction, so
// calls to AcquireAll cannot deadlock with each other, whatever the order of the names. It can still deadlock with a
// caller that holds one lock while it waits for another. It shares the queues with callers that want a single lock. It
// is a wait.
//
// Duplicate names count once. If one lock is lost, all are. In other respects it is like [Lock.Acquire]. It returns
// [ErrName] for no names, more than 40, or an invalid one.
func AcquireAll(ctx context.Context, c *client.Client, names []string, opts ...Option) (*HeldSet, error) {
	t, err := newSetTarget(c, names, opts)
	if err != nil {
		return nil, err
	}
	h, err := t.observed(ctx, lockRecipe, true, t.acquire)
	if err != nil {
		return nil, err
	}
	return &HeldSet{h.handle(ctx, t)}, nil
}

// TryAcquireAll takes all the locks if all are free. Otherwise it takes none and returns [ErrHeld]. It never waits in a
// queue. It is a request.
func TryAcquireAll(ctx context.Context, c *client.Client, names []string, opts ...Option) (*HeldSet, error) {
	ctx, cancel := retry.Bounded(ctx, c)
	defer cancel()
	t, err := newSetTarget(c, names, opts)
	if err != nil {
		return nil, err
	}
	h, err := t.observed(ctx, lockRecipe, false, t.try)
	if err != nil {
		return nil, err
	}
	return &HeldSet{h.handle(ctx, t)}, nil
}

// DoAll is [Lock.Do] with all locks of these names. It is a wait.
func DoAll(ctx context.Context, c *client.Client, names []string, fn func(ctx context.Context, h *HeldSet) error, opts ...Option) error {
	h, err := AcquireAll(ctx, c, names, opts...)
	if err != nil {
		return err
	}
	return h.do(ctx, func(ctx context.Context) error { return fn(ctx, h) })
}

func newSetTarget(c *client.Client, names []string, opts []Option) (*target, error) {
	names = slices.Sorted(slices.Values(names)) // a copy, in the order in which errors tell them
	names = slices.Compact(names)
	if len(names) == 0 || len(names) > namesMax {
		return nil, fmt.Errorf("acquire locks: %w: got %d names; must be 1 to %d", ErrName, len(names), namesMax)
	}
	return newTarget(c, lockRecipe, names, opts), nil
}

// HeldSet is a set of locks acquired together. Its methods are those of [Held], applied to all of them. It is safe for
// concurrent use.
type HeldSet struct{ *handle }

// Names returns the names of the locks, sorted, each once.
func (h *HeldSet) Names() []string { return slices.Clone(h.names) }

// Key returns the key of one of the locks, without the client's namespace, or "" if name is not in the set.
func (h *HeldSet) Key(name string) string {
	if !slices.Contains(h.names, name) {
		return ""
	}
	return h.hold.claim.Key(h.index(name))
}

// Token returns the fencing token: the revision at which the keys were created,
// larger than that of every earlier holder of any of the locks.
func (h *HeldSet) Token() fence.Token { return h.hold.token() }

// Guard returns conditions that are true exactly while all the locks are held. See [Held.Guard].
func (h *HeldSet) Guard() []client.Compare { return h.hold.claim.Guard() }

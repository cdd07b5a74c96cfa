package lock

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/contender"
)

// hold is one acquisition of one lock, or of several together: what all its
// handles share.
type hold struct {
	bid   *bid
	claim *contender.Claim // set before the hold is known to others
	mark  mark
	// shared says that the token is no fencing token: it is a reader's or a permit's.
	shared bool
	// permits are those held of a semaphore.
	permits atomic.Int64

	hearing  sync.Once   // starts hear, for who wants to know
	reported atomic.Bool // the hooks know of it

	mu       sync.Mutex   // protects what follows
	requests chan Request // holds the latest one
	handles  int          // that are not released; only counted if the lock is reentrant
}

func newHold(b *bid) *hold { return &hold{bid: b, requests: make(chan Request, 1), handles: 1} }

// spec says what the claim of this hold is.
func (h *hold) spec(s *client.Session, keys ...contender.Key) contender.Spec {
	spec := contender.Spec{Client: h.bid.client, Session: s, Keys: keys, Lost: h.bid.lost, Released: ErrReleased, Changed: h.changed}
	if h.bid.opts.delay > 0 {
		spec.Farewell, spec.Removed = h.farewell, h.revokeMark
	}
	return spec
}

// run gets the locks by enter.
func (h *hold) run(ctx context.Context, c *contender.Claim, enter func(*queue, context.Context) error) (*hold, error) {
	h.claim = c
	q := &queue{claim: c, bid: h.bid}
	err := c.Run(ctx, func(ctx context.Context) error {
		if err := enter(q, ctx); err != nil || h.bid.opts.delay == 0 {
			return err
		}
		return h.leaveMark(ctx)
	})
	if err != nil {
		return nil, h.bid.wrap(err)
	}
	return h, nil
}

func (h *hold) token() fence.Token { return fence.Token(h.claim.Token()) }

// changed is told that somebody has written one of the keys.
func (h *hold) changed(c *contender.Claim, _ int, kv client.KV) {
	var r record
	if json.Unmarshal(kv.Value, &r) != nil {
		return // nothing that a client of ours has written
	}
	if r.Broken != "" {
		c.Lose(fmt.Errorf("%w by %s", ErrBroken, r.Broken))
	}
	if r.Request != nil {
		h.request(*r.Request)
	}
}

// request is for whoever receives from ReleaseRequested.
func (h *hold) request(r Request) {
	h.mu.Lock()
	defer h.mu.Unlock()
	select {
	case <-h.requests: // only the latest counts
	default:
	}
	h.requests <- r
}

// handle is the part that all handles have in common.
type handle struct {
	hold  *hold
	names []string // sorted; after reentry, a subset of the hold's
	ctx   context.Context
	end   context.CancelCauseFunc // of a reentrant lock's handle; else nil
	once  sync.Once               // counts the handle out
}

// handle returns a handle of the hold for a call of b with ctx.
func (h *hold) handle(ctx context.Context, b *bid) *handle {
	out := &handle{hold: h, names: b.names, ctx: h.claim.Context()}
	if h.bid.opts.reentrant {
		out.ctx, out.end = context.WithCancelCause(out.ctx)
		out.ctx = withValues{Context: out.ctx, values: context.WithoutCancel(ctx)}
	}
	out.ctx = h.values(out.ctx)
	return out
}

// values returns ctx with the hold and its fencing tokens.
func (h *hold) values(ctx context.Context) context.Context {
	if !h.shared {
		for _, name := range h.bid.names {
			ctx = fence.NewContext(ctx, name, h.token())
		}
	}
	return carry(ctx, h)
}

// index returns the position of one of the handle's locks among the keys of the claim.
func (h *handle) index(name string) int {
	i, _ := slices.BinarySearch(h.hold.bid.names, name)
	return i
}

// Context returns a context that lasts while the lock is held. After Release its cause is [ErrReleased]. After a loss
// the cause is a [*LostError], and it ends before another process can get the lock, unless the key was deleted by hand.
// It carries the values of Acquire's context, but not its deadline or cancellation. Except for a reader or a permit, it
// also carries the token; see [fence.FromContext].
func (h *handle) Context() context.Context { return h.ctx }

// Valid reports whether the lock can be relied on now. It is a cheap, local call; make it right before each side
// effect. The process can still be paused between the call and the effect, and only a resource that checks the token is
// safe against that.
func (h *handle) Valid() bool { return h.Remaining() > 0 }

// Remaining returns how long the lock stays valid if the cluster becomes unreachable now, or zero if it is lost or
// released. It is a cheap, local call.
func (h *handle) Remaining() time.Duration {
	if h.ctx.Err() != nil {
		return 0
	}
	return h.hold.claim.Remaining()
}

// States yields the lock's state now and after each change, and ends after [client.Lost] or when ctx is done.
// [client.Suspect] means that no renewal was acknowledged for half a TTL, so the holder should prepare to lose the
// lock. A slow loop sees only the latest state.
func (h *handle) States(ctx context.Context) iter.Seq[client.State] {
	return h.hold.claim.States(ctx, h.ctx)
}

// ReleaseRequested returns a channel that holds the latest unread request from [RequestRelease]. The holder decides
// whether to comply. The channel is never closed.
func (h *handle) ReleaseRequested() <-chan Request {
	if ofRW(h.hold.bid.title(), h.hold.claim.Key(0)) {
		h.hold.listen()
	}
	return h.hold.requests
}

// Txn starts a transaction that commits only while the lock is held, however late it arrives. Otherwise Commit returns
// [ErrLost]. A false If condition is a result, not an error.
func (h *handle) Txn() *client.GuardedTxn { return h.hold.claim.Txn() }

// Check asks the cluster whether the lock is still held. It returns nil if it was held at some point during the call,
// and [ErrLost] if it is gone.
func (h *handle) Check(ctx context.Context) error {
	return check(ctx, h.Txn(), h.hold.claim.Key(0))
}

// check commits a transaction that does nothing. Without a read, etcd would judge
// by what the member that is asked has.
func check(ctx context.Context, txn *client.GuardedTxn, key string) error {
	_, err := txn.Then(client.OpGet(key, client.CountOnly())).Commit(ctx)
	return err
}

// Release releases the lock. The handle's context ends first, before another process can get the lock. Release returns
// nil once the key is known to be deleted, or a [*LostError] if the lock was already lost. If ctx ends first, it
// returns ctx's error with [client.ErrUncertain] and continues in the background until the release is confirmed or the
// session ends. Until then no other goroutine gets the lock with this session.
//
// Release may be called repeatedly or concurrently. All calls wait for the same release, and delete only this
// acquisition's key. With [WithReentrant], only releasing the last handle releases the lock.
func (h *handle) Release(ctx context.Context) error {
	if h.end != nil && !h.last() {
		if lost := context.Cause(h.hold.claim.Context()); errors.Is(lost, ErrLost) {
			return lost
		}
		return nil
	}
	err := h.hold.claim.Release(ctx)
	if err != nil && !errors.Is(err, ErrLost) {
		return fmt.Errorf("release lock %q: %w", h.hold.bid.title(), err)
	}
	return err
}

package lock

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/grace"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
)

// hold is one acquisition of one lock, or of several together: what all its
// handles share.
type hold struct {
	target *target
	claim  *leasedkey.Claim // set before the hold is known to others
	mark   mark
	// record is the value of its keys, without the fields of a read-write lock or semaphore.
	record record
	// shared says that the token is no fencing token: it is a reader's or a permit's.
	shared bool
	// mode is that of a read-write lock, and otherwise nil.
	mode *holdMode
	// permits are those held of a semaphore.
	permits int64

	// runLease is the lease of the run that OncePer has last recorded under this hold.
	runLease atomic.Int64

	hearing  sync.Once   // starts hear, at the first ReleaseRequested
	reported atomic.Bool // the hooks and the log know of it

	mu       sync.Mutex   // protects what follows
	requests chan Request // holds the latest one
	handles  int          // that are not released; only counted if the lock is reentrant
}

// newHold returns the hold for a call with ctx in the session s.
func newHold(ctx context.Context, t *target, s *client.Session) *hold {
	r := t.recordFor(ctx)
	r.Broken.StopTime = max(s.StopTime(), grace.FromContext(ctx))
	return &hold{target: t, record: r, requests: make(chan Request, 1), handles: 1}
}

// spec says what the claim of this hold is.
func (h *hold) spec(s *client.Session, keys ...leasedkey.Key) leasedkey.Spec {
	spec := leasedkey.Spec{
		Client: h.target.client, Session: s, Scope: h.target.scope, Keys: keys, Set: len(h.target.names) > 1,
		StopTime: h.record.Broken.StopTime, Lost: h.target.lost, Released: ErrReleased, Changed: h.changed,
	}
	if h.target.opts.delay > 0 {
		spec.OnRelease, spec.Removed = h.onRelease, h.revokeMark
		spec.Delayed = true
	}
	return spec
}

// run gets the locks by enter.
func (h *hold) run(ctx context.Context, c *leasedkey.Claim, enter func(*queue, context.Context) error) (*hold, error) {
	h.claim = c
	q := &queue{claim: c, target: h.target}
	q.since.stamp(h)
	err := c.Run(ctx, func(ctx context.Context) error {
		if err := enter(q, ctx); err != nil {
			return err
		}
		q.since.acquired()
		if h.target.opts.delay == 0 {
			return nil
		}
		return h.leaveMark(ctx)
	})
	if err != nil {
		return nil, err
	}
	return h, nil
}

func (h *hold) token() fence.Token { return fence.Token(h.claim.Token()) }

// changed handles a write to one of the keys: a break or a release request.
func (h *hold) changed(c *leasedkey.Claim, _ int, kv client.KV) {
	var r record
	if json.Unmarshal(kv.Value, &r) != nil {
		return // nothing that a client of ours has written
	}
	if r.Broken.By != "" {
		reason := fmt.Errorf("%w by %s", ErrBroken, r.Broken.By)
		if r.Broken.StopTime > 0 {
			c.Evict(reason)
		} else {
			c.Lose(reason)
		}
	}
	if r.Request != nil {
		h.request(*r.Request)
	}
}

// request passes r to the channel of ReleaseRequested.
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

	parent *handle // of a WriteHeld: the handle that outlasts Downgrade, and is counted
	writes bool    // it is counted in hold.mode.writers, whose mutex protects it
}

// handle returns a handle of the hold for a call of t with ctx.
func (h *hold) handle(ctx context.Context, t *target) *handle {
	out := &handle{hold: h, names: t.names, ctx: h.claim.Context()}
	if h.target.opts.reentrant {
		out.ctx, out.end = context.WithCancelCause(out.ctx)
		out.ctx = withValues{Context: out.ctx, values: context.WithoutCancel(ctx)}
	}
	out.ctx = h.values(out.ctx)
	return out
}

// values returns ctx with the hold and its fencing tokens.
func (h *hold) values(ctx context.Context) context.Context {
	if !h.shared {
		for _, name := range h.target.names {
			ctx = fence.NewContext(ctx, name, h.token())
		}
	}
	return carry(ctx, h)
}

// index returns the position of one of the handle's locks among the keys of the claim.
func (h *handle) index(name string) int {
	i, _ := slices.BinarySearch(h.hold.target.names, name)
	return i
}

// Context returns a context that lasts while the lock is held. After Release its cause is [ErrReleased]. After a loss
// the cause is a [*LostError], and the holder has the session's stop time before another process can get the lock, unless
// an operator has used [AtOnce], deleted the key or revoked the lease. It carries the values of Acquire's context, but not its
// deadline or cancellation. Except for a reader or a permit, it also carries the token; see [fence.FromContext].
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

// ReleaseRequested returns a channel that holds the latest unread request from [RequestRelease]. The holder decides
// whether to comply. The channel is never closed.
func (h *handle) ReleaseRequested() <-chan Request {
	if h.hold.mode != nil {
		h.hold.listen()
	}
	return h.hold.requests
}

// Txn starts a transaction that commits only while the lock is held, however late it arrives. Otherwise Commit returns
// [ErrLost]. A false If condition is a result, not an error. A holder that stops after [Break] still holds the lock.
func (h *handle) Txn() *client.GuardedTxn { return h.hold.claim.Txn() }

// Check asks the cluster whether the lock is still held. It returns nil if it was held at some point during the call,
// and [ErrLost] if it is gone. It is a request.
func (h *handle) Check(ctx context.Context) error {
	return check(ctx, h.Txn(), h.hold.claim.Key(0))
}

// check commits a transaction that does nothing. Without a read, etcd would judge
// by what the member that is asked has.
func check(ctx context.Context, txn *client.GuardedTxn, key string) error {
	_, err := txn.Then(client.OpGet(key, client.CountOnly())).Commit(ctx)
	return err
}

// Release releases the lock. It is a request. The handle's context ends first, before another process can get the lock.
// Release returns nil once the key is known to be deleted, or a [*LostError] if the lock was already lost. If it gives up
// first, it returns the context's error with [client.ErrUncertain], and the release continues in the background. The
// client's next call on the lock waits for it.
//
// ctx may be the handle's own context. With one that has already ended, Release waits for a second at most.
//
// Release may be called repeatedly or concurrently. All calls wait for the same release, and delete only this
// acquisition's key. With [WithReentrant], only releasing the last handle releases the lock.
func (h *handle) Release(ctx context.Context) error {
	ctx, cancel := lifecycle.GivingUp(ctx, h.ctx, h.hold.target.client)
	defer cancel()
	return h.release(ctx)
}

// release is Release, but returns as soon as ctx has ended.
func (h *handle) release(ctx context.Context) error {
	if h.parent != nil {
		return h.parent.release(ctx)
	}
	if h.hold.mode != nil {
		defer h.hold.mode.leaveWriters(h) // after its context has ended
	}
	if h.end != nil && !h.last() {
		if lost := context.Cause(h.hold.claim.Context()); errors.Is(lost, ErrLost) {
			return lost
		}
		return nil
	}
	defer h.hold.target.client.Cleanup()() // Close stops waiting for the holder before the mark is revoked
	err := h.hold.claim.Release(ctx)
	h.hold.revokeMarkAtClose(ctx)
	if err != nil && !errors.Is(err, ErrLost) {
		return fmt.Errorf("release lock %q: %w", h.hold.target.title(), err)
	}
	return err
}

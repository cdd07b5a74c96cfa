package lock

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// RWLock is a named lock for many readers or one writer. A contender waits only for earlier ones, so neither readers
// nor writers starve.
//
// Like Lock, it has no state of its own and is safe for concurrent use. Each acquisition is a separate contender, even
// within one session.
type RWLock struct{ target *target }

// NewRW returns the named read-write lock without contacting the cluster. If the name is invalid, every call returns
// [ErrName]. With [WithDelay] or [WithBarging], every call returns [ErrOption].
//
// With [WithReentrant], a nested RLock shares a read or write lock, and a nested Lock shares a write lock. The
// lock keeps its mode until the last handle is released. A nested ULock shares nothing. Neither does a call with an
// upgradeable handle's context, so Upgrade excludes such readers like any other.
func NewRW(c *client.Client, name string, opts ...Option) *RWLock {
	return &RWLock{target: newTarget(c, rwRecipe, []string{name}, opts)}
}

// Name returns the lock's name.
func (l *RWLock) Name() string { return l.target.names[0] }

func (l *RWLock) prefix() string { return l.target.names[0] + "/" }

// RLock waits until no earlier writer is left, and takes the lock for reading. The handle's context carries no fencing
// token: a reader's can be larger than that of an upgradeable holder, whose writes it would then fence out. It is a
// wait.
//
// ctx applies only to the wait, as in [Lock.Acquire]. If it derives from the context of a live handle of the same lock,
// the caller could wait for itself, so RLock returns [ErrWouldDeadlock] instead of waiting, unless it shares that lock by
// [WithReentrant]. Other errors are those of Acquire.
func (l *RWLock) RLock(ctx context.Context) (*Held, error) {
	return l.read(l.enter(ctx, ModeRead, true))
}

// TryRLock is like RLock, but returns [ErrHeld] if a writer holds or is waiting for the lock. It never queues. It is a
// request.
func (l *RWLock) TryRLock(ctx context.Context) (*Held, error) {
	ctx, cancel := retry.Bounded(ctx, l.target.client)
	defer cancel()
	return l.read(l.enter(ctx, ModeRead, false))
}

// Lock waits until no earlier contender is left, and takes the lock for writing. In other respects it is like
// [RWLock.RLock]. It is a wait.
func (l *RWLock) Lock(ctx context.Context) (*WriteHeld, error) {
	return l.write(l.enter(ctx, ModeWrite, true))
}

// TryLock is like Lock, but returns [ErrHeld] instead of waiting. It never queues. It is a request.
func (l *RWLock) TryLock(ctx context.Context) (*WriteHeld, error) {
	ctx, cancel := retry.Bounded(ctx, l.target.client)
	defer cancel()
	return l.write(l.enter(ctx, ModeWrite, false))
}

// ULock waits until no earlier writer or upgradeable contender is left, and takes the lock for reading with the right
// to upgrade. In other respects it is like [RWLock.RLock]. It is a wait.
func (l *RWLock) ULock(ctx context.Context) (*UpgradeableHeld, error) {
	return l.upgradeable(l.enter(ctx, ModeUpgradeable, true))
}

// Do is [Lock.Do] with the write lock. fn's context does not end at [WriteHeld.Downgrade]. It is a wait.
func (l *RWLock) Do(ctx context.Context, fn func(ctx context.Context, w *WriteHeld) error) error {
	w, err := l.Lock(ctx)
	if err != nil {
		return err
	}
	return w.whole.do(ctx, func(ctx context.Context) error { return fn(ctx, w) })
}

// RDo is [Lock.Do] with the read lock. It is a wait.
func (l *RWLock) RDo(ctx context.Context, fn func(ctx context.Context, h *Held) error) error {
	h, err := l.RLock(ctx)
	if err != nil {
		return err
	}
	return h.do(ctx, func(ctx context.Context) error { return fn(ctx, h) })
}

// Inspect returns the holders and waiters at one revision, including etcd's clients. It is a request.
//
// Errors include [ErrName] and [ErrConflict].
func (l *RWLock) Inspect(ctx context.Context) (Info, error) {
	ctx, cancel := retry.Bounded(ctx, l.target.client)
	defer cancel()
	info, err := l.inspect(ctx)
	if err != nil {
		return Info{}, fmt.Errorf("inspect lock %q: %w", l.Name(), err)
	}
	return info, nil
}

func (l *RWLock) inspect(ctx context.Context) (Info, error) {
	if l.target.err != nil {
		return Info{}, l.target.err
	}
	reads := make([]client.Op, 0, 4)
	for _, part := range l.parts(ModeWrite) {
		reads = append(reads, client.OpGet(part, client.Prefix(), client.Ascending(client.ByCreateRevision), client.Limit(inspectMax)))
	}
	requests := client.OpGet(requestPrefix(l.Name()), client.Prefix(), client.Limit(inspectMax))
	res, err := l.target.client.Txn().Then(append(reads, l.readStrangers(), requests)...).Commit(ctx)
	if err != nil {
		return Info{}, err
	}
	var other *ConflictError
	err = l.strangers(ctx, res.Results[len(reads)].Get, res.Revision)
	if data := errors.As(err, &other) && other.Recipe == layout.Unknown; err != nil && !data {
		return Info{}, err
	}
	info := Info{Name: l.Name(), Revision: res.Revision}
	var kvs []client.KV
	for _, r := range res.Results[:len(reads)] {
		kvs = append(kvs, r.Get.KVs...)
		info.More = info.More || r.Get.More
	}
	asked := make(map[string][]byte)
	for _, kv := range res.Results[len(reads)+1].Get.KVs {
		asked[kv.Key] = kv.Value
	}
	newest, _ := l.rwKeys(kvs, anyRevision) // data is left out
	owners := make(map[string]client.KV, len(kvs))
	for _, kv := range kvs {
		owners[kv.Key] = kv
	}
	for i := len(newest) - 1; i >= 0; i-- {
		c := contenderOf(owners[newest[i].key])
		c.Mode = newest[i].mode
		if r := new(Request); json.Unmarshal(asked[requestKey(l.Name(), c.Token)], r) == nil {
			c.Request = r
		}
		if _, waits := blocker(c.Mode, newest[i+1:]); waits {
			info.Waiters = append(info.Waiters, c)
		} else {
			info.Holders = append(info.Holders, c)
		}
	}
	return info, nil
}

// enter acquires the lock in the mode m; if wait is false, only if that need not wait.
func (l *RWLock) enter(ctx context.Context, m Mode, wait bool) (*Held, error) {
	h, err := l.target.observed(ctx, rwRecipe, wait, func(ctx context.Context) (*hold, error) {
		h, err := l.target.inSession(ctx, wait, func(s *client.Session) (*hold, error) { return l.claim(ctx, s, m, wait) })
		return h, l.target.wrap(err)
	})
	if err != nil {
		return nil, err
	}
	return &Held{h.handle(ctx, l.target)}, nil
}

func (l *RWLock) claim(ctx context.Context, s *client.Session, m Mode, wait bool) (*hold, error) {
	if h := l.reenter(ctx, s, m); h != nil {
		return h, nil
	}
	var err error
	for err == nil {
		h := newHold(ctx, l.target, s)
		h.mode = &holdMode{mode: m}
		h.shared = m == ModeRead
		var c *leasedkey.Claim
		spec := h.spec(s, l.newKey(h, s, m))
		spec.OnRelease = l.onRelease
		if c, err = leasedkey.Take(ctx, spec); err != nil {
			break
		}
		h.claim = c
		q := &rwQueue{lock: l, claim: c, mode: m, again: l.heldBy(ctx)}
		if wait {
			err = c.Run(ctx, func(ctx context.Context) error { return leasedkey.Join(ctx, c, q) })
		} else {
			err = c.Run(ctx, q.seize)
		}
		if err == nil {
			if m == ModeWrite {
				h.mode.beginWriting(c.Token())
			}
			return h, nil
		}
		if errors.Is(err, errPositionUnknown) {
			err = nil // join the queue again, with another key
		}
	}
	return nil, err
}

// reenter returns the hold that ctx carries and that a call for the mode m can share, with one more handle counted, or nil.
func (l *RWLock) reenter(ctx context.Context, s *client.Session, m Mode) *hold {
	if !l.target.opts.reentrant {
		return nil
	}
	for c := innermost(ctx); c != nil; c = c.outer {
		h := c.hold
		sameNamespace := h.target.client.Prefix() == l.target.client.Prefix()
		if !l.isHeldIn(h) || !h.target.opts.reentrant || h.claim.Session() != s || !sameNamespace {
			continue
		}
		if !h.mode.isSharedWith(ctx) {
			continue
		}
		if m == ModeRead && h.join() || m == ModeWrite && h.mode.joinWriters(h) {
			return h
		}
	}
	return nil
}

// isHeldIn reports whether h is a live hold of this lock.
func (l *RWLock) isHeldIn(h *hold) bool {
	return h.mode != nil && l.target.overlap(h.target) > 0 && h.claim.Context().Err() == nil
}

// onRelease deletes a request that was made to the holder.
func (l *RWLock) onRelease(c *leasedkey.Claim) []client.Op {
	return []client.Op{client.OpDelete(requestKey(l.Name(), fence.Token(c.Token())))}
}

// heldBy says whether ctx comes from a handle of this lock that is still held.
func (l *RWLock) heldBy(ctx context.Context) bool {
	for c := innermost(ctx); c != nil; c = c.outer {
		if l.isHeldIn(c.hold) {
			return true
		}
	}
	return false
}

func (l *RWLock) read(h *Held, err error) (*Held, error) { return h, err }

func (l *RWLock) write(h *Held, err error) (*WriteHeld, error) {
	if err != nil {
		return nil, err
	}
	return newWriteHeld(l, h), nil
}

func (l *RWLock) upgradeable(h *Held, err error) (*UpgradeableHeld, error) {
	if err != nil {
		return nil, err
	}
	return &UpgradeableHeld{Held: h, lock: l, mode: h.hold.mode}, nil
}

// recordIn returns the value of a read-write lock's key in the mode m.
func (h *hold) recordIn(m Mode) record {
	r := h.record
	r.Mode = m.String()
	return r
}

// newKey returns a key that no other call uses: a session may have several.
func (l *RWLock) newKey(h *hold, s *client.Session, m Mode) leasedkey.Key {
	dir := layout.WritersDir
	if m == ModeRead {
		dir = layout.ReadersDir
	}
	return leasedkey.Key{Name: l.Name() + dir + ownKey(s), Value: h.recordIn(m).encode()}
}

// ownKey names a contender of a session that may have several.
func ownKey(s *client.Session) string {
	return layout.NumberedID(int64(s.ID()), leasedkey.Serial())
}

package lock

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/holder"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// holdMode is the mode that a lock is held in, which all handles of one acquisition
// share.
type holdMode struct {
	mu   sync.Mutex // protects what follows; taken before the hold's
	mode Mode
	// writers counts the write handles that are neither released nor downgraded. Only reentry makes it more than one.
	writers int
	changed client.Revision // the key's last change, once it is held for writing
}

// upgradedKey marks the contexts that derive from the write handle of an upgrade.
type upgradedKey struct{ mode *holdMode }

// isSharedWith reports whether a nested call with ctx may share the hold. An upgrade excludes all calls but those nested in
// its write handle, so a reader under an upgradeable handle needs its own key.
func (h *holdMode) isSharedWith(ctx context.Context) bool {
	mode := h.now()
	return mode == ModeRead || mode == ModeWrite || ctx.Value(upgradedKey{h}) != nil
}

// beginWriting counts the first write handle.
func (h *holdMode) beginWriting(changed client.Revision) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.writers = 1
	h.changed = changed
}

// joinWriters counts one more write handle of the hold, if that has one.
func (h *holdMode) joinWriters(of *hold) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.writers == 0 || !of.join() {
		return false
	}
	h.writers++
	return true
}

// leaveWriters counts a handle out, if it writes.
func (h *holdMode) leaveWriters(of *handle) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if of.writes {
		of.writes = false
		h.writers--
	}
}

// endWriting counts the last write handle out. It reports false, and changes nothing, if another handle writes.
func (h *holdMode) endWriting(of *handle) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if of.writes && h.writers == 1 {
		of.writes = false
		h.writers = 0
	}
	return h.writers == 0
}

// become changes the mode, if it is the one that is expected.
func (h *holdMode) become(from, to Mode) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mode != from {
		return false
	}
	h.mode = to
	return true
}

func (h *holdMode) now() Mode {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mode
}

// WriteHeld is a read-write lock held for writing. It adds Downgrade to the methods of [Held].
//
// Its transactions and guard succeed only while it is exclusive: a transaction sent before Downgrade that arrives after
// it fails. They also fail as soon as [Break] is called, unlike those of other holders.
type WriteHeld struct {
	*Held
	lock    *RWLock
	mode    *holdMode
	alone   Mode            // the mode that makes it so
	whole   *Held           // the acquisition, which goes on after Downgrade
	changed client.Revision // the key's last change
	end     context.CancelCauseFunc
}

// newWriteHeld returns the write handle that beginWriting or joinWriters has counted.
func newWriteHeld(l *RWLock, h *Held) *WriteHeld {
	mode := h.hold.mode
	mode.mu.Lock()
	defer mode.mu.Unlock()
	h.writes = true
	w := &WriteHeld{lock: l, mode: mode, alone: mode.mode, whole: h, changed: mode.changed}
	ctx, cancel := context.WithCancelCause(h.ctx)
	w.Held, w.end = &Held{&handle{hold: h.hold, names: h.names, ctx: ctx, parent: h.handle}}, cancel
	return w
}

// Guard returns a condition that is true exactly while the lock is held for writing. See [Held.Guard].
func (w *WriteHeld) Guard() client.Compare {
	return client.ModRevision(w.Key()).Equal(w.changed).In(w.lock.target.client).AsHold()
}

// Txn starts a transaction that commits only while the lock is held for writing. See [Held.Txn].
func (w *WriteHeld) Txn() *client.GuardedTxn {
	lost := w.hold.claim.Ended()
	if errors.Is(context.Cause(w.ctx), ErrDowngraded) {
		lost = w.lock.target.lost(leasedkey.Loss{Token: w.hold.claim.Token(), Reason: ErrDowngraded})
	}
	return w.lock.target.client.Guarded(lost, w.Guard())
}

// Check asks the cluster whether the lock is still held for writing. See [Held.Check]. It is a request.
func (w *WriteHeld) Check(ctx context.Context) error { return check(ctx, w.Txn(), w.Key()) }

// Downgrade turns the write lock into a read lock and returns the reader's handle. The key, queue position and token
// stay the same, so no other writer gets in between. Unlike another reader's, the handle's context keeps the token,
// which is smaller than that of every later writer. It is a request.
//
// The writer's context ends first, with [ErrDowngraded], and its transactions fail from then on. Releasing either
// handle releases the lock. As for Release, ctx may be the writer's context.
//
// Errors include [ErrMode] if it is already downgraded or another handle shares it for writing, [ErrLost] and ctx's error.
// After [client.ErrUncertain], call it again.
func (w *WriteHeld) Downgrade(ctx context.Context) (*Held, error) {
	ctx, stop := lifecycle.GivingUp(ctx, w.ctx, w.lock.target.client)
	defer stop()
	ctx, cancel := retry.Bounded(ctx, w.lock.target.client)
	defer cancel()
	if w.mode.now() != w.alone {
		return nil, fmt.Errorf("downgrade lock %q: %w", w.Name(), ErrMode)
	}
	if !w.mode.endWriting(w.whole.handle) {
		return nil, fmt.Errorf("downgrade lock %q: %w: another handle shares it for writing; release that first", w.Name(), ErrMode)
	}
	w.end(ErrDowngraded)
	if err := w.hold.claim.Rewrite(ctx, 0, w.hold.recordIn(ModeRead).encode()); err != nil {
		return nil, fmt.Errorf("downgrade lock %q: %w", w.Name(), err)
	}
	w.mode.become(w.alone, ModeRead)
	return w.whole, nil
}

// UpgradeableHeld is a read lock that can become a write lock without being released. There is at most one at a time.
// It adds Upgrade to the methods of [Held].
type UpgradeableHeld struct {
	*Held
	lock *RWLock
	mode *holdMode
}

// Upgrade blocks new readers, waits for the current ones to release, and returns the writer's handle. No other writer
// gets in between, so what was read is still valid. The token stays the same, and is larger than every earlier
// writer's. It is a wait.
//
// If Upgrade fails or gives up, the lock becomes upgradeable again and readers are readmitted. That continues in the
// background after ctx has ended, and the client's next call on the lock waits for it. If the cluster refuses it, the lock
// is given up and its context ends.
//
// The upgradeable handle and its context remain valid. After [WriteHeld.Downgrade] the lock cannot be upgraded again.
//
// Errors include [ErrMode] if the lock is upgraded, being upgraded or downgraded, [ErrWouldDeadlock] if ctx ends with a
// reader's hold of it, [ErrLost], ctx's error, and the client's permanent errors.
func (u *UpgradeableHeld) Upgrade(ctx context.Context) (*WriteHeld, error) {
	scope := u.lock.target.scope
	err := retry.Wait(ctx, u.lock.target.client, func() error { return scope.Settle(ctx) })
	if err != nil {
		return nil, fmt.Errorf("upgrade lock %q: %w", u.Name(), err)
	}
	if lost := context.Cause(u.ctx); errors.Is(lost, ErrLost) { // possibly by an upgrade that could not be undone
		return nil, fmt.Errorf("upgrade lock %q: %w", u.Name(), lost)
	}
	if u.waitsForItself(ctx) {
		return nil, fmt.Errorf("upgrade lock %q: %w as a reader; release that handle first", u.Name(), ErrWouldDeadlock)
	}
	if !u.mode.become(ModeUpgradeable, ModeUpgraded) {
		return nil, fmt.Errorf("upgrade lock %q: %w", u.Name(), ErrMode)
	}
	var changed client.Revision
	var written bool
	observedUpgrade := func() {
		wait := rwRecipe.Wait(ctx, u.lock.target.client, u.Name())
		changed, written, err = u.upgrade(ctx)
		err = wait.End(err)
	}
	callback.UndoOnPanic(observedUpgrade, func() { _ = scope.Start(u.revert).Wait(ctx) })
	if errors.Is(err, client.ErrNoSpace) && !errors.Is(err, client.ErrUncertain) && !written {
		u.mode.become(ModeUpgraded, ModeUpgradeable) // a revert would be refused too, and lose the lock
	} else if err != nil {
		_ = scope.Start(u.revert).Wait(ctx) // the caller needs the upgrade's error
	}
	if err != nil {
		return nil, fmt.Errorf("upgrade lock %q: %w", u.Name(), err)
	}
	u.mode.beginWriting(changed)
	w := newWriteHeld(u.lock, u.Held)
	w.ctx = context.WithValue(w.ctx, upgradedKey{u.mode}, true)
	return w, nil
}

// waitsForItself reports whether ctx ends with another hold of the lock, and so before an upgrade with it can succeed.
func (u *UpgradeableHeld) waitsForItself(ctx context.Context) bool {
	for c := innermost(ctx); c != nil; c = c.outer {
		h := c.hold
		sameClient := *h.claim.Session().Client() == *u.hold.claim.Session().Client()
		if h != u.hold && sameClient && u.lock.isHeldIn(h) && holder.EndsWith(ctx, c) {
			return true
		}
	}
	return false
}

func (u *UpgradeableHeld) upgrade(ctx context.Context) (changed client.Revision, written bool, err error) {
	ctx, cancel := ctxjoin.WithCancelCause(ctx, u.ctx)
	defer cancel(nil)
	w := &upgrade{lock: u.lock, claim: u.hold.claim, value: u.hold.recordIn(ModeUpgraded).encode()}
	if err := w.write(ctx); err != nil {
		return 0, false, err
	}
	err = leasedkey.Await(ctx, u.hold.claim, w, nil)
	return w.since, true, err
}

// revert undoes an upgrade. It tries for as long as the lock is held.
func (u *UpgradeableHeld) revert(context.Context) {
	if err := u.hold.claim.Rewrite(u.hold.claim.Context(), 0, u.hold.recordIn(ModeUpgradeable).encode()); err != nil {
		u.hold.claim.Abort(err)
		return
	}
	u.mode.become(ModeUpgraded, ModeUpgradeable)
}

// upgrade is the rule of an upgradeable holder that waits for the readers to release.
type upgrade struct {
	lock    *RWLock
	claim   *leasedkey.Claim
	value   []byte          // of the upgraded key
	since   client.Revision // the upgrade; zero until it is known
	sharers []rwKey         // who had the lock at that revision
}

func (w *upgrade) write(ctx context.Context) error {
	return w.claim.Rewrite(ctx, 0, w.value)
}

// Reads reads all contenders. Readers who came later are among them, and so are
// those who have been let in meanwhile, but not any that has the lock and is not
// one of the sharers.
func (w *upgrade) Reads(client.Revision) []client.Op {
	ops := []client.Op{client.OpGet(w.claim.Key(0))}
	for _, part := range w.lock.parts(ModeWrite) {
		ops = append(ops, client.OpGet(part, client.Prefix()))
	}
	return ops
}

// Blocker returns the end of a sharer that is still there.
func (w *upgrade) Blocker(ctx context.Context, v leasedkey.View) (*leasedkey.Wait, error) {
	me := v.Results[0].Get.KVs[0]
	now := append(v.Results[1].Get.KVs, v.Results[2].Get.KVs...)
	if w.since != me.ModRevision {
		if err := w.begin(ctx, me, v.Revision, now); err != nil {
			return nil, err
		}
	}
	there := make(map[string]bool, len(now))
	for _, kv := range now {
		there[kv.Key] = true
	}
	for _, s := range w.sharers {
		if there[s.key] {
			wait := leasedkey.Deletion(s.key)
			wait.Obstacle = textObstacle("the lock is held by a reader")
			return wait, nil
		}
	}
	return nil, nil
}

// begin finds out whom to wait for, given the contenders at a revision, at or
// after the upgrade.
func (w *upgrade) begin(ctx context.Context, me client.KV, rev client.Revision, kvs []client.KV) error {
	if rev != me.ModRevision {
		kvs = nil
		for _, part := range w.lock.parts(ModeWrite) {
			res, err := w.claim.Get(ctx, part, client.Prefix(), client.AtRevision(me.ModRevision))
			if errors.Is(err, client.ErrCompacted) {
				if err := w.write(ctx); err != nil { // and so have a later revision
					return err
				}
				return leasedkey.ErrStale
			}
			if err != nil {
				return err
			}
			kvs = append(kvs, res.KVs...)
		}
	}
	w.since = me.ModRevision
	all, _ := w.lock.rwKeys(kvs, anyRevision) // data blocks no contender
	w.sharers = sharers(rwKey{key: me.Key, created: me.CreateRevision}, all)
	return nil
}

package lock

import (
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

const (
	// A mark is renewed as often as this in a TTL of the session.
	markRenewals = 3
	// markTimeout bounds one renewal of a mark, whatever the client's RequestTimeout is.
	markTimeout = 5 * time.Second
)

// mark records that a lock with WithDelay is held. It is a key with a lease
// that outlives the session's by the delay: after a clean end it is deleted
// together with the holder's key, and otherwise it stays until its lease has
// ended, by the server's clock, even if no contender is waiting.
type mark struct {
	lease client.LeaseID // set before left is
	left  atomic.Bool    // the mark has been, or is being, put
}

// markRecord is the value of a mark.
type markRecord struct {
	Token  fence.Token    `json:"token"`
	Owner  string         `json:"owner,omitempty"`  // only if it is an identity
	Digest string         `json:"digest,omitempty"` // of an owner that was truncated
	Lease  client.LeaseID `json:"lease"`            // of the holder's session
	// Process is the holder's ProcessID, if it has an Owner. It may be absent even then.
	Process string `json:"process,omitempty"`
}

// readMarks reads the marks of the names, if they count.
func (t *target) readMarks() []client.Op {
	if t.opts.delay == 0 {
		return nil
	}
	ops := make([]client.Op, len(t.names))
	for i, name := range t.names {
		ops[i] = client.OpGet(name + layout.DelaySuffix)
	}
	return ops
}

// readableMarks are the conditions that a write with readMarks needs.
func (t *target) readableMarks() []client.Compare {
	if t.opts.delay == 0 {
		return nil
	}
	conditions := make([]client.Compare, len(t.names))
	for i, name := range t.names {
		conditions[i] = leasedkey.Readable(name + layout.DelaySuffix)
	}
	return conditions
}

// noMarks are the conditions that there are none.
func (t *target) noMarks() []client.Compare {
	if t.opts.delay == 0 {
		return nil
	}
	conditions := make([]client.Compare, len(t.names))
	for i, name := range t.names {
		conditions[i] = client.Missing(name + layout.DelaySuffix)
	}
	return conditions
}

// sameMarks are the conditions that the marks are those that were found, or a
// HeldError if one of them is not ours.
func (t *target) sameMarks(ctx context.Context, found []client.OpResult) ([]client.Compare, error) {
	left, err := t.foreignMark(ctx, found)
	if err != nil {
		return nil, err
	}
	if left != nil {
		return nil, &HeldError{Name: left.Key[:len(left.Key)-len(layout.DelaySuffix)], Delayed: true}
	}
	conditions := make([]client.Compare, len(found))
	for i, r := range found {
		var rev client.Revision
		if len(r.Get.KVs) > 0 {
			rev = r.Get.KVs[0].ModRevision
		}
		conditions[i] = client.ModRevision(t.names[i] + layout.DelaySuffix).Equal(rev)
	}
	return conditions, nil
}

// foreignMark returns the first mark that is to be waited for, of those that
// were found when no older key was left: those of holders that ended without a
// release. One that another process with our owner has left is not, if that
// process's lease is gone: we are its restart.
func (t *target) foreignMark(ctx context.Context, found []client.OpResult) (*client.KV, error) {
	for _, r := range found {
		if len(r.Get.KVs) == 0 {
			continue
		}
		kv := &r.Get.KVs[0]
		var m markRecord
		if json.Unmarshal(kv.Value, &m) != nil || !t.opts.named || m.Owner != t.opts.owner || m.Digest != t.opts.digest ||
			m.Process == ProcessID() {
			return kv, nil
		}
		err := retry.Do(ctx, func() error { _, err := t.client.TimeToLive(ctx, m.Lease); return err })
		switch {
		case err == nil:
			return kv, nil
		case !errors.Is(err, client.ErrLeaseNotFound):
			return nil, err
		}
	}
	return nil, nil
}

// leaveMark puts the marks; the locks are ours already. From then on they are renewed.
func (h *hold) leaveMark(ctx context.Context) error {
	ctx = client.WithReserve(ctx)
	session := h.claim.Session()
	// The mark must outlive the key by the delay, although its last renewal may
	// be older than that of the session by the time between two, and one more
	// that failed.
	ttl := session.TTL()
	var granted client.LeaseInfo
	err := retry.Do(ctx, func() (err error) {
		granted, err = h.target.client.Grant(ctx, ttl+h.target.opts.delay+2*ttl/markRenewals)
		return err
	})
	if err != nil {
		return err
	}
	h.mark.lease = granted.ID
	h.mark.left.Store(true)
	_ = session.Client().Go(func(context.Context) { h.renewMark() }) // fails only after Close, which has ended the hold
	m := markRecord{Token: fence.Token(h.claim.Token()), Lease: session.ID()}
	if h.target.opts.named {
		m.Owner = h.target.opts.owner
		m.Digest = h.target.opts.digest
		m.Process = ProcessID()
	}
	value, err := json.Marshal(m)
	if err != nil {
		return err
	}
	puts := make([]client.Op, len(h.target.names))
	for i, name := range h.target.names {
		puts[i] = client.OpPut(name+layout.DelaySuffix, value, client.WithLease(granted.ID))
	}
	// It can be repeated: it has no effect once our key is gone.
	return retry.Do(ctx, func() error {
		_, err := h.claim.Txn().Then(puts...).Commit(ctx)
		return err
	})
}

// onRelease deletes the marks together with the keys.
func (h *hold) onRelease(*leasedkey.Claim) []client.Op {
	if !h.mark.left.Load() {
		return nil
	}
	ops := make([]client.Op, len(h.target.names))
	for i, name := range h.target.names {
		ops[i] = client.OpDelete(name + layout.DelaySuffix)
	}
	return ops
}

// revokeMark revokes the marks' lease after a release. After a loss, it must expire.
func (h *hold) revokeMark(ctx context.Context) {
	if !h.mark.left.Load() {
		return
	}
	// If this fails, an empty lease runs out a little later.
	_ = h.target.client.Revoke(ctx, h.mark.lease)
}

// renewMark renews the marks' lease until the hold ends. If the session has ended it, the marks are renewed with the session's
// lease until the holder releases the lock.
func (h *hold) renewMark() {
	session := h.claim.Session()
	ctx, cancel := ctxjoin.WithCancel(session.RenewalContext(), h.claim.Released())
	defer cancel()
	defer context.AfterFunc(h.claim.Context(), func() {
		if session.Err() == nil {
			cancel()
		}
	})()
	renew(ctx, session.TTL()/markRenewals, func(ctx context.Context) error {
		_, err := h.target.client.KeepAliveOnce(ctx, h.mark.lease)
		return err
	})
}

// endedByClose reports whether Client.Close has ended the hold.
func (h *hold) endedByClose() bool {
	return errors.Is(context.Cause(h.claim.Context()), client.ErrClosed)
}

// revokeMarkAtClose makes a release count as clean although Client.Close has ended the hold first.
func (h *hold) revokeMarkAtClose(ctx context.Context) {
	lease := h.claim.Session().LeaseContext()
	if !h.mark.left.Load() || !h.endedByClose() || lease.Err() != nil {
		return
	}
	task := lifecycle.For(h.target.client, h.target.names...).Start(func(context.Context) { h.revokeMark(lease) })
	_ = task.Wait(ctx) // Release reports the loss
}

// renew calls once at the end of each period, and soon again when that has failed,
// until ctx ends. A lease that was revoked by hand is not asked for sooner.
func renew(ctx context.Context, every time.Duration, once func(context.Context) error) {
	for backoff.Sleep(ctx, every) {
		_ = retry.Always(ctx, nil, func() error { // fails only when the claim or the client ends
			attempt, cancel := context.WithTimeout(ctx, markTimeout)
			defer cancel()
			if err := once(attempt); !errors.Is(err, client.ErrLeaseNotFound) {
				return err
			}
			return nil
		})
	}
}

package lock

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

// sinceTolerance is by how much the stored time of an acquisition may be too early.
const sinceTolerance = time.Second

// sinceMax is the last stored time that RFC 3339 can express in every time zone: the start of the year 9999.
const sinceMax = 253370764800

// errNoEdit means that a key is to stay as it is.
var errNoEdit = errors.New("key needs no edit")

// sinceKeeper keeps the time of acquisition in the keys of a Lock or a set true, without a write in a handover.
//
// A key is created with the current time. That is right for a contender that gets the lock within sinceTolerance, and
// such a contender writes nothing more. A waiter writes nothing either. After a longer wait, a contender that has held the
// lock for sinceTolerance writes the time of its grant, in the background. Until then its key has the start of the wait.
type sinceKeeper struct {
	hold    *hold
	created time.Time
	granted chan time.Time // gets the time of the grant; nil until the goroutine starts
}

// stamp gives the keys, which do not exist yet, the current time.
func (k *sinceKeeper) stamp(h *hold) {
	k.hold = h
	k.created = time.Now()
	r := h.record
	r.Broken.Since = k.created.Unix()
	h.claim.SetValue(r.encode())
}

// waits notes that the keys exist, and that the lock is not free. It is called by the goroutine that acquires.
func (k *sinceKeeper) waits() {
	if k.granted == nil {
		k.granted = make(chan time.Time, 1)
		k.hold.claim.Go(k.correct)
	}
}

// acquired notes the grant. It is called by the goroutine that acquires.
func (k *sinceKeeper) acquired() {
	now := time.Now()
	if k.granted != nil {
		k.granted <- now
	} else if now.Sub(k.created) > sinceTolerance { // the lock was free, but the cluster was slow
		k.hold.claim.Go(func(ctx context.Context) { k.write(ctx, now.Unix()) })
	}
}

// correct replaces the time of creation if the wait is long. ctx ends with the claim.
func (k *sinceKeeper) correct(ctx context.Context) {
	select {
	case <-ctx.Done():
	case at := <-k.granted:
		if at.Sub(k.created) > sinceTolerance && backoff.Sleep(ctx, sinceTolerance-time.Since(at)) {
			k.write(ctx, at.Unix())
		}
	}
}

// write sets the time in all keys. The time is only for display, so errors are ignored.
func (k *sinceKeeper) write(ctx context.Context, since int64) {
	claim := k.hold.claim
	change := func(old []byte) ([]byte, error) { return withSince(old, since) }
	for i := range k.hold.target.names {
		own := Contender{Key: claim.Key(i), Token: k.hold.token()}
		for range editTries {
			err := putOnce(ctx, claim.Client(), own, own.Key, client.KeepLease(), change)
			if !errors.Is(err, client.ErrConflict) {
				break
			}
		}
	}
}

// withSince returns a key's value with another time of acquisition. It leaves a broken contender alone, and a holder
// with a release request, which would receive the request again.
func withSince(value []byte, since int64) ([]byte, error) {
	r := recordOf(client.KV{Value: value})
	if r.Broken.By != "" || r.Request != nil {
		return nil, errNoEdit
	}
	r.Broken.Since = since
	return edited(value, "broken", r.Broken)
}

// heldSince returns the time in a record, or the zero time.
func (r record) heldSince() time.Time {
	if r.Broken.Since <= 0 || r.Broken.Since > sinceMax {
		return time.Time{}
	}
	return time.Unix(r.Broken.Since, 0)
}

// splitQueue returns the holder and the waiters among a Lock's contenders, of which the oldest is first.
func splitQueue(contenders []Contender) (holders, waiters []Contender) {
	waiters = contenders[1:]
	for i := range waiters {
		waiters[i].Since = time.Time{} // the key of a new waiter still has the time of its creation
	}
	return contenders[:1:1], waiters
}

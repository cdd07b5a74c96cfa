package lock

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// noticeDelay is the time that a notice gets to reach the holder, whose stop time begins then. A holder that has received
// it deletes its key itself, so only a holder that does not respond makes Break wait this much longer.
const noticeDelay = 500 * time.Millisecond

// BreakOption is an option of [Break].
type BreakOption func(*breaker)

// AtOnce makes Break give the holder no time to stop, and also ends the stop time of an earlier Break. The next holder can
// then run beside the old one. Break is then a request.
func AtOnce() BreakOption { return func(b *breaker) { b.atOnce = true } }

// Break takes a lock, read-write lock or semaphore away from the holder or waiter with token t. It notifies the holder,
// whose context ends with [ErrBroken]. The next holder starts as soon as that one has released the lock, or when its own
// stop time has passed since the notice, whether it hangs, is cut off or is dead. Break returns nil when the key is gone.
// Try [RequestRelease] first.
//
// Break is a request, followed by a wait for the holder's stop time, and by another request if the key is still there. The
// client's RequestTimeout does not limit the wait. If ctx ends during it, the error matches [client.ErrUncertain]: the
// holder still stops and deletes its key, or else its lease ends. Calling Break again is safe.
//
// While the holder stops, its transactions still commit, except those of a read-write lock's writer. A holder that is
// paused or cut off may not receive the notice in time, so only fencing keeps it from working beside the next one.
//
// A holder that cannot be notified loses its key at once, with [ErrDeleted]. That applies to etcd's clients, and on a full
// store that has no reserve left.
//
// Errors include [ErrNotHeld] if no contender has the token, [ErrName] and [ErrConflict].
func Break(ctx context.Context, c *client.Client, name string, t fence.Token, opts ...BreakOption) error {
	b := &breaker{client: c, name: name, token: t}
	for _, opt := range opts {
		opt(b)
	}
	var wait client.Wait
	if !b.atOnce {
		wait = c.BeginWait(ctx)
	}
	err := wait.End(b.run(ctx))
	if err == nil {
		return nil
	}
	if b.notified && !errors.Is(err, client.ErrUncertain) {
		err = fmt.Errorf("%w: %w", client.ErrUncertain, err)
	}
	return fmt.Errorf("break lock %q: %w", name, err)
}

// breakState is the field "broken" of a contender's record. The contender writes its stop time there, and Break adds By.
// With By and without a stop time, it is stored as a string, and means that the key is being deleted.
//
// The stop time, the time of acquisition and the tally have no fields of their own, because readers take a record with an unknown
// field for a program's data.
type breakState struct {
	By       string        `json:"by,omitempty"`
	StopTime time.Duration `json:"stop_time"`
	Since    int64         `json:"since,omitempty"` // in Unix seconds; see sinceKeeper
	Tally    tally         `json:"tally,omitzero"`  // of a semaphore's holder that has waited, with its own permits
}

// notice returns the value that Break stores. A contender never stores the string, so it needs no slower json.Marshaler.
func (s breakState) notice() any {
	if s.StopTime <= 0 {
		return s.By
	}
	return s
}

// UnmarshalJSON implements json.Unmarshaler. It ignores any other value, so that the rest of the record is decoded.
func (s *breakState) UnmarshalJSON(data []byte) error {
	if data[0] == '"' {
		return json.Unmarshal(data, &s.By)
	}
	type withoutMethods breakState
	_ = json.Unmarshal(data, (*withoutMethods)(s))
	return nil
}

// breaker is one call of Break.
type breaker struct {
	client *client.Client
	name   string
	token  fence.Token
	atOnce bool

	key      string        // the contender's, once it is found
	notified bool          // the contender may have a notice, and then deletes its key itself
	stopTime time.Duration // of the notice; zero if the key is to be deleted at once
}

func (b *breaker) run(ctx context.Context) error {
	err := b.notify(ctx)
	switch {
	case errors.Is(err, ErrNotHeld) && b.key != "":
		return nil // the key is gone, possibly after an attempt whose response was lost
	case errors.Is(err, client.ErrNoSpace):
		b.client.Logger().WarnContext(loglimit.Essential(),
			"the store is full, so a broken lock is deleted at once, without notifying its holder", "lock", b.name, "err", err)
	case err != nil && !errors.Is(err, ErrUnreachable):
		return err
	}
	if b.stopTime > 0 {
		if b.awaitHolder(ctx) {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("the holder was notified, and has %v to stop: %w", b.stopTime, retry.GaveUp(ctx, b.client))
		}
	}
	return b.delete(ctx)
}

// notify finds the contender, and writes the notice into its key.
func (b *breaker) notify(ctx context.Context) error {
	ctx, cancel := retry.Bounded(ctx, b.client)
	defer cancel()
	var err error
	for range editTries {
		err = b.notifyOnce(ctx)
		// etcd may apply a write that it refuses for its quota, so the key is read once more.
		if errors.Is(err, client.ErrNoSpace) && errors.Is(err, client.ErrUncertain) && !b.notified {
			b.notified = true
			continue
		}
		if !errors.Is(err, client.ErrConflict) {
			break
		}
	}
	return err
}

// notifyOnce returns client.ErrConflict if another client has written the key meanwhile.
func (b *breaker) notifyOnce(ctx context.Context) error {
	kv, err := find(ctx, b.client, b.name, b.token)
	if err != nil {
		return err
	}
	b.key = kv.Key
	stored := recordOf(kv).Broken
	broken := stored
	if broken.By == "" {
		broken.By = defaultOwner()
	}
	if b.atOnce {
		broken.StopTime = 0
	}
	if broken != stored {
		if err := edit(ctx, b.client, contenderOf(kv), "broken", broken.notice()); err != nil {
			return err
		}
	}
	b.notified = true
	b.stopTime = broken.StopTime
	return nil
}

// awaitHolder reports whether the key is deleted within the holder's stop time.
func (b *breaker) awaitHolder(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, forever.Cap(b.stopTime)+noticeDelay)
	defer cancel()
	return leasedkey.AwaitDeletion(ctx, b.client, b.key, client.Revision(b.token))
}

// delete deletes the contender's key, and a release request to it.
func (b *breaker) delete(ctx context.Context) error {
	ctx, cancel := retry.Bounded(ctx, b.client)
	defer cancel()
	request := client.OpDelete(requestKey(b.name, b.token))
	return retry.Do(ctx, func() error {
		_, err := b.client.Txn().
			If(client.CreateRevision(b.key).Equal(client.Revision(b.token))).
			Then(client.OpDelete(b.key), request).
			Else(request).
			Commit(ctx)
		return err
	})
}

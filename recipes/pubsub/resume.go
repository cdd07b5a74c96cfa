package pubsub

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

const (
	// closeTimeout limits how long the end of a loop waits for the cluster.
	closeTimeout = 5 * time.Second
	// troublePause is the least time between two log records of a Topic object.
	troublePause = time.Minute
)

// current returns the feed for the cluster that the client is connected to. After
// that cluster was re-created, or restored from before the topic, it first creates
// the topic again with the settings last seen.
func (t *topic) current(ctx context.Context) (*feed, error) {
	old, epoch := t.feed.Load(), t.client.Epoch()
	if old.epoch == epoch {
		return old, nil
	}
	f := newFeed(sequence.NewReader(t.client, t.log), old.window)
	f.epoch = epoch
	s, _, err := create(client.WithReserve(ctx), t.client, t.name, settings{Partitions: t.partitions, Retention: *t.retention.Load()})
	if err != nil {
		return nil, err
	}
	if s.Partitions != t.partitions {
		return nil, &ConfigError{Topic: t.name, Partitions: s.Partitions, Retention: s.Retention}
	}
	t.dedup.forget()
	if !t.feed.CompareAndSwap(old, f) {
		f = t.feed.Load()
	}
	return f, nil
}

// loop is the retry loop of a long-running call. Whatever ends an attempt during
// which the cluster changed, such as a missing topic, is followed by another.
func (t *topic) loop(ctx context.Context, what string, attempt func(*feed) error) error {
	return retry.Loop(ctx, func(err error) { t.trouble(what, err) }, func() error {
		f, err := t.current(ctx)
		if err != nil {
			return err
		}
		if err = attempt(f); err != nil && t.client.Epoch() != f.epoch {
			return client.ErrClusterChanged
		}
		return err
	})
}

// persist repeats an idempotent request after every transient error, as long as
// the client is in the epoch that the request's revisions belong to.
func (t *topic) persist(ctx context.Context, epoch uint64, request func() error) error {
	changed := false
	err := retry.Loop(ctx, func(err error) { t.trouble("consume", err) }, func() error {
		if changed = t.client.Epoch() != epoch; changed {
			return nil
		}
		return request()
	})
	if changed {
		return client.ErrClusterChanged
	}
	return err
}

// trouble logs an error that is retried. The client logs outages itself.
func (t *topic) trouble(what string, err error) {
	reporter.Trouble(t.client, t.name, err)
	now, last := int64(time.Since(t.trimmer.opened)+troublePause), t.troubled.Load()
	if !retry.Temporary(err) && now-last >= int64(troublePause) && t.troubled.CompareAndSwap(last, now) {
		t.client.Logger().Warn("topic operation failed and will be retried", "topic", t.name, "operation", what, "error", err)
	}
}

// inSession runs f in the client's own session. If f fails because it has to start
// over, the error is transient.
func inSession(ctx context.Context, c *client.Client, f func(*client.Session) error) error {
	s, err := c.Session(ctx)
	if err != nil {
		return err
	}
	err = f(s)
	if ctx.Err() == nil && (errors.Is(err, errRejoin) || s.Err() != nil) {
		if lost := s.Err(); errors.Is(lost, client.ErrClosed) {
			return lost
		}
		return fmt.Errorf("%w: %v", client.ErrSessionLost, err) //nolint:errorlint // the cause must not make it permanent
	}
	return err
}

// cleanUp deletes keys of a session that may outlive the call that made them. It
// keeps trying until the session ends; wait returns after closeTimeout at the latest.
func cleanUp(c *client.Client, s *client.Session, deletes ...client.Op) (wait func()) {
	waiting, done := context.WithTimeout(s.Context(), closeTimeout)
	go func() {
		defer done()
		_ = retry.Loop(s.Context(), nil, func() error { // what is left ends with the session
			_, err := c.Txn().Then(deletes...).Commit(s.Context())
			return err
		})
	}()
	return func() { <-waiting.Done() }
}

// bookmark is where a subscription without a cursor resumes after the cluster has
// changed. Revisions are void then, so it goes by the times of the messages.
type bookmark struct {
	start  Start  // to resume at, if no message was passed
	time   int64  // of the last message that was passed
	offset Offset // zero if there is none
	resume bool   // messages up to that one may come again
}

// newBookmark returns the bookmark of a subscription that begins now.
func newBookmark(from Start) bookmark {
	switch from.kind {
	case startDurable:
		return newBookmark(from.firstUse())
	case startEarliest, startSince:
		return bookmark{start: from}
	}
	if from.time.IsZero() {
		from.time = time.Now()
	}
	return bookmark{start: Start{kind: startSince, time: from.time, past: true}}
}

// pass notes a message. It returns false for one that was passed before the change.
func (b *bookmark) pass(ms int64, o Offset) bool {
	if b.resume && ms <= b.time && o.Compare(b.offset) <= 0 {
		return false
	}
	b.time, b.offset, b.resume = ms, o, false
	return true
}

// rewind returns where to start in the changed cluster.
func (b *bookmark) rewind() Start {
	if b.offset == (Offset{}) {
		return b.start
	}
	b.resume = true
	return Start{kind: startSince, time: time.UnixMilli(b.time), past: true}
}

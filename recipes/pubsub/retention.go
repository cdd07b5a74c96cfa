package pubsub

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/retention"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// Retention limits what a topic keeps. Messages that exceed any limit are deleted, oldest first. Publishers and
// consumers trim in passes up to ten seconds apart, so a topic can exceed a limit by a tenth plus what is published
// between two passes. The messages of one commit are deleted together. Limits apply also to messages that have not been
// handled; [Lag] counts those.
//
// A topic without running publishers and consumers is trimmed to its age and size limits by other clients that may
// write to it:
//   - by its next reader, other than [Topic.Retained], before that reads, if a message exceeds Age by a tenth;
//   - by a client that has trimmed any topic of the namespace in the background, every 10 minutes plus 10 s for each
//     topic;
//   - by a publisher in the namespace that gets [client.ErrNoSpace], at most once a minute.
//
// These clients delete a message for its age only when both their own clock and a lease of the cluster show the full
// Age. Until then, a new reader can get expired messages. The lease starts to time a message at the next pass, or when
// its publisher pauses or closes its client, and not before Age is first set. The time between the last pass and a
// change of the cluster's leader does not count.
type Retention struct {
	// Age is how long messages are kept. See [MaxAge] for the effect of wrong clocks.
	Age time.Duration `json:"age,omitempty"`
	// Bytes limits what the messages take of the store's quota: their values, keys and headers, plus about 330 bytes of
	// overhead for each record. A record is one message, or those that a [Publisher] commits to a partition together.
	// Dedup ids and dead letters are not counted.
	Bytes int64 `json:"bytes,omitempty"`
	// Messages limits the number of messages.
	Messages int64 `json:"messages,omitempty"`
	// Interest keeps only messages that a group or durable subscription has not handled yet.
	Interest bool `json:"interest,omitempty"`
}

// String returns the limits.
func (r Retention) String() string {
	var parts []string
	if r.Age > 0 {
		parts = append(parts, "age "+r.Age.String())
	}
	if r.Bytes > 0 {
		parts = append(parts, "bytes "+strconv.FormatInt(r.Bytes, 10))
	}
	if r.Messages > 0 {
		parts = append(parts, "messages "+strconv.FormatInt(r.Messages, 10))
	}
	if r.Interest {
		parts = append(parts, "interest")
	}
	if parts == nil {
		return "unlimited"
	}
	return strings.Join(parts, ", ")
}

func bound(set func(*store.Retention)) Option {
	return func(o *options) {
		set(&o.settings.Retention)
		o.bounded = true
	}
}

// MaxAge makes a topic keep messages for d.
//
// A host with a wrong clock shortens d by at most a fifth plus 2 s. That bound is weaker for the messages that exist at
// the first trimming pass after the age is changed:
//   - If it was lowered, the bound is a fifth of the earlier value. If it was set for the first time, there is none.
//     This lets [Topic.Trim] apply the new age at once.
//   - If it was raised, there is no bound for messages that had already expired. The others can lose the bound if a
//     pass runs during the change and the topic is then idle for the earlier age.
func MaxAge(d time.Duration) Option { return bound(func(r *store.Retention) { r.Age = d }) }

// MaxBytes makes a topic keep n bytes of messages, with their overhead in the store; see [Retention].
//
// A client trims after each n/4 bytes that it publishes, but at least 64 KiB, and waits for that pass, so it cannot
// outrun trimming. Each client counts only its own bytes, so each can add that much between two passes. With many fast
// clients a publish can wait for the whole RequestTimeout before it succeeds, because its pass starts over whenever
// another client's is stored first.
func MaxBytes(n int64) Option { return bound(func(r *store.Retention) { r.Bytes = n }) }

// MaxMessages makes a topic keep n messages.
func MaxMessages(n int64) Option { return bound(func(r *store.Retention) { r.Messages = n }) }

// Interest makes a topic keep a message until all existing groups and durable subscriptions have handled it. If there
// are none, nothing is kept.
//
// The messages that were published between two trimming passes are freed together, once all of them are handled. So a
// burst can fill a small quota although the consumers keep up. [MaxBytes] prevents that, but also deletes unhandled
// messages. To lose none, size the quota for the whole burst.
func Interest() Option { return bound(func(r *store.Retention) { r.Interest = true }) }

// Unlimited allows a topic that keeps everything, until the store is full.
func Unlimited() Option {
	return func(o *options) {
		o.bounded = true
		o.unlimited = true
	}
}

// Trimmed is the result of a trimming pass.
type Trimmed struct {
	// Before is the offset before which messages have been, or are being, deleted.
	Before Offset
	// Keys is how many keys were deleted.
	Keys int64
}

// Trim cuts the topic to its retention at once, also on a full store. Publishers
// and consumers trim in the background, also the unused topics of their namespace,
// so it is rarely needed. It measures ages by this host's clock and the times of the messages, but
// keeps what may be fresh by the cluster's own clock, which counts from the first pass
// after a message was published.
// [Interest] applies to what was published before the previous pass. Trim returns no
// error if another process is trimming. It is a request.
func (t *topic) Trim(ctx context.Context) (Trimmed, error) {
	in, err := t.handle.Refresh(ctx)
	if err != nil {
		return Trimmed{}, t.wrap("trim", err)
	}
	res, err := t.trimmer.Trim(ctx, in, nil)
	return Trimmed{Before: Offset{Revision: res.Until + 1}, Keys: res.Keys}, t.wrap("trim", err)
}

// SetRetention changes the limits of the topic; none at all means unlimited. They
// take effect with the next pass, or with [Topic.Trim]. [Open] does not raise a limit
// that was changed in this way, until it is set back to what Open has recorded. It is a request.
//
// On a full store or prefix it uses the reserve. Once that is used up, and on a full etcd, it first trims the topic to
// the limits. If there is still no room to store them, the error is client.ErrNoSpace.
func (t *topic) SetRetention(ctx context.Context, r Retention) error {
	in, err := t.handle.Refresh(ctx)
	if err != nil {
		return t.wrap("set retention of", err)
	}
	earlier := in.Retention().Age
	err = in.SetRetention(ctx, store.Retention(r))
	if errors.Is(err, client.ErrNoSpace) {
		err = t.trimAndSet(ctx, in, r, err)
	}
	if err == nil {
		extendGuard(ctx, in, earlier)
	}
	return t.wrap("set retention of", err)
}

// trimAndSet trims the topic to limits that were refused for lack of space, and stores them in the space that this frees.
func (t *topic) trimAndSet(ctx context.Context, in *store.Topic, r Retention, refusal error) error {
	if _, err := t.trimmer.Trim(ctx, in, (*store.Retention)(&r)); err != nil {
		return errors.Join(refusal, err)
	}
	err := in.SetRetention(ctx, store.Retention(r))
	if err == nil {
		return nil
	}
	if errors.Is(refusal, client.ErrUncertain) { // etcd may have applied the first write
		err = refusal
	}
	return fmt.Errorf("%w; the topic was trimmed to %s, set the limits again when there is room", err, r)
}

// extendGuard extends the age guard if the maximum age was just raised from an earlier one.
func extendGuard(ctx context.Context, in *store.Topic, earlier time.Duration) {
	if earlier > 0 && in.Retention().Age > earlier {
		_ = retention.ExtendGuard(ctx, in, earlier) // the limits are stored, and the next pass extends it too
	}
}

package pubsub

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"maps"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/gapless"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/subscribe"
)

// Slow is the policy for a subscriber that is slower than its topic.
type Slow uint8

const (
	// CatchUp reads from the store what has left the window, and misses no retained message.
	CatchUp Slow = iota
	// DropOldest skips to the oldest message within the subscriber's lag limit. Msg.Missed counts the skipped messages.
	DropOldest
	// SlowError ends the subscription with [ErrSlow].
	SlowError
)

// SubOption is an option of Subscribe.
type SubOption func(*subConfig)

type subConfig struct{ subscribe.Options }

// WithSlow sets what happens when the loop is slower than the topic. Default
// CatchUp.
func WithSlow(s Slow) SubOption {
	return func(c *subConfig) { c.Drop, c.Fail = s != CatchUp && s != SlowError, s == SlowError }
}

// WithLag limits how many messages a subscriber with DropOldest or SlowError may fall behind. Default: the topic's
// window.
func WithLag(messages int) SubOption { return func(c *subConfig) { c.Lag = max(messages, 1) } }

// WithFilter skips messages by key and headers, before they are decoded. A durable subscription counts them as handled.
func WithFilter(keep func(key string, h Header) bool) SubOption {
	return func(c *subConfig) {
		if c.Filter = nil; keep != nil {
			c.Filter = func(m *store.Message) bool { return keep(m.Key, maps.Clone(m.PublicHeader())) }
		}
	}
}

// Subscribe yields the topic's messages in commit order: first the retained ones from the start position, then new
// ones. No retained message is skipped or repeated, even across failovers. If the retention deletes messages before the
// loop has read them, the next message has [Msg.Gap]. A slow loop falls behind and uses bounded memory; see [WithSlow].
// It is a wait.
//
// A message that does not decode is yielded with a [*DecodeError], and the loop continues. Any other error ends it:
// ctx's error, [ErrNoTopic], [ErrSlow], [ErrTaken], or a permanent client error. In a restored or re-created cluster
// the loop resumes at the time of its last message, or at its restored durable cursor, and offsets can go back.
//
// For [Latest], Subscribe reads the topic's end before it returns, so the loop gets everything published after the
// call.
func (t *Topic[T]) Subscribe(ctx context.Context, from Start, opts ...SubOption) iter.Seq2[*Msg[T], error] {
	var conf subConfig
	for _, o := range opts {
		o(&conf)
	}
	start := from.pinOnce(ctx, t.handle.Client, t.handle.Keys.Settings)
	return retry.Stream(ctx, t.handle.Client, func(yield func(*Msg[T], error) bool) {
		t.handle.Client.Hooks().Announce(hooks.Activity{Kind: hooks.Process, Recipe: hooks.Topic, Name: t.Name()})
		log := store.Recipe.For(t.handle.Client, t.Name()).Log
		options := conf.Options
		if _, ok := gapless.Requested(ctx); ok {
			options.Progress = func(o store.Offset) bool { return yield(&Msg[T]{Offset: Offset(o)}, nil) }
		}
		var gap unseenGap
		err := t.source.Run(ctx, start(), options, func(m *store.Message, before subscribe.Skipped, durable *subscribe.Delivery) bool {
			msg, err := t.msg(m)
			msg.Missed = before.Missed
			msg.Gap = gap.report(before.Gap, err)
			if durable != nil {
				msg.cursor = durable
				if gap.pending {
					durable.KeepGap()
				}
			}
			defer endLoop(log, beginLoop(ctx, t.handle.Client, t.Name(), m), m, err)
			return yield(msg, err)
		})
		if err != nil {
			yield(nil, t.wrap("subscribe to", err))
		}
	})
}

// unseenGap carries a gap past the messages that do not decode, because a loop usually skips those.
type unseenGap struct{ pending bool }

// report returns the Gap of the next message.
func (u *unseenGap) report(gap bool, decodeErr error) bool {
	gap = gap || u.pending
	u.pending = gap && decodeErr != nil
	return gap
}

// Retained yields the messages that are stored now, in commit order from a start position other than [Durable], and
// then ends. It is for tools: unlike Subscribe it writes nothing, and does not outlast an outage. A message that does
// not decode is yielded with a [*DecodeError], and the loop continues. It is a request.
func (t *Topic[T]) Retained(ctx context.Context, from Start) iter.Seq2[*Msg[T], error] {
	return func(yield func(*Msg[T], error) bool) {
		in, err := t.handle.Refresh(ctx)
		if err == nil {
			err = in.Scan(ctx, from.start, func(m *store.Message) bool { return !m.For("") || yield(t.msg(m)) })
		}
		if err != nil {
			yield(nil, t.wrap("read", err))
		}
	}
}

// beginLoop reports that the body of a subscriber's loop is about to run for m.
func beginLoop(ctx context.Context, c *client.Client, topic string, m *store.Message) (span report.Span) {
	if report.On(c) {
		_, span = store.Recipe.Begin(ctx, c, hooks.Activity{Kind: hooks.Process, Name: topic, Messages: []hooks.Message{m.Observed(1)}})
	}
	return span
}

// endLoop reports that the body of a subscriber's loop has run for m. err says why m does not decode.
func endLoop(log *slog.Logger, span report.Span, m *store.Message, err error) {
	if err == nil {
		report.Messages.Succeeded(log, span)
		return
	}
	report.Messages.Ended(log, report.Attempt{Span: span, ID: m.Offset.String(), Number: 1, Outcome: hooks.Failed, Err: report.Undecodable(err)})
}

// Durables returns the topic's durable names, in order. It is a request.
func (t *topic) Durables(ctx context.Context) ([]string, error) {
	names, err := t.handle.Last().Consumers(ctx, true)
	return names, t.wrap("durable names of", err)
}

// DeleteDurable deletes a durable name, so that its next subscription starts fresh. A running subscription ends with
// [ErrTaken]. It is a request.
func (t *topic) DeleteDurable(ctx context.Context, name string) error {
	k := &t.handle.Keys
	err := store.Remove(ctx, t.handle.Client, k.Durables+name, client.OpDelete(k.DurableLosses+name))
	return t.wrap(fmt.Sprintf("delete durable name %q of", name), err)
}

// Buffered describes a Topic's buffer of recent messages.
type Buffered struct {
	Subscribers int
	// Messages and Bytes are what the shared window holds.
	Messages, Bytes int
	// MessagesPeak and BytesPeak are the most that it has held.
	MessagesPeak, BytesPeak int
}

// Buffered returns the size of this Topic's buffer of recent messages. It never exceeds the window plus, for each
// stalled subscriber, one block of up to 1,024 messages or 256 KiB and one commit.
func (t *topic) Buffered() Buffered {
	n, held, peak := t.source.Buffered()
	return Buffered{Subscribers: n, Messages: held.Messages, Bytes: held.Bytes, MessagesPeak: peak.Messages, BytesPeak: peak.Bytes}
}

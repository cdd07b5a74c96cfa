package pubsub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/gapless"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/retention"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/subscribe"
)

// Merge yields the messages of several topics of one cluster and namespace in commit order. That is the order of their
// offsets, so [After] resumes it. Messages of one transaction come topic by topic. A topic that is given twice counts once.
// from must not be Durable, and the policy for slow loops is always CatchUp. It is a wait.
//
// Merge reads every key under the common prefix of the topics' names, so choose names that share one. Errors are those
// of Subscribe, except that the loop does not end when a topic is deleted, and continues with one that is created again.
// [Msg.Gap] is set on the next message of any of the topics, whichever was trimmed.
func Merge[T any](ctx context.Context, from Start, topics ...*Topic[T]) iter.Seq2[*Msg[T], error] {
	if len(topics) == 0 {
		return func(yield func(*Msg[T], error) bool) { yield(nil, errors.New("merge topics: no topics to merge")) }
	}
	topics, err := distinct(topics)
	if err != nil {
		return func(yield func(*Msg[T], error) bool) { yield(nil, fmt.Errorf("merge topics: %w", err)) }
	}
	c, prefix, codecs := topics[0].handle.Client, topics[0].Name()+":", make(map[string]client.Codec[T])
	for _, t := range topics {
		for codecs[t.Name()] = t.codec; !strings.HasPrefix(t.Name()+":", prefix); {
			prefix = prefix[:len(prefix)-1]
		}
	}
	conf := subscribe.Merge{Client: c, Prefix: prefix, Includes: func(name string) bool { return codecs[name] != nil }}
	conf.List = func(ctx context.Context) (all []*store.Topic, _ error) {
		for _, t := range topics {
			in, err := t.handle.Refresh(ctx)
			if err != nil {
				return nil, t.wrap("read", err)
			}
			all = append(all, in)
		}
		return all, nil
	}
	return merge(ctx, "merge topics", from, conf, func(name string) client.Codec[T] { return codecs[name] })
}

// distinct returns the first of the topics with each name. They must be of one namespace.
func distinct[T any](topics []*Topic[T]) (out []*Topic[T], _ error) {
	first := topics[0].handle.Client
	for _, t := range topics {
		switch c := t.handle.Client; {
		case c.Prefix() != first.Prefix():
			return nil, fmt.Errorf("%q is in namespace %q and %q in %q; they must be in one", topics[0].Name(), first.Prefix(), t.Name(), c.Prefix())
		case !slices.ContainsFunc(out, func(o *Topic[T]) bool { return o.Name() == t.Name() }):
			out = append(out, t)
		}
	}
	return out, nil
}

// Match merges all topics whose names match a pattern (see [List]), including topics created later. Of the options it
// uses [WithCodec]. It is a wait.
func Match[T any](ctx context.Context, c *client.Client, pattern string, from Start, opts ...Option) iter.Seq2[*Msg[T], error] {
	typed, _, invalid := configure[T](opts)
	conf := subscribe.Merge{Client: c, Prefix: literal(pattern + ":"), Includes: func(name string) bool { return matches(pattern, name) }}
	conf.List = func(ctx context.Context) ([]*store.Topic, error) {
		all, err := matching(ctx, c, pattern)
		return all, cmp.Or(err, invalid)
	}
	return merge(ctx, fmt.Sprintf("match topics %q", pattern), from, conf, func(string) client.Codec[T] { return typed.codec })
}

// merge returns the iterator of Merge and Match.
func merge[T any](ctx context.Context, what string, from Start, conf subscribe.Merge, codec func(topic string) client.Codec[T]) iter.Seq2[*Msg[T], error] {
	start := from.pinOnce(ctx, conf.Client, layout.TopicRegistry)
	return retry.Stream(ctx, conf.Client, func(yield func(*Msg[T], error) bool) {
		run := conf
		run.Expire = retention.ExpireIn
		if accepted, ok := gapless.Requested(ctx); ok {
			run.Accepted = accepted
			run.Progress = func(o store.Offset) bool { return yield(&Msg[T]{Offset: Offset(o)}, nil) }
		}
		log := report.Logger(conf.Client, nil).With("subscription", what)
		var gap unseenGap
		run.Yield = func(topic string, m *store.Message, afterGap bool) bool {
			msg, err := decode(topic, codec(topic), m)
			msg.Gap = gap.report(afterGap, err)
			defer endLoop(log, beginLoop(ctx, conf.Client, topic, m), m, err)
			return yield(msg, err)
		}
		if err := run.Run(ctx, start()); err != nil {
			yield(nil, fmt.Errorf("%s: %w", what, err))
		}
	})
}

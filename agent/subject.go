package agent

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/gapless"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// subject is what a subscription reads: a topic, or the topics that match a pattern. It is safe for concurrent use.
type subject interface {
	// open precedes the other calls of a new subscription, and may create the topic. It calls f, again if the topic was
	// deleted meanwhile.
	open(ctx context.Context, f func() error) error
	// extent returns a span whose origin lacks the cluster, and that has no epoch.
	extent(ctx context.Context) (*span, error)
	// hasIncarnations reports whether the origin can change within one cluster.
	hasIncarnations() bool
	subscribe(ctx context.Context, from pubsub.Start) iter.Seq2[*pubsub.Msg[[]byte], error]
	item(m *pubsub.Msg[[]byte]) *item
}

// subjectOf returns the subject of a request to subscribe.
func (a *Agent) subjectOf(r *request) (subject, error) {
	isPattern := r.is("match", "true")
	switch {
	case isPattern && r.query.Has("max-age"):
		return nil, errInvalid.errorf("match cannot be combined with max-age=%s: a pattern creates no topic", r.query.Get("max-age"))
	case isPattern:
		return &patternSubject{client: a.client, pattern: r.name}, nil
	case strings.Contains(r.name, "*"):
		return nil, errInvalid.errorf(`the name of a topic has no "*": to subscribe to the pattern %.200q, set match`, r.name)
	}
	return &topicSubject{use: func(ctx context.Context, f func(*pubsub.Topic[[]byte]) error) error { return a.withTopic(ctx, r, f) }}, nil
}

// readSpan reads what a subject has now.
func readSpan(ctx context.Context, c *client.Client, of subject) (*span, error) {
	epoch := c.Epoch()
	cluster, err := c.ClusterID(ctx)
	if err != nil && !errors.Is(err, client.ErrNotSupported) {
		return nil, err
	}
	s, err := of.extent(ctx)
	if err != nil {
		return nil, err
	}
	if c.Epoch() != epoch {
		return nil, client.ErrClusterChanged
	}
	s.origin = digest(fmt.Appendf(nil, "%s %s", cluster, s.origin))
	s.epoch = epoch
	return s, nil
}

// expire deletes the messages that have expired while a topic was idle, which the recipe does when a subscription starts.
// A new subscriber has not missed those, so its first position must follow them. What is left at the timeout is a gap.
func expire(ctx context.Context, c *client.Client, of subject) {
	ctx, cancel := context.WithTimeout(ctx, c.RequestTimeout())
	defer cancel()
	for range of.subscribe(gapless.Request(ctx, nil), pubsub.Earliest()) { //nolint:errcheck // readSpan reports an error that lasts
		break
	}
}

type topicSubject struct {
	use   func(context.Context, func(*pubsub.Topic[[]byte]) error) error
	topic atomic.Pointer[pubsub.Topic[[]byte]] // the one that was opened last
}

func (s *topicSubject) open(ctx context.Context, f func() error) error {
	return s.use(ctx, func(t *pubsub.Topic[[]byte]) error {
		s.topic.Store(t)
		return f()
	})
}

func (s *topicSubject) extent(ctx context.Context) (*span, error) {
	t := s.topic.Load()
	extent, err := t.Extent(ctx)
	if err != nil {
		return nil, err
	}
	trimmed := []trim{{topic: t.Name(), until: extent.Trimmed}}
	return &span{origin: fmt.Sprintf("%d", extent.Created), trims: newTrims(trimmed), last: endOf(extent.Revision)}, nil
}

func (s *topicSubject) hasIncarnations() bool { return true }

func (s *topicSubject) subscribe(ctx context.Context, from pubsub.Start) iter.Seq2[*pubsub.Msg[[]byte], error] {
	return s.topic.Load().Subscribe(ctx, from)
}

func (s *topicSubject) item(m *pubsub.Msg[[]byte]) *item { return messageItem(m) }

type patternSubject struct {
	client  *client.Client
	pattern string
}

func (s *patternSubject) open(_ context.Context, f func() error) error { return f() }

func (s *patternSubject) extent(ctx context.Context) (*span, error) {
	extents, err := pubsub.Extents(ctx, s.client, s.pattern)
	if err != nil {
		return nil, err
	}
	var trimmed []trim
	for _, topic := range slices.Sorted(maps.Keys(extents)) {
		trimmed = append(trimmed, trim{topic: topic, until: extents[topic].Trimmed})
	}
	now, err := s.client.Get(ctx, layout.TopicRegistry, client.CountOnly())
	if err != nil {
		return nil, err
	}
	return &span{origin: "match " + s.pattern, trims: newTrims(trimmed), last: endOf(now.Revision)}, nil
}

func (s *patternSubject) hasIncarnations() bool { return false }

func (s *patternSubject) subscribe(ctx context.Context, from pubsub.Start) iter.Seq2[*pubsub.Msg[[]byte], error] {
	return pubsub.Match[[]byte](ctx, s.client, s.pattern, from, pubsub.WithCodec(client.Raw()))
}

func (s *patternSubject) item(m *pubsub.Msg[[]byte]) *item {
	fields := messageItem(m)
	fields.Topic = m.Topic
	return fields
}

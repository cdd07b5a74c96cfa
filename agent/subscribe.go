package agent

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/internal/gapless"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// slowWrites is how long a subscription may spend writing before it checks whether trimming has overtaken it.
const slowWrites = 100 * time.Millisecond

// position is a place in a topic. Its text is the id of an event.
type position struct {
	topic string // identifies the cluster and the incarnation of the topic, without which an offset means nothing
	after pubsub.Offset
}

func (p position) String() string { return p.topic + "-" + p.after.String() }

func parsePosition(id string) (position, error) {
	topic, offset, _ := strings.Cut(id, "-")
	after, err := pubsub.ParseOffset(offset)
	if err != nil {
		return position{}, errInvalid.errorf("the position or Last-Event-ID %q is not that of a subscription's event", id)
	}
	return position{topic, after}, nil
}

// span is the positions before and after the messages that a topic has.
type span struct {
	first, last position
	epoch       uint64 // of the client
}

// foreign reports whether p belongs to another topic or cluster than the span.
func (s span) foreign(p position) bool {
	return p.topic != s.first.topic || p.after.Compare(s.last.after) > 0
}

// gap returns why messages after p may be missing from the span, or "".
func (s span) gap(p position) string {
	switch {
	case s.foreign(p):
		return "the topic or its cluster was created again or restored"
	case p.after.Compare(s.first.after) < 0:
		return "the topic was trimmed beyond the last event"
	}
	return ""
}

// eventSink takes the events of a subscription or an election.
type eventSink interface {
	// send writes an event. data is a JSON object on one line, with its line break.
	send(event, id string, data []byte) error
	// advance notes a position that was reached without an event.
	advance(id string)
}

// subscription is the state of one response. It is owned by the request's goroutine.
type subscription struct {
	client *client.Client
	topic  *pubsub.Topic[[]byte]
	span   span
	at     position
}

func (a *Agent) subscribe(r *request) (err error) {
	s := &subscription{client: a.client}
	id := r.Header.Get("Last-Event-ID")
	if id != "" {
		if s.at, err = parsePosition(id); err != nil {
			return err
		}
	}
	ctx, cancel := a.waiting(r)
	defer cancel()
	err = a.withTopic(ctx, r, func(t *pubsub.Topic[[]byte]) error {
		s.topic = t
		if id == "" && r.is("from", "earliest") {
			s.expire(ctx)
		}
		return s.readSpan(ctx)
	})
	switch {
	case err != nil:
		return cause(ctx, err)
	case id != "":
	case r.is("from", "earliest"):
		s.at = s.span.first
	default:
		s.at = s.span.last
	}
	// The first id lets a caller resume that has not had a message yet.
	if r.call != nil {
		return a.serveFeed(ctx, r.call, s.at.String(), s.follow)
	}
	a.serveEvents(ctx, r, s.at.String(), s.follow)
	return nil
}

// expire deletes the messages that have expired while the topic was idle, which the recipe does when a subscription starts.
// A new subscriber has not missed those, so its first position must follow them. What is left at the timeout is a gap.
func (s *subscription) expire(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, s.client.RequestTimeout())
	defer cancel()
	for range s.topic.Subscribe(gapless.Request(ctx), pubsub.Earliest()) { //nolint:errcheck // readSpan reports an error that lasts
		break
	}
}

func (s *subscription) readSpan(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.client.RequestTimeout())
	defer cancel()
	epoch := s.client.Epoch()
	cluster, err := s.client.ClusterID(ctx)
	if err != nil && !errors.Is(err, client.ErrNotSupported) {
		return err
	}
	extent, err := s.topic.Extent(ctx)
	if err != nil {
		return err
	}
	if s.client.Epoch() != epoch {
		return client.ErrClusterChanged
	}
	topic := digest(fmt.Appendf(nil, "%s %d", cluster, extent.Created))
	end := func(rev client.Revision) position {
		return position{topic, pubsub.Offset{Revision: rev, Index: math.MaxUint64}}
	}
	s.span = span{first: end(extent.Trimmed), last: end(extent.Revision), epoch: epoch}
	return nil
}

// check reads the span again, through any outage.
func (s *subscription) check(ctx context.Context) error {
	for {
		err := s.readSpan(ctx)
		if !errclass.Retryable.Has(err) || !backoff.Sleep(ctx, lineInterval) {
			return err
		}
	}
}

// follow sends the messages after s.at, and an event before those that may follow a gap (guarantee "Subscriptions"). A
// position that is trimmed is no gap by itself, because the trimmed revisions after it may have had no messages.
func (s *subscription) follow(ctx context.Context, out eventSink) error {
	for {
		if !s.span.foreign(s.at) {
			if err := s.forward(ctx, out); err != nil {
				return err
			}
		}
		if why := s.span.gap(s.at); why != "" {
			s.at = s.span.first
			if err := s.sendGap(out, why); err != nil {
				return err
			}
		}
	}
}

func (s *subscription) sendGap(out eventSink, why string) error {
	return out.send(eventGap, s.at.String(), encode(map[string]string{"cause": why}))
}

// forward sends messages and progress until the cluster changes, the recipe may have skipped a message, or the next one is
// trimmed. It reads the span after the caller was slow.
func (s *subscription) forward(ctx context.Context, out eventSink) error {
	var writing time.Duration
	epoch := s.span.epoch
	for m, err := range s.topic.Subscribe(gapless.Request(ctx), pubsub.After(s.at.after)) {
		if errors.Is(err, pubsub.ErrSlow) {
			return s.check(ctx)
		}
		if _, damaged := errors.AsType[*pubsub.DecodeError](err); err != nil && !damaged {
			return err
		}
		progress := m.Offset.Index == gapless.ProgressIndex
		if writing > slowWrites || s.client.Epoch() != epoch {
			if err := s.check(ctx); err != nil || s.span.epoch != epoch || s.span.foreign(s.at) {
				return err
			}
			writing = 0
		}
		if progress {
			s.advance(out, m.Offset)
			continue
		}
		if m.Offset.Compare(s.span.first.after) <= 0 {
			return nil
		}
		began := time.Now()
		s.at.after = m.Offset
		if err != nil {
			err = s.sendGap(out, err.Error())
		} else {
			err = out.send(eventMessage, s.at.String(), encode(messageItem(m)))
		}
		if err != nil {
			return err
		}
		writing += time.Since(began)
	}
	return nil
}

// advance moves the position past revisions without messages, so that trimming those is no gap.
func (s *subscription) advance(out eventSink, to pubsub.Offset) {
	if to.Compare(s.at.after) > 0 {
		s.at.after = to
		out.advance(s.at.String())
	}
}

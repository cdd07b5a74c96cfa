package agent

import (
	"context"
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// eventSink takes the events of a subscription or an election.
type eventSink interface {
	// send writes an event. data is a JSON object on one line, with its line break.
	send(event, id string, data []byte) error
	// advance notes a position that was reached without an event.
	advance(id string)
}

// subscription is the state of one response. It is owned by the request's goroutine.
type subscription struct {
	hub      *hub
	span     *span
	at       position
	accepted trims // those that at.accepted stands for
}

func (a *Agent) subscribe(r *request) error {
	of, err := a.subjectOf(r)
	if err != nil {
		return err
	}
	key := hubKey{topicKey{r.name, r.duration("max-age")}, r.is("match", "true")}
	h, err := a.topicFeeds.enter(a.client, key, of)
	if err != nil {
		return err
	}
	defer a.topicFeeds.leave(key)
	ctx, cancel := a.waiting(r)
	defer cancel()
	s := &subscription{hub: h}
	if id := r.Header.Get("Last-Event-ID"); id != "" {
		err = s.resume(ctx, id)
	} else {
		err = s.begin(ctx, r.is("from", "earliest"))
	}
	if err != nil {
		return cause(ctx, err)
	}
	// The first id lets a caller resume that has not had a message yet.
	if r.call != nil {
		return a.serveFeed(ctx, r.call, s.at.String(), s.follow)
	}
	a.serveEvents(ctx, r, s.at.String(), s.follow)
	return nil
}

// begin finds the first position of a new subscriber.
func (s *subscription) begin(ctx context.Context, earliest bool) (err error) {
	rounds := &s.hub.opened
	if earliest {
		rounds = &s.hub.expired
	}
	if s.span, err = rounds.get(ctx); err != nil {
		return err
	}
	if earliest {
		s.restart(s.span.first())
	} else {
		s.restart(s.span.last)
	}
	return nil
}

func (s *subscription) resume(ctx context.Context, id string) (err error) {
	if s.at, err = parsePosition(id); err != nil {
		return err
	}
	if s.span, err = s.hub.opened.get(ctx); err != nil {
		return err
	}
	if beyond := s.span.trims.beyond(s.at.after); beyond.mark() == s.at.accepted {
		s.accepted = beyond
	}
	return nil
}

// restart continues after an offset of the span, and accepts all that is trimmed.
func (s *subscription) restart(after pubsub.Offset) {
	s.at.origin = s.span.origin
	s.accepted = s.span.trims
	s.moveTo(after)
}

func (s *subscription) moveTo(after pubsub.Offset) {
	s.accepted = s.accepted.beyond(after)
	s.at.after = after
	s.at.accepted = s.accepted.mark()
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
		why := s.span.gap(s.at)
		after := s.at.after
		if first := s.span.first(); s.span.foreign(s.at) || first.Compare(after) > 0 {
			after = first
		}
		s.restart(after)
		if why == "" {
			continue
		}
		if err := s.sendGap(out, why); err != nil {
			return err
		}
	}
}

func (s *subscription) sendGap(out eventSink, why string) error {
	return out.send(eventGap, s.at.String(), encode(map[string]string{"cause": why}))
}

// forward sends messages and progress until the cluster changes, the recipe may have skipped a message, or the next one is
// trimmed. In the first two cases it reads the span again.
func (s *subscription) forward(ctx context.Context, out eventSink) error {
	for e, err := range s.hub.read(ctx, place{s.span.origin, s.span.epoch, s.at.after, s.accepted}) {
		switch {
		case errors.Is(err, pubsub.ErrSlow), errors.Is(err, client.ErrClusterChanged):
			return s.check(ctx)
		case err != nil:
			return err
		case e.isProgress(): // trimming the revisions up to it is then no gap
			s.moveTo(e.offset)
			out.advance(s.at.String())
		case s.accepted.covers(e.topic, e.offset): // it is from the store's history
		case s.span.trims.covers(e.topic, e.offset):
			return nil
		default:
			if err := s.send(out, e); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *subscription) check(ctx context.Context) (err error) {
	s.span, err = s.hub.check(ctx)
	return err
}

func (s *subscription) send(out eventSink, e *entry) error {
	s.moveTo(e.offset)
	if e.damaged != nil {
		return s.sendGap(out, e.damaged.Error())
	}
	return out.send(eventMessage, s.at.String(), e.item)
}

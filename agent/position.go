package agent

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/gapless"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// position is a place in a topic, or in the topics of a pattern. Its text is the id of an event.
type position struct {
	// origin identifies the cluster, and the pattern or the incarnation of the topic. Without it an offset means nothing.
	origin string
	after  pubsub.Offset
	// accepted is the mark of the trims beyond the offset that are no gap, because the subscriber has been told of them or
	// began after them. Only a pattern has any: one of its topics can have messages from before another's trim.
	accepted string
}

func (p position) String() string {
	text := p.origin + "-" + p.after.String()
	if p.accepted != "" {
		text += "-" + p.accepted
	}
	return text
}

func parsePosition(id string) (position, error) {
	origin, rest, _ := strings.Cut(id, "-")
	offset, accepted, _ := strings.Cut(rest, "-")
	after, err := pubsub.ParseOffset(offset)
	if err != nil {
		return position{}, errInvalid.errorf("the position or Last-Event-ID %.200q is not that of a subscription's event", id)
	}
	return position{origin, after, accepted}, nil
}

// endOf returns the offset after all messages of a revision.
func endOf(revision client.Revision) pubsub.Offset {
	return pubsub.Offset{Revision: revision, Index: gapless.ProgressIndex}
}

// trim is the revision up to which a topic's messages have been deleted.
type trim struct {
	topic string
	until client.Revision
	mark  string // a hash of this trim and those that follow it
}

// trims is ordered by revision. It is immutable.
type trims []trim

// newTrims sorts a list, and sets its marks.
func newTrims(list []trim) trims {
	slices.SortFunc(list, func(a, b trim) int { return cmp.Or(cmp.Compare(a.until, b.until), cmp.Compare(a.topic, b.topic)) })
	mark := ""
	for i, t := range slices.Backward(list) {
		mark = digest(fmt.Appendf(nil, "%s %d %s", t.topic, t.until, mark))
		list[i].mark = mark
	}
	return list
}

// beyond returns the trims that may have deleted messages after an offset.
func (ts trims) beyond(after pubsub.Offset) trims {
	i, _ := slices.BinarySearchFunc(ts, after, func(t trim, after pubsub.Offset) int {
		return cmp.Or(endOf(t.until).Compare(after), -1)
	})
	return ts[i:]
}

// mark identifies the trims. It is "" if there are none.
func (ts trims) mark() string {
	if len(ts) == 0 {
		return ""
	}
	return ts[0].mark
}

// covers reports whether a topic's message at an offset is trimmed.
func (ts trims) covers(topic string, offset pubsub.Offset) bool {
	return slices.ContainsFunc(ts.beyond(offset), func(t trim) bool { return t.topic == topic })
}

func (ts trims) byTopic() gapless.Accepted {
	revisions := make(gapless.Accepted, len(ts))
	for _, t := range ts {
		revisions[t.topic] = int64(t.until)
	}
	return revisions
}

// span is what a topic, or the topics of a pattern, had at one time. It is immutable.
type span struct {
	origin string
	epoch  uint64 // of the client
	trims  trims  // one for each topic
	last   pubsub.Offset
}

// first returns the offset before all messages that are left.
func (s *span) first() pubsub.Offset {
	if len(s.trims) == 0 {
		return endOf(0)
	}
	return endOf(s.trims[0].until)
}

// foreign reports whether p belongs to another topic, pattern or cluster than the span.
func (s *span) foreign(p position) bool {
	return p.origin != s.origin || p.after.Compare(s.last) > 0
}

// gap returns why messages after p may be missing from the span, or "".
func (s *span) gap(p position) string {
	if s.foreign(p) {
		return "the position is from another topic or pattern, or the topic or its cluster was created again or restored"
	}
	if mark := s.trims.beyond(p.after).mark(); mark != "" && mark != p.accepted {
		return "the topic was trimmed beyond the last event"
	}
	return ""
}

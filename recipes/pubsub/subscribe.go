package pubsub

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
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

// SubOption is an option of Subscribe, Merge and Match.
type SubOption func(*subConfig)

type subConfig struct {
	slow   Slow
	lag    int
	filter func(key string, h Header) bool
}

// WithSlow sets what happens when the loop is slower than the topic. Default
// CatchUp.
func WithSlow(s Slow) SubOption { return func(c *subConfig) { c.slow = s } }

// WithLag limits how many messages a subscriber with DropOldest or SlowError may fall behind. Default: the topic's
// window.
func WithLag(messages int) SubOption { return func(c *subConfig) { c.lag = max(messages, 1) } }

// WithFilter skips messages by key and headers, before they are decoded. A durable subscription counts them as handled.
func WithFilter(keep func(key string, h Header) bool) SubOption {
	return func(c *subConfig) { c.filter = keep }
}

// Subscribe yields the topic's messages in commit order: first the retained ones from the start position, then new
// ones. There are no gaps or repeats, even across failovers. A slow loop falls behind and uses bounded memory; see
// [WithSlow].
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
	start := pinOnce(ctx, t.client, t.keys.config(), from)
	return func(yield func(*Msg[T], error) bool) {
		s := &subscription{topic: t.topic, ctx: ctx, conf: conf, from: start()}
		s.mark = newBookmark(s.from)
		s.yield = func(m *message, missed uint64) bool {
			msg, err := t.msg(m)
			msg.Missed = missed
			if s.durable != nil {
				msg.cursor = s.durable
			}
			defer t.beginLoop(ctx, m).End(err)
			return yield(msg, err)
		}
		if err := t.loop(ctx, "subscribe", s.attempt); err != nil {
			yield(nil, fmt.Errorf("subscribe to topic %q: %w", t.name, err))
		}
	}
}

// errStopped: the loop wants no more.
var errStopped = errors.New("stopped")

// errBehind: the feed no longer has what comes next.
var errBehind = errors.New("behind the window")

// subscription is one loop over a topic. It is owned by the loop's goroutine.
type subscription struct {
	topic   *topic
	ctx     context.Context
	conf    subConfig
	durable *durable // nil without a durable name
	yield   func(m *message, missed uint64) bool

	from   Start
	mark   bookmark
	feed   *feed // nil until the start is resolved
	at     place
	missed uint64
}

// attempt yields messages until the loop breaks, which is no error. Once it has begun,
// its only transient error is a change of the cluster.
func (s *subscription) attempt(f *feed) (err error) {
	from, named := s.from, s.from.kind == startDurable
	if s.feed != nil {
		from = s.mark.rewind()
	}
	if named {
		if s.feed != nil {
			from, s.mark.resume = Durable(s.from.name, from), false
		}
		if s.durable, err = s.topic.takeDurable(s.ctx, f.epoch, from); err == nil {
			s.at = s.durable.place()
		}
	} else {
		s.at, err = s.topic.resolve(s.ctx, from)
	}
	if err != nil {
		return err
	}
	s.feed = f
	defer s.topic.trimmer.keep(s.ctx)()
	if err = s.run(); named {
		err = s.durable.end(err)
	}
	if errors.Is(err, errStopped) {
		return nil
	}
	return err
}

// run yields from the place on until the loop or something else ends.
func (s *subscription) run() error {
	live := s.at.live
	for {
		if live {
			if spot, ok := s.feed.join(s.at.at); ok {
				if err := s.follow(spot); !errors.Is(err, errBehind) {
					return err
				}
			}
		}
		if err := s.catchUp(); err != nil {
			return err
		}
		live = true
	}
}

// catchUp reads from the store until the feed can go on.
func (s *subscription) catchUp() error {
	for b, err := range s.feed.reader.Read(s.ctx, s.at.at) {
		if err != nil {
			return readError(err)
		}
		if err := s.deliver(decodeBatch(b.Entries), b.Position); err != nil {
			return err
		}
		if b.Live && s.feed.has(b.Position) {
			return nil
		}
	}
	return errStopped
}

// has says whether the feed has all that follows a position, or could begin there.
func (f *feed) has(at sequence.Position) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.run == nil || at.Revision >= f.base
}

// follow yields what the feed has and gets, and then leaves it.
func (s *subscription) follow(at spot) error {
	defer s.feed.leave()
	for {
		v := s.feed.look(at)
		if v.lost {
			if s.conf.slow == CatchUp {
				return errBehind
			}
			if s.conf.slow == SlowError {
				return ErrSlow
			}
			at.next = v.oldest
			continue
		}
		if v.slab == nil {
			select {
			case <-v.changed:
			case <-v.done:
				if v.run.err != nil {
					return v.run.err
				}
				return errBehind // it was started anew
			case <-s.ctx.Done():
				return retry.Why(s.ctx)
			}
			continue
		}
		skip, err := s.skip(v)
		if err != nil {
			return err
		}
		s.missed += v.slab.before - at.before + uint64(skip)
		if err := s.deliver(v.slab.messages[skip:], v.slab.at); err != nil {
			return err
		}
		at = spot{next: at.next + 1, before: v.slab.before + uint64(len(v.slab.messages))}
	}
}

// skip returns how many messages of a slab the policy leaves out.
func (s *subscription) skip(v view) (int, error) {
	if s.conf.lag == 0 || s.conf.slow == CatchUp || v.waiting <= uint64(s.conf.lag) {
		return 0, nil
	}
	if s.conf.slow == SlowError {
		return 0, ErrSlow
	}
	return int(min(v.waiting-uint64(s.conf.lag), uint64(len(v.slab.messages)))), nil
}

// deliver yields messages, and notes the position behind them.
func (s *subscription) deliver(messages []*message, at sequence.Position) error {
	for _, m := range messages {
		if m.offset.Compare(s.at.after) <= 0 {
			continue
		}
		if s.ctx.Err() != nil {
			return retry.Why(s.ctx)
		}
		s.at.after = m.offset
		if s.mark.pass(m.time, m.offset) && s.wanted(m) {
			missed := s.missed
			s.missed = 0
			if !s.yield(m, missed) {
				return errStopped
			}
		}
		if s.durable != nil {
			if err := s.durable.handled(s.ctx, m.offset); err != nil {
				return err
			}
		}
	}
	if at.Revision >= s.at.at.Revision {
		s.at.at = at
		if s.durable != nil {
			s.durable.reached(at)
		}
	}
	return nil
}

// wanted says whether the loop gets a message.
func (s *subscription) wanted(m *message) bool {
	if m.time < s.at.since {
		return false
	}
	s.at.since = 0
	if _, redriven := m.header[headerGroup]; redriven {
		return false
	}
	return s.conf.filter == nil || s.conf.filter(m.key, m.header)
}

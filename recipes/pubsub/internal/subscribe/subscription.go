package subscribe

import (
	"context"
	"errors"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// Config configures a Source. All fields are required.
type Config struct {
	Topic *store.Handle
	// Window limits the feed.
	Window Size
	// Expire deletes the messages that have expired while the topic was idle.
	Expire func(context.Context, *store.Topic)
	// KeepTrimmed applies the topic's retention until stop is called. See retention.Trimmer.Keep.
	KeepTrimmed func(context.Context, *store.Topic, store.Consumer) (stop func())
}

// Source serves the subscriptions of one process to one topic. It is safe for concurrent use.
type Source struct {
	conf Config

	mu   sync.Mutex // protects feed
	feed *feed      // of the incarnation that was last subscribed to
}

// NewSource returns a source without contacting the cluster.
func NewSource(conf Config) *Source { return &Source{conf: conf, feed: new(feed)} }

func (src *Source) feedOf(t *store.Topic) *feed {
	src.mu.Lock()
	defer src.mu.Unlock()
	if src.feed.topic != t {
		src.feed = &feed{topic: t, window: src.conf.Window, changed: make(chan struct{})}
	}
	return src.feed
}

// Buffered returns the feed's subscribers, what it holds, and the most that it has held.
func (src *Source) Buffered() (subscribers int, held, peak Size) {
	src.mu.Lock()
	defer src.mu.Unlock()
	src.feed.mu.Lock()
	defer src.feed.mu.Unlock()
	return src.feed.users, src.feed.held, src.feed.peak
}

// Options are the options of a subscription. The zero value yields every message.
type Options struct {
	// Drop skips the messages beyond Lag or the window, and Fail ends the subscription with store.ErrSlow instead.
	Drop, Fail bool
	Lag        int
	Filter     func(*store.Message) bool
	// Progress makes the subscription gapless; see package gapless. It gets the offsets up to which every message has been
	// yielded, and returns false to end the loop.
	Progress func(store.Offset) bool
}

// Skipped describes what a loop has not received since its previous message.
type Skipped struct {
	Missed uint64 // messages that Options.Drop has left out
	Gap    bool   // messages may have been trimmed, or lost with their cluster
}

// Yield is the body of a loop. durable is nil unless the subscription is durable.
type Yield func(m *store.Message, before Skipped, durable *Delivery) bool

var (
	errStopped = errors.New("loop has ended")
	errBehind  = errors.New("subscriber is behind the window")
)

// subscription is one loop over a topic. It is owned by the loop's goroutine.
type subscription struct {
	source  *Source
	ctx     context.Context
	opts    Options
	yield   Yield
	from    store.Start
	mark    store.Bookmark
	feed    *feed   // nil until the start is resolved
	durable *Cursor // nil without a durable name
	at      store.Place
	missed  uint64
	gaps    gaps
	// expireDue defers Config.Expire until reading has begun. Expiry would otherwise delete the records which show that a
	// gapless subscription has missed nothing.
	expireDue bool
}

// Run yields messages until yield returns false, which is no error.
func (src *Source) Run(ctx context.Context, from store.Start, opts Options, yield Yield) error {
	s := &subscription{source: src, ctx: ctx, opts: opts, yield: yield, from: from, mark: store.NewBookmark(from)}
	return src.conf.Topic.Loop(ctx, "subscribe", s.attempt)
}

// attempt yields the messages of one incarnation. Once it has begun, its only transient error is a change of the cluster.
func (s *subscription) attempt(t *store.Topic) (err error) {
	from, named := s.from, s.from.Kind == store.Durable
	if s.feed != nil {
		from = s.mark.Rewind()
	} else if named {
		from = *from.First
	}
	resumes := s.gapless() && from.Kind == store.After
	s.expireDue = resumes
	if !resumes {
		from = t.CheckIdle(s.ctx, from)
	}
	if s.from.Kind != store.Latest && !resumes {
		s.source.conf.Expire(s.ctx, t)
	}
	switch {
	case named:
		s.mark = store.NewBookmark(from) // the cursor decides what is repeated
		err = s.beginDurable(t, from)
	case resumes:
		s.at, err = t.Resume(s.ctx, from.Offset)
	default:
		s.at, err = t.Resolve(s.ctx, from)
	}
	if err != nil {
		return err
	}
	s.at.Gap = s.at.Gap || s.changedCluster()
	s.gaps = gapsAt(s.at)
	s.feed = s.source.feedOf(t)
	defer s.source.conf.KeepTrimmed(s.ctx, t, store.Consumer{Name: s.from.Name, Durable: true})()
	if named {
		err = s.runDurable(t)
	} else {
		err = s.run()
	}
	if errors.Is(err, errStopped) {
		return nil
	}
	return err
}

// changedCluster reports whether an earlier attempt has read another cluster, which may have had more messages.
func (s *subscription) changedCluster() bool { return s.feed != nil }

// beginDurable takes the durable name, and finds the place of its cursor. A new name begins at first.
func (s *subscription) beginDurable(t *store.Topic, first store.Start) (err error) {
	s.durable, err = takeOver(s.ctx, t, s.from.Name, first, s.changedCluster())
	if err != nil {
		return err
	}
	s.at, err = t.ResumeDurable(s.ctx, s.from.Name, s.durable.cur)
	if err != nil {
		return err
	}
	s.at.Gap = s.at.Gap || s.durable.trimmedWhileCreated(s.at)
	if s.at.Gap {
		s.durable.noteGap()
	}
	return nil
}

// runDurable is run, and stores the cursor meanwhile and afterwards.
func (s *subscription) runDurable(t *store.Topic) (err error) {
	defer s.durable.flushAtClose()()
	outer := s.ctx
	ctx, cancel := context.WithCancelCause(outer)
	s.ctx = ctx
	var wg sync.WaitGroup
	wg.Go(func() {
		for backoff.Sleep(ctx, durablePause) {
			if err := s.durable.flush(ctx, 1); errors.Is(err, store.ErrTaken) {
				cancel(err)
			}
		}
	})
	wg.Go(func() {
		if s.durable.awaitTakeOver(ctx) {
			cancel(store.ErrTaken)
		}
	})
	defer func() {
		if errors.Is(context.Cause(ctx), store.ErrTaken) && !errors.Is(err, errStopped) {
			err = store.ErrTaken
		}
		cancel(nil)
		wg.Wait()
		s.ctx = outer
		closing, done := retry.Bounded(context.WithoutCancel(ctx), t.Client)
		defer done()
		switch failed := s.durable.flush(closing, 1); {
		case failed == nil || errors.Is(err, store.ErrTaken) || errors.Is(err, store.ErrNoTopic):
		case errors.Is(err, errStopped): // the loop takes no error; its last messages are delivered again
			store.Recipe.For(t.Client, t.Name).With("durable", s.from.Name).Event("cannot store the durable cursor", failed)
		default:
			err = errors.Join(err, failed)
		}
	}()
	return s.run()
}

// run yields from the place on until the loop or something else ends.
func (s *subscription) run() error {
	live := s.at.Live
	for {
		if live {
			if at, ok := s.feed.join(s.at.Position); ok {
				if err := s.follow(at); !errors.Is(err, errBehind) {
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

// catchUp reads from the store until the feed can take over.
func (s *subscription) catchUp() error {
	for b, err := range s.feed.topic.Read(s.ctx, store.AllPartitions, s.at.Position) {
		if err != nil {
			return err
		}
		if s.expireDue && !b.Live && b.Position.Revision == s.at.Position.Revision {
			continue // the watch has only been created, and may yet find the history compacted
		}
		if err := s.beforeBatch(b.Skipped); err != nil {
			return err
		}
		s.noteGap(b.Skipped)
		if err := s.deliver(b.Messages, b.Position); err != nil {
			return err
		}
		if b.Live && s.feed.has(b.Position) {
			return nil
		}
	}
	return errStopped
}

// follow yields what the feed has and gets, and then leaves it.
func (s *subscription) follow(at index) error {
	defer s.feed.leave()
	for {
		v := s.feed.look(at)
		if err := s.beforeBatch(v.skipped); err != nil {
			return err
		}
		if v.lost {
			if !s.opts.Drop && !s.opts.Fail {
				return errBehind
			}
			if s.opts.Fail {
				return store.ErrSlow
			}
			at.next = v.oldest
			continue
		}
		if v.slab == nil {
			s.noteGap(v.skipped)
			if v.reached.Revision > s.at.Position.Revision {
				s.at.Position = v.reached // so that it is no gap when the revisions up to there are trimmed
			}
			if err := s.progress(v.reached); err != nil {
				return err
			}
			select {
			case <-v.changed:
			case <-v.done:
				if v.run.err != nil {
					return v.run.err
				}
				return errBehind // it was restarted
			case <-s.ctx.Done():
				return retry.Why(s.ctx)
			}
			continue
		}
		skip, err := s.skip(v)
		if err != nil {
			return err
		}
		s.noteGap(v.slab.skipped)
		s.missed += v.slab.before - at.before + uint64(skip)
		if err := s.deliver(v.slab.messages[skip:], v.slab.at); err != nil {
			return err
		}
		at = index{next: at.next + 1, before: v.slab.before + uint64(len(v.slab.messages))}
	}
}

// skip returns how many messages of a slab the policy leaves out.
func (s *subscription) skip(v view) (int, error) {
	if s.opts.Lag == 0 || !s.opts.Drop && !s.opts.Fail || v.waiting <= uint64(s.opts.Lag) {
		return 0, nil
	}
	if s.opts.Fail {
		return 0, store.ErrSlow
	}
	return int(min(v.waiting-uint64(s.opts.Lag), uint64(len(v.slab.messages)))), nil
}

// deliver yields messages, and notes the position after them.
func (s *subscription) deliver(messages []*store.Message, at sequence.Position) error {
	for _, m := range messages {
		if m.Offset.Compare(s.at.After) <= 0 {
			continue
		}
		if s.ctx.Err() != nil {
			return retry.Why(s.ctx)
		}
		s.at.After = m.Offset
		if s.mark.Pass(m.Time, m.Offset) && s.wanted(m) {
			if err := s.hand(m); err != nil {
				return err
			}
		}
		if s.durable != nil {
			s.durable.done(m.Offset, false)
			if err := s.durable.flush(s.ctx, durableMessages); err != nil {
				return err
			}
		}
	}
	if at.Revision >= s.at.Position.Revision {
		s.at.Position = at
		if s.durable != nil {
			s.durable.reached(at)
		}
	}
	return s.progress(at)
}

func (s *subscription) gapless() bool { return s.opts.Progress != nil }

// beforeBatch runs a deferred expiry, and ends a gapless subscription that has not reached a revision up to which its
// reader has skipped (invariant 4).
func (s *subscription) beforeBatch(skipped client.Revision) error {
	if s.expireDue {
		s.expireDue = false
		s.source.conf.Expire(s.ctx, s.feed.topic)
	}
	if s.gapless() && skipped > 0 && s.at.After.Compare(store.EndOf(skipped)) < 0 {
		return store.ErrSlow
	}
	return nil
}

// noteGap records a gap up to the revision to which a reader has skipped, unless the subscription has read that far or
// knows of the gap.
func (s *subscription) noteGap(skipped client.Revision) {
	if skipped <= max(s.at.Position.Revision, s.gaps.trimmed) {
		return
	}
	s.gaps.add(skipped)
	if s.durable != nil {
		s.durable.noteGap()
	}
}

// progress moves a gapless subscription to a position up to which it has every message, and tells the loop.
func (s *subscription) progress(at sequence.Position) error {
	end := store.EndOf(at.Revision)
	if !s.gapless() || end.Compare(s.at.After) < 0 {
		return nil
	}
	s.at.After = end
	if !s.opts.Progress(end) {
		return errStopped
	}
	return nil
}

// hand passes a message to the loop.
func (s *subscription) hand(m *store.Message) error {
	before := Skipped{Missed: s.missed, Gap: s.gaps.take(m.Offset)}
	s.missed = 0
	if s.durable != nil {
		return s.yieldDurable(m, before)
	}
	if !s.yield(m, before, nil) {
		return errStopped
	}
	return nil
}

// wanted reports whether the loop gets a message.
func (s *subscription) wanted(m *store.Message) bool {
	if m.Time < s.at.Since {
		return false
	}
	s.at.Since = 0
	return m.For("") && (s.opts.Filter == nil || s.opts.Filter(m))
}

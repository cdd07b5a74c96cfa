package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/watch"
)

const (
	// watchThink is the mean time between the actions of a watchClient.
	watchThink = 40 * time.Millisecond
	// streamWatchersMax is the members' limit of the watchers on one stream.
	streamWatchersMax = 5
)

// allKeys is the range of every key.
var allKeys = watch.Range{Start: "\x00", End: "\x00"}

// watchRanges nest and overlap, over the keys of the other clients. The last two never have an event, and the last is empty.
var watchRanges = []watch.Range{
	allKeys,
	{Start: "b", End: "c"},
	{Start: "b", End: "b2"},
	{Start: "b1", End: "b3"},
	{Start: "b3", End: "k1"},
	{Start: "k", End: "l"},
	{Start: "k", End: "\x00"},
	{Start: leasedPrefix, End: "m"},
	{Start: lockPrefix, End: "lock0"},
	{Start: resourceKey},
	{Start: "unused"},
	{Start: "k", End: "k"},
}

// watchClient has one watch stream at a time. It creates and cancels watchers, requests progress, and resumes its
// watchers on another member when the stream ends, or at random.
type watchClient struct {
	s       *sim
	stream  *watchStream
	mirrors bool    // it always has a watcher of all events
	moves   float64 // the chance that an action is a change of member
	slow    float64 // the chance that it stops reading after a response
}

func (s *sim) startWatchers() {
	for i := range s.Watchers {
		c := &watchClient{s: s, mirrors: i%2 == 0, moves: oneOf(s.rng, 0.005, 0.03, 0.15), slow: s.SlowReaders * s.rng.Float64()}
		s.watchers = append(s.watchers, c)
		c.stream = s.pick().openStream(c.slow)
		c.keepMirror()
		s.after(s.around(watchThink), c.act)
	}
}

// act does one thing, and another after a while.
func (c *watchClient) act() {
	s, stream := c.s, c.stream
	if !s.load {
		return
	}
	s.after(s.around(watchThink), c.act)
	c.keepMirror()
	switch p := s.rng.IntN(100); {
	case stream.hasEnded() || s.chance(c.moves):
		c.moveTo(s.pick())
	case p < 25 && len(stream.watchers) <= streamWatchersMax:
		stream.create(newWatcher(c.drawRequest()))
	case p < 40 && len(stream.watchers) > 0:
		if w := oneOf(s.rng, stream.watchers...); w != c.mirror() {
			stream.cancel(w)
		}
	case p < 75:
		stream.requestProgress()
	default:
		stream.tick()
	}
}

// mirror returns the watcher of all events that the client keeps, or nil.
func (c *watchClient) mirror() *watcher {
	for _, w := range c.stream.watchers {
		if r := w.request; c.mirrors && r.Range == allKeys && !r.NoPut && !r.NoDelete {
			return w
		}
	}
	return nil
}

// keepMirror creates that watcher, at the start and after a compaction has ended it.
func (c *watchClient) keepMirror() {
	if c.mirrors && c.mirror() == nil {
		start := max(c.stream.n.mach.CompactRevision(), 1)
		c.stream.create(newWatcher(watch.Request{Range: allKeys, Start: start, PrevKV: c.s.chance(0.5)}))
	}
}

// moveTo ends the stream, and resumes each watcher on n after the last revision that it has received.
func (c *watchClient) moveTo(n *member) {
	old := c.stream
	old.interrupted = true
	c.stream = n.openStream(c.slow)
	c.s.counts.WatchesMoved++
	for _, w := range old.watchers {
		request := w.request
		request.ID = 0
		request.Start = w.next
		resumed := newWatcher(request)
		c.s.Mutant.resuming(&resumed.request)
		c.s.countIf(n.up && w.lastEvent > n.mach.Revision(), WatchResumedAhead)
		c.stream.create(resumed)
	}
}

func (c *watchClient) drawRequest() watch.Request {
	s := c.s
	r := watch.Request{
		Range: c.drawRange(), Start: c.drawStart(),
		PrevKV: s.chance(0.4), NoPut: s.chance(0.15), NoDelete: s.chance(0.15), Fragment: s.chance(0.1), Progress: s.chance(0.5),
	}
	if s.chance(0.2) {
		r.ID = 1 + s.rng.Int64N(streamWatchersMax)
	}
	return r
}

// drawRange often repeats a range, because the watchers of one range share a group.
func (c *watchClient) drawRange() watch.Range {
	s := c.s
	switch {
	case len(c.stream.watchers) > 0 && s.chance(0.3):
		return oneOf(s.rng, c.stream.watchers...).request.Range
	case s.chance(0.25):
		return watch.Range{Start: fmt.Sprint(burstPrefix, s.rng.IntN(3))}
	default:
		return oneOf(s.rng, watchRanges...)
	}
}

// drawStart returns 0, or a revision in the past, or one near a boundary: the member's present, the start of its history
// in memory, or its compact revision.
func (c *watchClient) drawStart() int64 {
	rng, m := c.s.rng, c.stream.n.mach
	near := func(revision int64) int64 { return max(revision-2+rng.Int64N(6), 1) }
	past := max(m.Revision()-rng.Int64N(300), 1)
	return oneOf(rng, 0, 0, past, past, near(m.Revision()), near(m.History().First()), near(m.CompactRevision()))
}

// finishWatches requires that every stream catches up on a member of the settled cluster.
func (s *sim) finishWatches() {
	for _, c := range s.watchers {
		if c.stream.hasEnded() || !slices.Contains(s.members(), c.stream.n) {
			c.moveTo(oneOf(s.rng, s.members()...))
		}
		c.keepMirror()
		caughtUp := func() bool { return len(c.stream.requests) == 0 && c.stream.completeAt == s.oracle.revision }
		if !s.await(requestTimeout, caughtUp) {
			s.violate("watch", "a stream of member %d does not catch up with revision %d", c.stream.n.id, s.oracle.revision)
		}
	}
}

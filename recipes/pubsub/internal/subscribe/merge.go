package subscribe

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// Merge reads several topics as one log.
type Merge struct {
	Client *client.Client
	// Prefix is what the keys of all the topics have in common, after layout.TopicRoot.
	Prefix string
	// List returns the topics that exist now. Includes reports whether a topic that appears later is read too.
	List     func(context.Context) ([]*store.Topic, error)
	Includes func(name string) bool
	// Expire is retention.ExpireIn.
	Expire func(context.Context, *store.Topic, *store.State) bool
	// Yield is the body of the loop.
	Yield func(topic string, m *store.Message, gap bool) bool
	// Progress is that of Options, and makes the merge gapless. Accepted is then that of package gapless.
	Progress func(store.Offset) bool
	Accepted map[string]int64

	// The rest is owned by the goroutine of Run.
	lanes []lane
	at    store.Place
	mark  store.Bookmark
	gaps  gaps
	known map[string]client.Revision // by topic: the revision up to which trimming was noticed
}

// lane is the partition that a lane of the merged log stands for.
type lane struct {
	topic     string
	partition int
}

// Run yields messages until Yield returns false, which is no error.
func (m *Merge) Run(ctx context.Context, from store.Start) error {
	if from.Kind == store.Durable {
		return errors.New("invalid start position: Durable cannot be used with Merge or Match")
	}
	m.mark = store.NewBookmark(from)
	var begun *uint64 // the epoch of m.at
	return retry.Loop(ctx, nil, func() error {
		epoch := m.Client.Epoch()
		if begun != nil && *begun != epoch {
			from, begun = m.mark.Rewind(), nil
			m.gaps = gaps{next: true} // the former cluster may have had more messages
		}
		// Partitions that are created after this revision are found by their keys.
		res, err := m.Client.Get(ctx, layout.TopicRegistry, client.CountOnly())
		if err != nil {
			return err
		}
		topics, err := m.List(ctx) // also after a compaction: topics may have been created meanwhile
		if err == nil && begun == nil {
			err = m.begin(ctx, topics, res.Revision, from)
		}
		if err == nil {
			begun = &epoch
			err = m.read(ctx, topics, res.Revision, epoch)
		}
		if err != nil && m.Client.Epoch() != epoch {
			return client.ErrClusterChanged
		}
		return err
	})
}

// begin finds the earliest of the places that the start means in each topic.
func (m *Merge) begin(ctx context.Context, topics []*store.Topic, listed client.Revision, from store.Start) error {
	m.at = store.Place{Position: sequence.Position{Revision: listed}}
	m.known = make(map[string]client.Revision)
	states, err := store.States(ctx, topics)
	if err != nil {
		return err
	}
	if m.Progress != nil && from.Kind == store.After {
		return m.resume(ctx, states, listed, from.Offset)
	}
	places, err := m.resolveAll(ctx, states, from)
	if err != nil {
		return err
	}
	for i, t := range states {
		if places[i] == nil {
			continue
		}
		p := *places[i]
		m.known[t.Name] = p.Trimmed
		isNewTopic := from.Offset.Revision < t.Created && p.Trimmed == 0 // which is no gap in a merge
		if p.Gap && !isNewTopic {
			m.gaps.add(p.Trimmed)
		}
		if isFirst := len(m.known) == 1; isFirst {
			m.at = p
		}
		at := &m.at.Position
		at.Revision, at.From = min(at.Revision, p.Position.Revision), min(at.From, p.Position.From)
		if p.After.Compare(m.at.After) < 0 {
			m.at.After = p.After
		}
	}
	if m.at.Position.Revision > listed { // a topic that was created since may have messages up to there
		m.at.Position = sequence.Position{Revision: listed}
	}
	return nil
}

// resume begins a gapless merge after an offset. It skips nothing that is trimmed, and nothing of a topic that was deleted:
// the read finds that in the store's history, or calls checkComplete.
func (m *Merge) resume(ctx context.Context, topics []store.TopicState, listed client.Revision, after store.Offset) error {
	m.at.After = after
	m.at.Position.Revision = min(after.Complete(), listed)
	for i, t := range topics {
		p, err := t.ResumeIn(ctx, &t.State, after)
		if err != nil {
			return err
		}
		if i == 0 || p.Position.From < m.at.Position.From {
			m.at.Position.From = p.Position.From
		}
	}
	return nil
}

// checkComplete returns store.ErrSlow if a scan after a revision may miss messages whose trimming was not accepted
// (invariant 4).
func (m *Merge) checkComplete(ctx context.Context, topics []*store.Topic, after client.Revision) error {
	states, err := store.States(ctx, topics)
	if err != nil {
		return err
	}
	for _, t := range states {
		if t.State.History.Trimmed.Until > max(after, client.Revision(m.Accepted[t.Name])) {
			return store.ErrSlow
		}
	}
	return nil
}

// noteTrimmed adds a gap for each topic that has been trimmed beyond a revision.
func (m *Merge) noteTrimmed(ctx context.Context, topics []*store.Topic, after client.Revision) error {
	states, err := store.States(ctx, topics)
	if err != nil {
		return err
	}
	for _, t := range states {
		if until := t.TrimmedBeyondIn(&t.State, after); until > m.known[t.Name] {
			m.known[t.Name] = until
			m.gaps.add(until)
		}
	}
	return nil
}

// resolvesMax limits the concurrent calls of resolve. One that checks for idleness can take 100 ms on etcd.
const resolvesMax = 64

// resolveAll returns the place of a start in each topic, or nil if the topic was deleted. A panic in Config.Token or an
// interceptor reaches the caller, as it does from the loop's other requests.
func (m *Merge) resolveAll(ctx context.Context, topics []store.TopicState, from store.Start) ([]*store.Place, error) {
	places := make([]*store.Place, len(topics))
	failures := make([]error, len(topics))
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	slots := make(chan struct{}, resolvesMax)
	var resolves sync.WaitGroup
	for i, t := range topics {
		slots <- struct{}{}
		resolves.Go(func() {
			failures[i] = callback.Run(func() error {
				p, err := m.resolve(ctx, t, from)
				if err == nil {
					places[i] = &p
				} else if !errors.Is(err, store.ErrNoTopic) {
					fail(err)
				}
				return nil
			})
			<-slots
		})
	}
	resolves.Wait()
	if panicked, ok := errors.AsType[*callback.PanicError](errors.Join(failures...)); ok {
		panic(panicked.Value)
	}
	return places, context.Cause(ctx)
}

// resolve takes requests only for Since, for an offset that is trimmed, and for a topic with expired messages.
func (m *Merge) resolve(ctx context.Context, t store.TopicState, from store.Start) (store.Place, error) {
	from = t.CheckIdleIn(ctx, &t.State, from)
	if from.Kind != store.Latest && m.Expire(ctx, t.Topic, &t.State) {
		return t.Resolve(ctx, from)
	}
	return t.ResolveIn(ctx, &t.State, from)
}

// read continues from where the loop is.
func (m *Merge) read(ctx context.Context, topics []*store.Topic, listed client.Revision, epoch uint64) error {
	l := sequence.Log{Under: layout.TopicRoot + m.Prefix, Now: listed, Found: m.found}
	l.BeforeScan = func(ctx context.Context, after client.Revision) error {
		if m.Progress != nil {
			return m.checkComplete(ctx, topics, after)
		}
		return m.noteTrimmed(ctx, topics, after)
	}
	if m.Progress != nil && m.at.Position.Revision == 0 { // a scan from the beginning does not call BeforeScan
		if err := m.checkComplete(ctx, topics, 0); err != nil {
			return err
		}
	}
	m.lanes = nil
	for _, t := range topics {
		for p, prefix := range t.Log.Lanes {
			l.Lanes, m.lanes = append(l.Lanes, prefix), append(m.lanes, lane{t.Name, p})
		}
	}
	reader := sequence.NewReader(m.Client, l)
	if m.Client.Epoch() != epoch {
		return client.ErrClusterChanged
	}
	for b, err := range reader.Pass(ctx, m.at.Position) {
		if err != nil || !m.deliver(b) {
			return err
		}
	}
	return nil
}

// found returns the lane of a record in a new partition: of a new topic, or of one that was created again with more.
func (m *Merge) found(key string) string {
	name, rest := layout.SplitTopicKey(key)
	if !strings.HasPrefix(rest, layout.TopicLog) || strings.HasSuffix(rest, "/"+layout.FloorSegment) || !m.Includes(name) {
		return ""
	}
	var p int
	if _, err := fmt.Sscanf(rest, layout.TopicLog+"%02d/", &p); err != nil {
		return ""
	}
	m.lanes = append(m.lanes, lane{name, p})
	return key[:strings.LastIndex(key, "/")+1]
}

// decode returns the messages of a batch in the order of their offsets, and then of their topics. Their Partition is the lane.
func (m *Merge) decode(b sequence.Batch) (messages []*store.Message) {
	byTopic := make(map[string][]sequence.Entry)
	for _, e := range b.Entries {
		topic := m.lanes[e.Lane].topic
		byTopic[topic] = append(byTopic[topic], e)
	}
	for _, topic := range slices.Sorted(maps.Keys(byTopic)) {
		messages = append(messages, store.DecodeBatch(byTopic[topic])...)
	}
	slices.SortStableFunc(messages, func(a, b *store.Message) int { return a.Offset.Compare(b.Offset) })
	return messages
}

// deliver yields the messages of a batch in order, and reports whether the loop wants more.
func (m *Merge) deliver(b sequence.Batch) bool {
	var previous store.Offset
	for _, msg := range m.decode(b) {
		// Stored messages of two topics may have the same offset. A start at it is known to be after the first only.
		tied := msg.Offset == previous
		previous = msg.Offset
		if order := msg.Offset.Compare(m.at.After); order < 0 || order == 0 && !tied {
			continue
		}
		// Commits are delivered whole, so the revision tells the bookmark what was passed.
		if msg.Time < m.at.Since || !msg.For("") || !m.mark.Pass(msg.Time, store.Offset{Revision: msg.Offset.Revision}) {
			continue
		}
		m.at.Since = 0
		lane := m.lanes[msg.Partition]
		msg.Partition = lane.partition
		if !m.Yield(lane.topic, msg, m.gaps.take(msg.Offset)) {
			return false
		}
	}
	m.at.Position = b.Position
	if end := store.EndOf(b.Position.Revision); m.Progress != nil && end.Compare(m.at.After) >= 0 {
		return m.Progress(end)
	}
	return true
}

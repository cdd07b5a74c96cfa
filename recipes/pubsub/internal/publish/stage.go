package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/leasepool"
	"github.com/latchkey-go/latchkey/recipes/internal/portable"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// refreshPause is how long Stage relies on the incarnation and the revision that were last seen.
const refreshPause = time.Second

// staging is the messages of one run of a transaction, of all topics and Writers.
type staging struct {
	tag    uint32                  // of the records' ids
	topics map[string]*stagedTopic // by name
}

// firstIndex returns the index of a topic's first message. The messages are numbered topic by topic.
func (all *staging) firstIndex(of *stagedTopic) (index uint64) {
	for name, s := range all.topics {
		if name < of.name {
			index += s.messages
		}
	}
	return index
}

// stagedTopic is what the messages of one topic in a transaction share.
type stagedTopic struct {
	name     string // with the namespace
	messages uint64
	topic    *store.Topic
	seed     client.Revision
	round    int                        // of the commit, in which topic and seed were read
	dedup    map[string]portable.Window // the ids of the messages, with the windows of those that are relayed
	windows  leasepool.Confirmed
}

// Stage adds a new message to a transaction. ctx is for the hooks.
func (w *Writer) Stage(ctx context.Context, tx *client.Tx, d *Draft) error {
	span := w.begin(ctx, d)
	err := w.stage(tx, d, w.space.AdmitStaged)
	span.Staged("", err)
	return err
}

// Restage is Stage for a message that replaces its dead letter: it needs no space, and the hooks have seen it.
func (w *Writer) Restage(tx *client.Tx, d *Draft) error {
	return w.stage(tx, d, func(context.Context, int) (space.Admission, error) { return space.Admitted, nil })
}

// stage reads nothing in the transaction, and the record is built at the commit, so the caller may work for any time in
// between.
func (w *Writer) stage(tx *client.Tx, d *Draft, admit func(ctx context.Context, size int) (space.Admission, error)) error {
	ctx, all := tx.Context(), client.TxLocal[staging](tx)
	s, err := w.stagedIn(ctx, all)
	if err != nil {
		return err
	}
	if err := w.refuseTaken(tx, s, d); err != nil {
		return err
	}
	admission, err := admit(ctx, d.StoredBytes())
	if err != nil {
		w.notify(ctx, 0, 0, err)
		return err
	}
	position := s.messages
	s.messages++
	ops := 1
	if d.Dedup != "" {
		s.dedup[d.Dedup] = d.rowWindow
		ops++
	}
	if d.rowWindow.IsKnown() {
		ops++
	}
	tx.In(w.client).StageLate(ops, func(ctx context.Context, round int) ([]client.Compare, []client.Op, error) {
		if err := admission(ctx); err != nil {
			w.notify(ctx, 0, 0, err)
			return nil, nil, err
		}
		if err := w.catchUp(ctx, s, d, round); err != nil {
			return nil, nil, err
		}
		return w.build(ctx, s, d, sequence.ID{Seed: s.seed, Tag: all.tag, Count: all.firstIndex(s) + position}, round)
	})
	tx.AfterCommit(func(client.Revision) { w.notify(ctx, 1, d.StoredBytes()+w.conf.Topic.RecordOverhead(), nil) })
	return nil
}

// refuseTaken returns store.ErrDuplicate if a dedup id is taken, in the store or in the transaction. It returns a conflict
// instead if the caller's reads are outdated: the write that took the id may have changed them.
func (w *Writer) refuseTaken(tx *client.Tx, s *stagedTopic, d *Draft) error {
	earlier, staged := s.dedup[d.Dedup]
	if !earlier.Covers(d.rowWindow.Start) { // a transaction cannot write the key twice
		return portable.ErrNextRound
	}
	if staged {
		return w.conf.Duplicate(d.Dedup, store.Offset{})
	}
	err := w.checkDedup(tx.Context(), s.topic, d)
	if errors.Is(err, store.ErrDuplicate) {
		return cmp.Or(tx.CheckReads(), err)
	}
	return err
}

// stagedIn returns the part of a transaction that is for the writer's topic.
func (w *Writer) stagedIn(ctx context.Context, all *staging) (*stagedTopic, error) {
	if all.topics == nil {
		*all = staging{tag: rand.Uint32(), topics: make(map[string]*stagedTopic)}
	}
	name := w.client.Prefix() + "\x00" + w.conf.Topic.Name
	if s := all.topics[name]; s != nil {
		return s, nil
	}
	t, err := w.recent(ctx)
	if err != nil {
		return nil, err
	}
	s := &stagedTopic{name: name, topic: t, seed: w.client.Seen(), dedup: make(map[string]portable.Window)}
	all.topics[name] = s
	return s, nil
}

// recent returns an incarnation that was read within refreshPause.
func (w *Writer) recent(ctx context.Context) (*store.Topic, error) {
	now := int64(time.Since(w.opened))
	if now-w.refreshed.Load() <= int64(refreshPause) {
		return w.conf.Topic.Current(ctx)
	}
	t, err := w.conf.Topic.Refresh(ctx)
	if err == nil {
		w.refreshed.Store(now)
	}
	return t, err
}

// catchUp reads again what a message depends on, after a commit was refused: trimming may have passed the seed, the topic
// may have been created again, and the dedup id may have been taken.
func (w *Writer) catchUp(ctx context.Context, s *stagedTopic, d *Draft, round int) error {
	if round == 0 {
		return nil
	}
	if round > s.round {
		t, err := w.conf.Topic.Refresh(ctx)
		if err != nil {
			return fmt.Errorf("publish to topic %q: %w", w.conf.Topic.Name, retry.NotApplied(err))
		}
		s.topic = t
		s.seed = w.client.Seen()
		s.round = round
	}
	err := w.checkDedup(ctx, s.topic, d)
	if errors.Is(err, store.ErrDuplicate) { // the caller must learn of it
		return fmt.Errorf("%w: %w", client.ErrConflict, err)
	}
	return err
}

// build returns the conditions and operations of a staged message.
func (w *Writer) build(ctx context.Context, s *stagedTopic, d *Draft, id sequence.ID, round int) ([]client.Compare, []client.Op, error) {
	t := s.topic
	c := w.newCommit(t, []*Draft{d})
	c.id = id
	// Without the count, the messages of a transaction share the floor's condition, as they do the topic's.
	lowest := sequence.ID{Seed: id.Seed, Tag: id.Tag}
	conditions := []client.Compare{t.Exists(), client.Value(t.Keys.Floor).Less([]byte(lowest.String())), client.Missing(c.key(0))}
	ops := []client.Op{client.OpPut(c.key(0), c.records[0].value)}
	if d.Dedup == "" {
		return conditions, ops, nil
	}
	lease, err := t.Windows().LeaseForRound(ctx, w.conf.DedupWindow, round, &s.windows)
	if err != nil {
		return nil, nil, err
	}
	conditions = append(conditions, dedupAvailable(c.dedupKey, d))
	ops = append(ops, client.OpPut(c.dedupKey, []byte(c.id.String()), client.WithLease(lease)))
	if d.rowWindow.IsKnown() {
		ops = append(ops, client.OpPut(rowWindowKey(t, d.Dedup), d.rowWindow.Value(), client.WithLease(lease)))
	}
	return conditions, ops, nil
}

package store

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

const (
	// newKeysMax limits the new records of a partition that Backlog.Update reads without pages.
	newKeysMax = 256
	// recentSeeds is by how many revisions the id of a new record usually is behind at most.
	recentSeeds = 128
)

// Backlog follows the records of a topic from the oldest one that a group has not handled. Its first Update takes their sizes
// from the history as far as that has counted them, and reads the keys of the rest. Each later Update reads only the keys of
// the new records. The zero value is ready. It is not safe for concurrent use.
type Backlog struct {
	topic   *Topic            // nil until the start was found
	placed  client.Revision   // of GroupKeys.Name, which a Seek and a new group write
	counted counted           // instead of records, unless the size is exact
	end     sequence.Position // after records
	records []sequence.Entry  // of all partitions, in the order of commits, without values
	total   Note              // of records
	keys    int64             // stored from end.From on, at end.Revision; zero if that is not known
	others  others
}

// counted is the size of whole segments of the history and of all later records, which may include handled messages.
type counted struct {
	messages, bytes int64
	overhead        int64 // what bytes includes for each record
}

// others notices records that were published between a backlog's updates, and are not its group's redriven copies.
type others struct {
	seen        bool
	copiesSince int64           // after the update that set seen
	revision    client.Revision // of the last update
	copies      int64           // the version of GroupKeys.Redriven at that revision
}

func (o *others) update(s *GroupState) {
	var published int64
	for _, e := range s.added {
		if e.Revision > o.revision {
			published++
		}
	}
	copies := max(s.Redriven.Version-o.copies, 0)
	if o.seen {
		o.copiesSince += copies
	}
	if published > copies {
		o.seen = true
	}
	o.revision = s.end.Revision
	o.copies = s.Redriven.Version
}

// GroupState is what Backlog.Update has read of a group, at a revision up to which the backlog is complete.
type GroupState struct {
	Placed   client.Revision // of GroupKeys.Name
	Redriven client.KV       // zero if the key is missing

	end     sequence.Position
	trimmed client.Revision
	cursors []Cursor
	added   []sequence.Entry // the new records
	partial bool             // a limit has cut added short
	keys    int64            // stored from the backlog's end.From on
}

// Update brings the backlog up to date. With exact, it replaces the history's sizes by reading all keys. It returns ErrNoGroup
// if the group has no cursors.
func (b *Backlog) Update(ctx context.Context, t *Topic, keys GroupKeys, exact bool) (*GroupState, error) {
	if b.topic != nil && (b.topic.Epoch != t.Epoch || b.topic.Created != t.Created) {
		*b = Backlog{}
	}
	s, err := b.readAllNew(ctx, t, keys)
	if err != nil {
		return nil, err
	}
	b.others.update(s)
	b.keys = 0
	switch {
	case b.topic == nil, b.placed != s.Placed, exact && !b.Exact():
		err = b.restart(ctx, t, keys, s, exact)
	case s.partial:
		err = b.scan(ctx)
	default:
		if s.end.From == b.end.From {
			b.keys = s.keys
		}
		b.add(s.added, s.end)
	}
	if err != nil {
		return nil, err
	}
	b.dropHandled(s)
	return s, nil
}

// CopiesBesideOthers returns how many copies were redriven since an Update first found a new message of another publisher.
func (b *Backlog) CopiesBesideOthers() int64 { return b.others.copiesSince }

// Exact reports whether the size from Behind is exact. Otherwise it is an upper bound.
func (b *Backlog) Exact() bool { return b.counted.messages == 0 }

// Behind returns the size of what was committed after the oldest unhandled message, with overhead bytes for each record.
// It returns false if the group has handled everything.
func (b *Backlog) Behind(overhead int64) (size Segment, unhandled bool) {
	if !b.Exact() {
		size = Segment{Messages: b.counted.messages, Bytes: b.counted.bytes}
		if overhead != b.counted.overhead {
			size.Bytes += overhead * b.counted.messages // a record has at least one message
		}
		return size, true
	}
	size = Segment{Messages: b.total.Messages, Bytes: b.total.Bytes + overhead*int64(len(b.records))}
	for _, e := range b.records {
		if e.Revision != b.records[0].Revision {
			break
		}
		note := NoteOf(e)
		size.Messages -= note.Messages
		size.Bytes -= note.Bytes + overhead
	}
	return size, len(b.records) > 0
}

// readAllNew is read for all new records. Their ids are above the floor, but a search from there costs the server a step for
// each record of the last two passes. So it searches the recent ids first. That has found all if it explains the number of
// keys, which no pass lowers without raising the floor.
func (b *Backlog) readAllNew(ctx context.Context, t *Topic, keys GroupKeys) (*GroupState, error) {
	if recent := sequence.Bound(b.end.Revision - recentSeeds); b.keys > 0 && recent > b.end.From {
		s, err := b.read(ctx, t, keys, recent)
		if err != nil || s.end.From == b.end.From && s.keys == b.keys+int64(len(s.added)) {
			return s, err
		}
	}
	return b.read(ctx, t, keys, b.end.From)
}

// read reads the group's state and, if the backlog has a start, the keys of the new records from an id on, in one request.
func (b *Backlog) read(ctx context.Context, t *Topic, keys GroupKeys, from string) (*GroupState, error) {
	gets := []client.Op{
		client.OpGet(t.Keys.Floor), client.OpGet(t.Keys.Counted),
		client.OpGet(keys.Name), client.OpGet(keys.Redriven), client.OpGet(keys.Cursors, client.Prefix()),
	}
	fixed := len(gets)
	if b.topic != nil {
		for _, lane := range t.Log.Lanes {
			all := client.Range(lane + sequence.Bound(math.MaxInt64))
			gets = append(gets,
				client.OpGet(lane+b.end.From, all, client.CountOnly()),
				client.OpGet(lane+from, all, client.MinCreateRevision(b.end.Revision+1), client.KeysOnly(), client.Limit(newKeysMax)))
		}
	}
	res, err := t.Commit(ctx, gets...)
	if err != nil {
		return nil, err
	}
	s, err := parseGroupState(res)
	if err != nil {
		return nil, err
	}
	if len(s.cursors) != t.Partitions {
		return nil, ErrNoGroup
	}
	lanes := res.Results[fixed:]
	for p := range len(lanes) / 2 {
		counted, found := lanes[2*p].Get, lanes[2*p+1].Get
		s.keys += counted.Count
		s.partial = s.partial || found.More
		for _, kv := range found.KVs {
			if e, ok := t.Log.Entry(p, kv); ok {
				s.added = append(s.added, e)
			}
		}
	}
	slices.SortFunc(s.added, func(a, b sequence.Entry) int { return cmp.Compare(a.Revision, b.Revision) })
	return s, nil
}

// parseGroupState parses the results of read that precede the records.
func parseGroupState(res *client.TxnResult) (*GroupState, error) {
	floor, name := firstKV(res.Results[0]), firstKV(res.Results[2])
	s := &GroupState{
		Placed:   name.ModRevision,
		Redriven: firstKV(res.Results[3]),
		end:      sequence.Position{Revision: res.Revision, From: string(floor.Value)},
	}
	for _, kv := range res.Results[1].Get.KVs {
		var counted Counted
		if err := json.Unmarshal(kv.Value, &counted); err != nil {
			return nil, fmt.Errorf("history: %w", err)
		}
		s.trimmed = counted.Until
	}
	for _, kv := range res.Results[4].Get.KVs {
		cur, err := ParseCursor(kv.Value)
		if err != nil {
			return nil, err
		}
		s.cursors = append(s.cursors, cur)
	}
	return s, nil
}

// firstKV returns the first key of a read, or the zero KV.
func firstKV(res client.OpResult) client.KV {
	if len(res.Get.KVs) == 0 {
		return client.KV{}
	}
	return res.Get.KVs[0]
}

// restart finds the oldest unhandled record, and measures the topic from there on.
func (b *Backlog) restart(ctx context.Context, t *Topic, keys GroupKeys, s *GroupState, exact bool) error {
	all := slices.Repeat([]int64{1}, t.Partitions) // any partition may have unhandled messages
	first, err := t.firstUnhandled(ctx, &Progress{Revision: s.end.Revision, Cursors: s.cursors}, all)
	if err != nil {
		return err
	}
	if first.Revision == 0 {
		*b = Backlog{topic: t, placed: s.Placed, end: s.end, others: b.others}
		return nil
	}
	state, err := t.State(ctx)
	if err != nil {
		return err
	}
	earlier := state.History.before(func(s Segment) bool { return s.Until < first.Revision })
	start := sequence.Position{Revision: first.Revision - 1, From: earlier.Floor}
	*b = Backlog{topic: t, placed: s.Placed, end: start, others: b.others}
	if !exact {
		b.addCounted(&state.History)
	}
	if b.Exact() {
		return b.scan(ctx)
	}
	rest, err := b.read(ctx, t, keys, b.end.From) // a scan would also page through the last segment
	if err != nil {
		return err
	}
	if rest.partial {
		return b.scan(ctx)
	}
	b.add(rest.added, rest.end)
	return nil
}

// addCounted moves the end of an empty backlog past the segments that have counts.
func (b *Backlog) addCounted(h *History) {
	b.counted.overhead = h.Overhead
	for _, s := range h.Segments {
		if s.Until <= b.end.Revision {
			continue
		}
		if s.Messages == 0 {
			return
		}
		b.counted.messages += s.Messages
		b.counted.bytes += s.Bytes
		b.end = s.End()
	}
}

// scan adds all new records, in pages. If it fails, the next Update continues.
func (b *Backlog) scan(ctx context.Context) error {
	for batch, err := range b.topic.ScanKeys(ctx, AllPartitions, b.end) {
		if err != nil {
			return err
		}
		b.add(batch.Entries, batch.Position)
	}
	return nil
}

// add appends the records up to a position.
func (b *Backlog) add(records []sequence.Entry, end sequence.Position) {
	for _, e := range records {
		note := NoteOf(e)
		if !b.Exact() { // an upper bound drops no record, so it needs only their sizes
			b.counted.messages += note.Messages
			b.counted.bytes += note.Bytes + b.counted.overhead
			continue
		}
		e.Note = strings.Clone(e.Note) // the rest of the key is not kept
		b.total.Messages += note.Messages
		b.total.Bytes += note.Bytes
		b.records = append(b.records, e)
	}
	b.end = end
}

// dropHandled drops the leading records that are handled or trimmed.
func (b *Backlog) dropHandled(s *GroupState) {
	for len(b.records) > 0 {
		e := b.records[0]
		if e.Revision > s.trimmed && s.cursors[e.Lane].Unhandled(e) > 0 {
			return
		}
		note := NoteOf(e)
		b.total.Messages -= note.Messages
		b.total.Bytes -= note.Bytes
		b.records = b.records[1:]
	}
}

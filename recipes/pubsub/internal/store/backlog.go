package store

import (
	"context"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// countedMessagesMax is the size from which a counted segment takes no new records. It bounds what Narrow reads at a time.
const countedMessagesMax = 1024

// Backlog follows the records of a topic from the oldest one that any consumer needs. Its size is an upper bound, which
// Narrow lowers. The zero value is ready. It is not safe for concurrent use.
//
//	records: keys in memory | counted: only sizes, from the history at first | end
//
// Only a new consumer or a Seek moves a cursor back, and Update then starts again. So an outdated cursor only makes the
// backlog seem larger, and no Update has to read all consumers.
type Backlog struct {
	topic     *Topic // nil until the start was found
	sizing    sizing
	consumers roster
	trimmed   client.Revision

	records     []sequence.Entry // of all partitions, in the order of commits, without values
	countedFrom sequence.Position
	counted     []Segment         // after records
	size        Segment           // of records and counted
	end         sequence.Position // after both
	keys        int64             // stored from end.From on, at end.Revision; zero if that is not known
	others      others
}

// sizing is what the sizes of a backlog depend on.
type sizing struct {
	overhead    int64 // bytes for each record
	limitsBytes bool  // otherwise the bytes may be wrong
}

// others notices records that were published between a backlog's updates, and are not redriven copies.
type others struct {
	seen        bool
	copiesSince int64           // after the update that set seen
	revision    client.Revision // of the last update
	copies      int64           // the version of Keys.Redriven at that revision
}

func (o *others) update(s *news) {
	var published, marked int64
	for _, e := range s.added {
		if e.Revision <= o.revision {
			continue
		}
		published++
		if NoteOf(e).Only != "" {
			marked++
		}
	}
	copies := max(s.Topic.Version-o.copies, marked) // the version counts commits, which can have several copies
	if o.seen {
		o.copiesSince += copies
	}
	if published > copies {
		o.seen = true
	}
	o.revision = s.end.Revision
	o.copies = s.Topic.Version
}

// Update adds the new records and consumers, usually in one request. It returns the counters of a group's redrives.
func (b *Backlog) Update(ctx context.Context, t *Topic, group GroupKeys) (Redrives, error) {
	if b.topic != nil && (b.topic.Epoch != t.Epoch || b.topic.Created != t.Created) {
		*b = Backlog{}
	}
	s, err := b.readAllNew(ctx, t, group)
	if err != nil {
		return Redrives{}, err
	}
	b.others.update(s)
	b.keys = 0
	current := sizing{overhead: int64(t.handle.RecordOverhead()), limitsBytes: t.Retention().Bytes > 0}
	switch {
	case b.topic == nil, len(s.placed) > 0, b.sizing != current:
		err = b.restart(ctx, t, group, s, current)
	case s.partial:
		err = b.scan(ctx)
	default:
		if s.end.From == b.end.From {
			b.keys = s.keys
		}
		b.add(s.added, s.end)
	}
	if err != nil {
		return Redrives{}, err
	}
	b.consumers.revision = s.end.Revision
	b.trimmed = s.trimmed
	b.dropUnneeded()
	return s.Redrives, nil
}

// Narrow brings the size closer to the exact one: it reads the keys of the oldest counted segment, or the cursors of
// consumers that seem to need the oldest record. Call it only while Exact is false.
func (b *Backlog) Narrow(ctx context.Context) error {
	var err error
	if len(b.records) == 0 {
		err = b.expand(ctx)
	} else {
		err = b.consumers.read(ctx, b.topic, b.consumers.needing(b.records[0], consumersPerRead))
	}
	b.dropUnneeded()
	return err
}

// CopiesBesideOthers returns how many copies were redriven since an Update first found a new message of another publisher.
func (b *Backlog) CopiesBesideOthers() int64 { return b.others.copiesSince }

// Empty reports whether no consumer needs any record.
func (b *Backlog) Empty() bool { return len(b.records) == 0 && len(b.counted) == 0 }

// Exact reports whether the size from Behind is exact, as of the last Update.
func (b *Backlog) Exact() bool {
	_, known := b.Laggard()
	return known || b.Empty()
}

// Laggard returns a consumer that still needed the oldest record at the last Update or later, if one is known.
func (b *Backlog) Laggard() (Laggard, bool) {
	if len(b.records) == 0 {
		return Laggard{}, false
	}
	return b.consumers.laggard(b.records[0])
}

// Behind returns the size of what was committed after the oldest record that a consumer needs.
func (b *Backlog) Behind() Segment {
	size := b.size
	for _, e := range b.records {
		if e.Revision != b.records[0].Revision {
			break
		}
		size.shrink(b.sizeOf(e))
	}
	return size
}

func (b *Backlog) sizeOf(e sequence.Entry) Segment {
	note := NoteOf(e)
	return Segment{Messages: note.Messages, Bytes: note.Bytes + b.sizing.overhead}
}

func (s *Segment) grow(by Segment) {
	s.Messages += by.Messages
	s.Bytes += by.Bytes
}

func (s *Segment) shrink(by Segment) {
	s.Messages -= by.Messages
	s.Bytes -= by.Bytes
}

// restart reads all consumers, finds the oldest record that one has not handled, and measures the topic from there on.
func (b *Backlog) restart(ctx context.Context, t *Topic, group GroupKeys, s *news, sizing sizing) error {
	consumers := roster{revision: s.end.Revision}
	if err := consumers.read(ctx, t, append(b.consumers.names(), s.placed...)); err != nil {
		return err
	}
	first, err := consumers.firstUnhandled(ctx, t)
	if err != nil {
		return err
	}
	empty := Backlog{topic: t, sizing: sizing, consumers: consumers, end: s.end, others: b.others}
	if first.Revision == 0 {
		*b = empty
		return nil
	}
	state, err := t.State(ctx)
	if err != nil {
		return err
	}
	earlier := state.History.before(func(s Segment) bool { return s.Until < first.Revision })
	*b = empty
	b.end = sequence.Position{Revision: first.Revision - 1, From: earlier.Floor}
	b.addHistory(&state.History)
	if b.Empty() {
		return b.scan(ctx)
	}
	rest, err := b.read(ctx, t, group, b.end.From) // a scan would also page through the last segment
	if err != nil {
		return err
	}
	if rest.partial {
		return b.scan(ctx)
	}
	b.add(rest.added, rest.end)
	return nil
}

// addHistory moves the end of an empty backlog past the segments that have counts. The first of them may also count
// records from before the backlog's start.
func (b *Backlog) addHistory(h *History) {
	if b.sizing.limitsBytes && h.Overhead != b.sizing.overhead {
		return // the next pass counts them again
	}
	b.countedFrom = b.end
	for _, s := range h.Segments {
		if s.Until <= b.end.Revision {
			continue
		}
		if s.Messages == 0 {
			return
		}
		b.counted = append(b.counted, s)
		b.size.grow(s)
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

// add appends the records up to a position. After counted segments, it keeps only their size.
func (b *Backlog) add(records []sequence.Entry, end sequence.Position) {
	b.end = end
	if len(b.counted) == 0 {
		b.keep(records)
		return
	}
	if b.counted[len(b.counted)-1].Messages >= countedMessagesMax {
		b.counted = append(b.counted, Segment{})
	}
	last := &b.counted[len(b.counted)-1]
	last.Until = end.Revision
	last.Floor = end.From
	for _, e := range records {
		size := b.sizeOf(e)
		last.grow(size)
		b.size.grow(size)
	}
}

// keep appends to b.records.
func (b *Backlog) keep(records []sequence.Entry) {
	for _, e := range records {
		e.Note = strings.Clone(e.Note) // the rest of the key is not kept
		b.size.grow(b.sizeOf(e))
		b.records = append(b.records, e)
	}
}

// expand replaces the oldest counted segment by its records.
func (b *Backlog) expand(ctx context.Context) error {
	var records []sequence.Entry
	for e, err := range b.topic.Records(ctx, AllPartitions, b.countedFrom, b.counted[0].Until) {
		if err != nil {
			return err
		}
		records = append(records, e)
	}
	b.dropCounted()
	b.keep(records)
	return nil
}

// dropCounted drops the oldest counted segment.
func (b *Backlog) dropCounted() {
	b.size.shrink(b.counted[0])
	b.countedFrom = b.counted[0].End()
	b.counted = slices.Delete(b.counted, 0, 1)
}

// dropUnneeded drops the leading records that are trimmed or that no consumer needs, and the trimmed segments.
func (b *Backlog) dropUnneeded() {
	for len(b.records) > 0 {
		e := b.records[0]
		if e.Revision > b.trimmed && len(b.consumers.needing(e, 1)) > 0 {
			return
		}
		b.size.shrink(b.sizeOf(e))
		b.records = b.records[1:]
	}
	for len(b.counted) > 0 && b.counted[0].Until <= b.trimmed {
		b.dropCounted()
	}
}

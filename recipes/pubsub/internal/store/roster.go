package store

import (
	"context"
	"fmt"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// consumersPerRead limits the consumers whose cursors are read in one request.
const consumersPerRead = 32

// roster has the cursors of a topic's consumers, each as it was last read. It is not safe for concurrent use.
type roster struct {
	revision client.Revision // every consumer that was created or moved up to it has been read since
	all      []*Progress     // without their losses
}

// Laggard is a consumer that needs the oldest record of a backlog.
type Laggard struct {
	Consumer
	Failing bool // a message of the record's commit has failed, or is repeated
}

func (r *roster) names() (names []Consumer) {
	for _, p := range r.all {
		names = append(names, p.Consumer)
	}
	return names
}

// needing returns up to n consumers that needed a record when they were last read.
func (r *roster) needing(e sequence.Entry, n int) (names []Consumer) {
	for _, p := range r.all {
		if len(names) == n {
			break
		}
		if p.needs(e) {
			names = append(names, p.Consumer)
		}
	}
	return names
}

// laggard returns a consumer that needs a record, by cursors that are not outdated.
func (r *roster) laggard(e sequence.Entry) (Laggard, bool) {
	for _, p := range r.all {
		if p.Revision >= r.revision && p.needs(e) {
			return Laggard{Consumer: p.Consumer, Failing: p.Cursor(e.Lane).failsAt(e.Revision)}, true
		}
	}
	return Laggard{}, false
}

// needs reports whether a record has a message that the consumer gets and has not handled.
func (p *Progress) needs(e sequence.Entry) bool {
	return p.Cursor(e.Lane).Unhandled(e) > 0 && p.Gets(e)
}

// failsAt reports whether a message of a commit has failed or is repeated.
func (c *Cursor) failsAt(revision client.Revision) bool {
	for _, attempts := range []map[string]int{c.Failures, c.Repeats} {
		for text := range attempts {
			if o, err := ParseOffset(text); err == nil && o.Revision == revision {
				return true
			}
		}
	}
	return false
}

// read reads the cursors of some consumers.
func (r *roster) read(ctx context.Context, t *Topic, names []Consumer) error {
	for chunk := range slices.Chunk(names, consumersPerRead) {
		res, err := t.Commit(ctx, t.getCursors(chunk)...)
		if err != nil {
			return err
		}
		if err := r.set(t, chunk, res.Results, res.Revision); err != nil {
			return err
		}
	}
	return nil
}

// set records the results of getCursors, and forgets the consumers that were deleted.
func (r *roster) set(t *Topic, names []Consumer, results []client.OpResult, revision client.Revision) error {
	for i, name := range names {
		cursors, err := t.parseCursors(name, results[i].Get.KVs)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		p := &Progress{Consumer: name, Revision: revision, Cursors: cursors}
		at := slices.IndexFunc(r.all, func(p *Progress) bool { return p.Consumer == name })
		switch {
		case at >= 0 && cursors == nil:
			r.all = slices.Delete(r.all, at, at+1)
		case at >= 0:
			r.all[at] = p
		case cursors != nil:
			r.all = append(r.all, p)
		}
	}
	return nil
}

// firstUnhandled returns a record that does not follow any which a consumer has not handled, or the zero Entry if there is
// none. It searches each partition once, from its slowest cursor.
func (r *roster) firstUnhandled(ctx context.Context, t *Topic) (sequence.Entry, error) {
	if len(r.all) == 0 {
		return sequence.Entry{}, nil
	}
	slowest := &Progress{Revision: r.revision}
	for partition := range t.Partitions {
		slowest.Cursors = append(slowest.Cursors, r.slowest(partition))
	}
	return t.firstUnhandled(ctx, slowest, slices.Repeat([]int64{1}, t.Partitions)) // any partition may have one
}

// slowest returns a cursor that has handled only what all consumers have handled in a partition.
func (r *roster) slowest(partition int) Cursor {
	var slowest Cursor
	for i, p := range r.all {
		c := p.Cursor(partition)
		handled := Cursor{Revision: c.Revision, From: c.From, After: c.After}
		handled.Advance(EndOf(c.Revision))
		if i == 0 {
			slowest = handled
		}
		slowest.Revision = min(slowest.Revision, handled.Revision)
		slowest.From = min(slowest.From, handled.From)
		if handled.After.Compare(slowest.After) < 0 {
			slowest.After = handled.After
		}
	}
	return slowest
}

package store

import (
	"context"
	"math"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// Estimate reads the first sampleKeys records of all partitions together, and at least sampleKeysMin of each.
const (
	sampleKeys    = 256
	sampleKeysMin = 16
)

// Count returns, for each partition, the stored messages that a consumer has not handled.
func (t *Topic) Count(ctx context.Context, progress *Progress) ([]int64, error) {
	counts := make([]int64, t.Partitions)
	for p := range counts {
		cur := progress.Cursor(p)
		for e, err := range t.Records(ctx, p, cur.Position(), progress.Revision) {
			if err != nil {
				return nil, err
			}
			n, err := t.Unhandled(ctx, cur, p, e)
			if err != nil {
				return nil, err
			}
			counts[p] += n
		}
	}
	return counts, nil
}

// CountMove returns by how many messages a consumer's partitions would move forward and back to reach a start.
func (t *Topic) CountMove(ctx context.Context, c Consumer, to Start) (forward, back int64, _ error) {
	progress, err := t.Progress(ctx, c)
	if err != nil {
		return 0, 0, err
	}
	state, err := t.State(ctx)
	if err != nil {
		return 0, 0, err
	}
	place, err := t.locate(ctx, &state, to)
	if err != nil {
		return 0, 0, err
	}
	before, err := t.Count(ctx, progress)
	if err != nil {
		return 0, 0, err
	}
	after, err := t.Count(ctx, &Progress{Revision: progress.Revision, Cursors: []Cursor{place.Cursor()}})
	for p, n := range after {
		forward, back = forward+max(before[p]-n, 0), back+max(n-before[p], 0)
	}
	return forward, back, err
}

// Unhandled returns how many messages of a record in partition p a cursor has not handled. The key tells, unless the
// cursor is inside a commit to several partitions; then the record is read.
func (t *Topic) Unhandled(ctx context.Context, cur *Cursor, p int, e sequence.Entry) (int64, error) {
	n, note := cur.Unhandled(e), NoteOf(e)
	if n == 0 || e.Revision != cur.After.Revision || note.Messages == int64(note.Last)+1 {
		return n, nil
	}
	messages, err := t.record(ctx, p, e.ID)
	return int64(len(slices.DeleteFunc(messages, func(m *Message) bool { return cur.Handled(m.Offset) }))), err
}

// Estimate is Count from a bounded number of keys. It reports whether it has extrapolated.
func (t *Topic) Estimate(ctx context.Context, progress *Progress) (counts []int64, estimated bool, err error) {
	limit := client.Limit(int64(max(sampleKeys/t.Partitions, sampleKeysMin)))
	heads, late := make([]*client.GetResult, t.Partitions), make(map[int]*client.GetResult)
	for p := range t.Partitions {
		cur := progress.Cursor(p)
		// Records with a seed from handled on were created after it. Of those with a lower seed,
		// only the few whose publishers had not seen the latest commits were.
		handled := max(cur.Revision, cur.After.Revision-1)
		lane, split := t.Log.Lanes[p], max(cur.From, sequence.Bound(handled))
		gets := []client.Op{client.OpGet(lane+split, client.Range(lane+sequence.Bound(math.MaxInt64)), client.KeysOnly(), limit)}
		if cur.From < split {
			gets = append(gets, client.OpGet(lane+cur.From, client.Range(lane+split), client.MinCreateRevision(handled+1), client.KeysOnly(), limit))
		}
		res, err := t.Commit(ctx, gets...)
		if err != nil {
			return nil, false, err
		}
		if heads[p] = res.Results[0].Get; len(gets) > 1 {
			late[p] = res.Results[1].Get
		}
	}
	weight := func(p int, kv client.KV) int64 {
		if e, ok := t.Log.Entry(p, kv); ok {
			return progress.Cursor(p).Unhandled(e)
		}
		return 0
	}
	counts, exact, err := sequence.Estimate(ctx, t.Client, heads, weight)
	if err != nil {
		return nil, false, err
	}
	for p, res := range late {
		for _, kv := range res.KVs {
			counts[p] += weight(p, kv)
		}
		exact = exact && !res.More
	}
	return counts, !exact, nil
}

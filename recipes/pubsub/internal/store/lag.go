package store

import (
	"context"
	"iter"
	"math"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// Estimate reads the first sampleKeys records of all partitions together, and at least sampleKeysMin of each.
const (
	sampleKeys    = 256
	sampleKeysMin = 16
)

// headKeys is how many keys of each partition Count reads in its first request.
const headKeys = 128

// Count returns, for each partition, the stored messages that a consumer has not handled. One request reads the first keys
// of all partitions, and only those that have more are scanned.
func (t *Topic) Count(ctx context.Context, progress *Progress) ([]int64, error) {
	var gets []client.Op
	for p, lane := range t.Log.Lanes {
		rest := client.Range(lane + sequence.Bound(math.MaxInt64))
		gets = append(gets, client.OpGet(lane+progress.Cursor(p).From, rest, client.KeysOnly(), client.Limit(headKeys)))
	}
	res, err := t.Commit(ctx, gets...)
	if err != nil {
		return nil, err
	}
	counts := make([]int64, t.Partitions)
	for p := range counts {
		cur := progress.Cursor(p)
		records := t.Records(ctx, p, cur.Position(), progress.Revision)
		if head := res.Results[p].Get; !head.More {
			records = t.recordsAmong(head.KVs, p, cur.Revision, progress.Revision)
		}
		for e, err := range records {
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

// recordsAmong yields those keys of partition p that are records, created after one revision and up to another.
func (t *Topic) recordsAmong(keys []client.KV, p int, after, until client.Revision) iter.Seq2[sequence.Entry, error] {
	return func(yield func(sequence.Entry, error) bool) {
		for _, kv := range keys {
			e, ok := t.Log.Entry(p, kv)
			if ok && e.Revision > after && e.Revision <= until && !yield(e, nil) {
				return
			}
		}
	}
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
	heads, late, err := t.sample(ctx, progress)
	if err != nil {
		return nil, false, err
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

// sample reads the first unhandled keys of all partitions in one request. With PartitionsMax, that makes 120 operations.
//
// Records with a seed from the cursor's revision on were created after it: those are the heads. Of the records with a lower
// seed, only the few whose publishers had not seen the latest commits were: those are late.
func (t *Topic) sample(ctx context.Context, progress *Progress) (heads []*client.GetResult, late map[int]*client.GetResult, _ error) {
	limit := client.Limit(int64(max(sampleKeys/t.Partitions, sampleKeysMin)))
	var headGets, lateGets []sharedread.Read
	var latePartitions []int
	for p, lane := range t.Log.Lanes {
		cur := progress.Cursor(p)
		handled := max(cur.Revision, cur.After.Revision-1)
		split := max(cur.From, sequence.Bound(handled))
		headGets = append(headGets, sharedread.Range(lane+split, lane+sequence.Bound(math.MaxInt64), client.KeysOnly(), limit))
		if cur.From < split {
			lateGets = append(lateGets, sharedread.Range(lane+cur.From, lane+split, client.MinCreateRevision(handled+1), client.KeysOnly(), limit))
			latePartitions = append(latePartitions, p)
		}
	}
	results, err := t.read(ctx, slices.Concat(headGets, lateGets)...)
	if err != nil {
		return nil, nil, err
	}
	late = make(map[int]*client.GetResult)
	for i, p := range latePartitions {
		late[p] = results[t.Partitions+i]
	}
	return results[:t.Partitions], late, nil
}

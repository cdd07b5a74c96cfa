package retention

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// sweepKeys are listed and deleted at a time, in transactions of sweepRanges.
	sweepKeys   = 1000
	sweepRanges = 60
)

// topicStore is the logStore and guardStore of an incarnation.
type topicStore struct{ *store.Topic }

// runPass makes a pass over a state of t that was just read.
func runPass(ctx context.Context, t *store.Topic, s store.State, kind passKind) (Result, error) {
	p := pass{State: s, kind: kind, log: topicStore{t}, guards: topicStore{t}, clock: time.Now}
	return p.run(ctx)
}

// save implements logStore. A full store that refuses the write counts as saved:
// the pass then deletes, and a later one finds the records missing; see cutMissing.
func (t topicStore) save(ctx context.Context, s *store.State, floor string) error {
	k := &t.Keys
	ops := []client.Op{client.OpPut(k.History, s.History.Encode())}
	if until := s.History.Trimmed.Until; until > 0 { // invariant 3
		ops = append(ops, client.OpPut(k.Counted, store.Counted{Until: until, Uncounted: s.Uncounted}.Encode()))
	}
	if floor != "" {
		ops = append(ops, client.OpPut(k.Floor, []byte(floor)))
		for i := range t.Partitions {
			ops = append(ops, client.OpPut(k.PartitionFloor(i), []byte(floor)))
		}
	}
	res, err := t.Txn().If(
		client.ModRevision(k.History).Equal(s.HistoryMod),
		client.ModRevision(k.Floor).Equal(s.FloorMod),
	).Then(ops...).Commit(client.WithReserve(ctx))
	if errors.Is(err, client.ErrNoSpace) {
		s.HistoryMod = -1 // a later save would lack the floor of this one
		return nil
	}
	if err != nil {
		return err
	}
	if !res.Succeeded {
		return client.ErrConflict
	}
	s.HistoryMod = res.Revision
	if floor != "" {
		s.FloorMod = res.Revision
	}
	return nil
}

// commits implements logStore, from the notes in the keys.
func (t topicStore) commits(ctx context.Context, from sequence.Position, until client.Revision, overhead int64, yield func(store.Segment) bool) error {
	for b, err := range t.ScanKeys(ctx, store.AllPartitions, from) {
		if err != nil {
			return err
		}
		var c store.Segment
		for i, e := range b.Entries {
			if e.Revision > until {
				return nil
			}
			note := store.NoteOf(e)
			c.Until = e.Revision
			c.Floor = b.Position.From
			c.Messages += note.Messages
			c.Bytes += note.Bytes + overhead
			if i+1 < len(b.Entries) && b.Entries[i+1].Revision == e.Revision {
				continue
			}
			if !yield(c) {
				return nil
			}
			c = store.Segment{}
		}
	}
	return nil
}

// sweep implements logStore.
func (t topicStore) sweep(ctx context.Context, from string, until client.Revision) (deleted int64, err error) {
	for _, lane := range t.Log.Lanes {
		scan := paging.Scan{
			From: lane + from,
			End:  lane + sequence.Bound(until),
			Read: paging.Get(t.Client, client.KeysOnly(), client.Limit(sweepKeys)),
		}
		for page, err := range scan.Pages(ctx) {
			if err != nil {
				return deleted, err
			}
			n, err := t.deleteRanges(ctx, rangesUntil(page.KVs, until), until)
			deleted += n
			if err != nil {
				return deleted, err
			}
		}
	}
	return deleted, nil
}

// deleteRanges deletes ranges of keys. It returns client.ErrConflict at one with a key that was created after a revision.
func (t topicStore) deleteRanges(ctx context.Context, ranges []keyRange, until client.Revision) (deleted int64, err error) {
	for batch := range slices.Chunk(ranges, sweepRanges) {
		txn := t.Txn()
		for _, r := range batch {
			end := client.Range(r.end)
			// On a full store the floor is not raised, so a new record may be in the range by now.
			txn.If(client.CreateRevision(r.first, end).Less(until + 1)).Then(client.OpDelete(r.first, end))
		}
		res, err := txn.Commit(ctx)
		if err != nil {
			return deleted, err
		}
		if !res.Succeeded {
			return deleted, client.ErrConflict
		}
		for _, r := range res.Results {
			deleted += r.Delete.Deleted
		}
	}
	return deleted, nil
}

package retention

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// sweepKeys are listed and deleted at a time, in transactions of sweepRanges.
	sweepKeys   = 1000
	sweepRanges = 60
)

// topicStore is the passStore of an incarnation.
type topicStore struct{ *store.Topic }

// passKind says what has caused a pass.
type passKind int

const (
	regularPass passKind = iota // a publisher or consumer of the topic
	exactPass                   // Trim; see pass.exact
	idlePass                    // a new reader or a round: it cuts for its age only what the cluster's clock has seen expire
)

// trim makes a pass over a state that was just read, under the age guard.
func (t topicStore) trim(ctx context.Context, s store.State, kind passKind) (Result, error) {
	p, maxAge := &pass{State: s, aged: s.Revision, topic: t, exact: kind == exactPass}, s.Retention.Age
	if maxAge <= 0 {
		return p.run(ctx, time.Now().UnixMilli())
	}
	guard, err := readGuard(ctx, t.Topic, &s)
	if err != nil {
		return Result{}, err
	}
	p.aged = guard.limit(s.Revision)
	p.expired = guard.expired()
	if kind == idlePass {
		p.aged = p.expired
	}
	now := time.Now().UnixMilli()
	if err := p.dateTail(ctx, now, min(guard.timed.Until, s.Revision)); err != nil {
		return Result{}, err
	}
	out, err := p.run(ctx, now)
	if err != nil || len(p.History.Segments) == 0 {
		return out, err
	}
	return out, guard.update(ctx, t.Topic, history{&p.History}.last().Until, maxAge, p.exact)
}

// save implements passStore. A full store that refuses the write counts as saved:
// the pass then deletes what the next one would cut again.
func (t topicStore) save(ctx context.Context, p *store.State, floor string) (bool, error) {
	k := &t.Keys
	ops := []client.Op{client.OpPut(k.History, p.History.Encode())}
	if until := p.History.Trimmed.Until; until > 0 {
		ops = append(ops, client.OpPut(k.Counted, store.Counted{Until: until, Uncounted: p.Uncounted}.Encode()))
	}
	if floor != "" {
		ops = append(ops, client.OpPut(k.Floor, []byte(floor)))
		for i := range t.Partitions {
			ops = append(ops, client.OpPut(k.PartitionFloor(i), []byte(floor)))
		}
	}
	res, err := t.Txn().If(
		client.ModRevision(k.History).Equal(p.HistoryMod),
		client.ModRevision(k.Floor).Equal(p.FloorMod),
	).Then(ops...).Commit(client.WithReserve(ctx))
	if errors.Is(err, client.ErrNoSpace) {
		p.HistoryMod = -1 // a later save would lack the floor of this one
		return true, nil
	}
	if err != nil || !res.Succeeded {
		return false, err
	}
	p.HistoryMod = res.Revision
	if floor != "" {
		p.FloorMod = res.Revision
	}
	return true, nil
}

// commits implements passStore, from the notes in the keys.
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
			c = store.Segment{Until: e.Revision, Floor: b.Position.From, Messages: c.Messages + note.Messages, Bytes: c.Bytes + note.Bytes + overhead}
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

// sweep implements passStore.
func (t topicStore) sweep(ctx context.Context, from string, until client.Revision) (deleted int64, err error) {
	for _, lane := range t.Log.Lanes {
		for next, more := lane+from, true; more; {
			res, err := t.Client.Get(ctx, next, client.Range(lane+sequence.Bound(until)), client.Limit(sweepKeys), client.KeysOnly())
			if err != nil {
				return deleted, err
			}
			n, err := t.deleteOld(ctx, res.KVs, until)
			if deleted += n; err != nil {
				return deleted, err
			}
			if more = res.More; more {
				next = res.KVs[len(res.KVs)-1].Key + "\x00"
			}
		}
	}
	return deleted, nil
}

// deleteOld deletes those of a page of keys that were created up to a revision, as ranges.
func (t topicStore) deleteOld(ctx context.Context, kvs []client.KV, until client.Revision) (deleted int64, err error) {
	young := func(kv client.KV) bool { return kv.CreateRevision > until }
	for len(kvs) > 0 {
		txn, ranges := t.Txn(), 0
		for len(kvs) > 0 && ranges < sweepRanges {
			n := slices.IndexFunc(kvs, young)
			if n < 0 {
				n = len(kvs)
			}
			if n > 0 {
				first, end := kvs[0].Key, client.Range(kvs[n-1].Key+"\x00")
				// On a full store the floor is not raised, so a new record may be in the range by now.
				txn.If(client.CreateRevision(first, end).Less(until + 1)).Then(client.OpDelete(first, end))
				ranges++
			}
			kvs = kvs[min(n+1, len(kvs)):]
		}
		if ranges == 0 {
			break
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

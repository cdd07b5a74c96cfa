package store

import (
	"context"
	"errors"
	"hash/fnv"
	"iter"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/recipes/internal/leasepool"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// Topic is one incarnation of a topic. It is immutable, and a [Handle] returns the same pointer for the same one.
type Topic struct {
	Client     *client.Client
	Name       string
	Keys       Keys
	Partitions int
	Epoch      uint64          // of the client
	Created    client.Revision // create revision of the settings
	Log        sequence.Log    // all partitions; a lane's number is its partition
	*Reporter

	handle *Handle
}

// Guarded returns a copy of t that logs a panic in the hook Trouble and continues. It is for the goroutines of a group's
// member. The copy is not the pointer that the Handle returns.
func (t *Topic) Guarded() *Topic {
	guarded := *t
	guarded.Reporter = &Reporter{client: t.client, topic: t.topic, guarded: true}
	return &guarded
}

// unguarded is the reverse of Guarded.
func (t *Topic) unguarded() *Topic {
	if !t.guarded {
		return t
	}
	plain := *t
	plain.Reporter = t.handle.Reporter
	return &plain
}

// Exists returns the condition that the incarnation still exists, within its epoch.
func (t *Topic) Exists() client.Compare {
	return client.CreateRevision(t.Keys.Settings).Equal(t.Created)
}

// Windows returns the leases of the dedup ids.
func (t *Topic) Windows() leasepool.Windows {
	return leasepool.Windows{Client: t.Client, Prefix: t.Keys.Windows, Created: t.Created}
}

// Txn starts a transaction that succeeds only in this incarnation. More conditions can be added.
func (t *Topic) Txn() *client.Txn { return t.Client.Txn().InEpoch(t.Epoch).If(t.Exists()) }

// Commit executes operations in this incarnation. It returns ErrNoTopic or client.ErrClusterChanged if that is gone.
func (t *Topic) Commit(ctx context.Context, ops ...client.Op) (*client.TxnResult, error) {
	res, err := t.Txn().Then(ops...).Commit(ctx)
	if err == nil && !res.Succeeded {
		return nil, ErrNoTopic
	}
	return res, err
}

// read is Commit for reads, which may share their request with those of other topics.
func (t *Topic) read(ctx context.Context, reads ...sharedread.Read) ([]*client.GetResult, error) {
	results, err := t.readInEpoch(ctx, append(reads, sharedread.Key(t.Keys.Settings, client.KeysOnly()))...)
	if err != nil {
		return nil, err
	}
	settings := results[len(reads)].KVs
	if len(settings) == 0 || settings[0].CreateRevision != t.Created {
		return nil, ErrNoTopic
	}
	return results[:len(reads)], nil
}

// readInEpoch is read for a caller that checks the topic's incarnation itself.
func (t *Topic) readInEpoch(ctx context.Context, reads ...sharedread.Read) ([]*client.GetResult, error) {
	results, err := sharedread.All(ctx, t.Client, reads...)
	if t.Client.Epoch() != t.Epoch {
		return nil, client.ErrClusterChanged
	}
	return results, err
}

// Persist repeats an idempotent request after every transient error. It returns client.ErrClusterChanged once the
// client has left the incarnation's epoch.
func (t *Topic) Persist(ctx context.Context, request func() error) error {
	changed := false
	err := retry.Loop(ctx, func(err error) { t.Trouble("consume", err) }, func() error {
		if changed = t.Client.Epoch() != t.Epoch; changed {
			return nil
		}
		return request()
	})
	if changed {
		return client.ErrClusterChanged
	}
	return err
}

// PartitionOf returns the partition of a key.
func (t *Topic) PartitionOf(key string) int {
	h := fnv.New32a()
	h.Write([]byte(key))
	return int(h.Sum32() % uint32(t.Partitions))
}

// AllPartitions stands for the whole topic where a partition is expected.
const AllPartitions = -1

// log returns the log of a partition.
func (t *Topic) log(p int) sequence.Log {
	if p == AllPartitions {
		return t.Log
	}
	return sequence.Log{Floor: t.Keys.PartitionFloor(p), Under: t.Log.Lanes[p], Lanes: t.Log.Lanes[p : p+1], Created: t.Created}
}

// Batch is the messages of whole commits, in order. It has none if it only reports progress.
type Batch struct {
	Messages []*Message
	Position sequence.Position // after the messages
	Live     bool              // everything that existed when the read began has been yielded
	Skipped  client.Revision   // the read may have left out trimmed messages up to it; only for AllPartitions
}

// Read yields the messages of partition p after a position, and then waits for more. It outlasts outages and
// compactions. It ends with ctx's error, ErrNoTopic, client.ErrClusterChanged or a permanent error of the client.
func (t *Topic) Read(ctx context.Context, p int, from sequence.Position) iter.Seq2[Batch, error] {
	return func(yield func(Batch, error) bool) {
		if p != AllPartitions {
			if err := t.skipTrimmed(ctx, &from); err != nil {
				yield(Batch{}, err)
				return
			}
		}
		log, skipped := t.checked(p)
		for b, err := range t.own(sequence.NewReader(t.Client, log).Read(ctx, from)) {
			messages := DecodeBatch(b.Entries)
			if p != AllPartitions {
				for _, m := range messages {
					m.Partition = p
				}
			}
			if !yield(Batch{Messages: messages, Position: b.Position, Live: b.Live, Skipped: *skipped}, err) {
				return
			}
		}
	}
}

// Reread reads a message of partition p again, or returns nil if it has been trimmed. It retries transient errors.
func (t *Topic) Reread(ctx context.Context, p int, record sequence.ID, o Offset) (*Message, error) {
	var messages []*Message
	err := t.Persist(ctx, func() (err error) {
		messages, err = t.record(ctx, p, record)
		return err
	})
	if len(messages) == 1 {
		messages[0].Offset = o // which DecodeBatch may have raised
	}
	for _, m := range messages {
		if m.Offset == o {
			return m, nil
		}
	}
	return nil, err
}

// record reads the messages of a record in partition p. There are none if it has been trimmed.
func (t *Topic) record(ctx context.Context, p int, id sequence.ID) (messages []*Message, _ error) {
	res, err := t.Commit(ctx, client.OpGet(t.Log.Lanes[p]+id.String(), client.Prefix()))
	if err != nil {
		return nil, err
	}
	for _, kv := range res.Results[0].Get.KVs {
		messages = append(messages, DecodeRecord(sequence.Entry{Lane: p, ID: id, Value: kv.Value, Revision: kv.CreateRevision})...)
	}
	return messages, nil
}

// skipTrimmed is skipSwept with the topic's current history.
func (t *Topic) skipTrimmed(ctx context.Context, at *sequence.Position) error {
	return t.Persist(ctx, func() error {
		s, err := t.State(ctx)
		skipSwept(at, &s.History)
		return err
	})
}

// skipSwept moves a cursor's position past the records that were counted as lost and deleted. A reader might still find
// them in the store's history.
func skipSwept(at *sequence.Position, h *History) {
	if at.Revision > 0 { // otherwise the reader reads keys, not history
		at.Revision = max(at.Revision, h.Swept)
	}
}

// Scan passes the stored messages after a start to each, in order, until that returns false.
func (t *Topic) Scan(ctx context.Context, from Start, each func(*Message) bool) error {
	place, err := t.Resolve(ctx, from)
	if err != nil {
		return err
	}
	at, until, err := t.narrow(ctx, place.Position)
	if err != nil {
		return err
	}
	log, _ := t.checked(AllPartitions)
	for b, err := range t.own(sequence.NewReader(t.Client, log).Scan(ctx, at)) {
		if err != nil {
			return err
		}
		for _, m := range DecodeBatch(b.Entries) {
			if m.Offset.Revision > until || m.Offset.Compare(place.After) > 0 && !each(m) {
				return nil
			}
		}
	}
	return nil
}

// narrow raises a position's From to the lowest id that follows it, so that a reader is not sent the records in
// between. The result holds for the records up to the revision that it returns.
func (t *Topic) narrow(ctx context.Context, at sequence.Position) (sequence.Position, client.Revision, error) {
	lowest := max(at.From, sequence.Bound(at.Revision))
	var gets []client.Op
	for _, lane := range t.Log.Lanes {
		gets = append(gets, client.OpGet(lane+at.From, client.Range(lane+lowest+"\x00"),
			client.MinCreateRevision(at.Revision+1), client.KeysOnly(), client.Limit(1)))
	}
	res, err := t.Commit(ctx, gets...)
	if err != nil {
		return at, 0, err
	}
	for p, late := range res.Results {
		for _, kv := range late.Get.KVs {
			lowest = min(lowest, strings.TrimPrefix(kv.Key, t.Log.Lanes[p]))
		}
	}
	return sequence.Position{Revision: at.Revision, From: lowest}, res.Revision, nil
}

// ScanKeys yields the records of partition p that are stored after a position, without their values.
func (t *Topic) ScanKeys(ctx context.Context, p int, from sequence.Position) iter.Seq2[sequence.Batch, error] {
	return t.own(sequence.NewKeyReader(t.Client, t.log(p)).Scan(ctx, from))
}

// Records is ScanKeys for one record at a time, up to a revision.
func (t *Topic) Records(ctx context.Context, p int, from sequence.Position, until client.Revision) iter.Seq2[sequence.Entry, error] {
	return func(yield func(sequence.Entry, error) bool) {
		for b, err := range t.ScanKeys(ctx, p, from) {
			if err != nil {
				yield(sequence.Entry{}, err)
			}
			for _, e := range b.Entries {
				if e.Revision > until || !yield(e, nil) {
					return
				}
			}
		}
	}
}

// own ends the batches of a reader when the incarnation is gone.
func (t *Topic) own(batches iter.Seq2[sequence.Batch, error]) iter.Seq2[sequence.Batch, error] {
	return func(yield func(sequence.Batch, error) bool) {
		for b, err := range batches {
			switch {
			case t.Client.Epoch() != t.Epoch:
				b, err = sequence.Batch{}, client.ErrClusterChanged
			case errors.Is(err, sequence.ErrMissing):
				err = ErrNoTopic
			}
			if !yield(b, err) || err != nil {
				return
			}
		}
	}
}

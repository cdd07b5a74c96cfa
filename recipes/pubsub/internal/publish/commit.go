package publish

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// recordBytesMax limits the messages without a key that share a record.
	recordBytesMax = 256 << 10
	// idsMax limits the ids that a write tries. Each has a newer seed, so two should do.
	idsMax = 16
	// witnessAge is how long the last record of a Writer seeds the next ids.
	witnessAge = 100 * time.Millisecond
)

// errRefused means that a commit will never be applied, and that one with another id or incarnation may be.
var errRefused = fmt.Errorf("trimming overtook the message in each of %d attempts: %w", idsMax, client.ErrConflict)

// commit is one transaction: a record for each partition that it has messages for, under the same id.
type commit struct {
	topic     *store.Topic
	id        sequence.ID // zero until the seed is known
	witness   *witness    // of the id's seed; may be nil
	records   []record
	messages  int
	bytes     int
	dedup     string // only with one message
	dedupKey  string
	goneLease client.LeaseID // that an attempt did not find
}

// record is the part of a commit that goes to one partition.
type record struct {
	partition int
	note      string
	value     []byte
}

// witness is a record that was just committed. After an unnoticed restore a seed may be ahead of the cluster, and readers
// would not find its record. Comparing the witness of the seed saves the request of readSeed.
type witness struct {
	topic    *store.Topic
	key      string
	revision client.Revision
	at       time.Time
}

// newCommit makes records of messages, in whose order the offsets will be.
func (w *Writer) newCommit(t *store.Topic, drafts []*Draft) *commit {
	c := &commit{topic: t, messages: len(drafts), dedup: drafts[0].Dedup}
	if c.dedup != "" {
		c.dedupKey = dedupKey(t, c.dedup)
	}
	parts := make(map[int][]*store.Message, 1)
	shared, sharedBytes := 0, recordBytesMax // the partition of the messages without a key
	for i, d := range drafts {
		if d.Key != "" {
			d.Partition = t.PartitionOf(d.Key)
		} else {
			if sharedBytes += d.StoredBytes(); sharedBytes > recordBytesMax {
				shared, sharedBytes = int(w.rotation.Add(1)%uint32(t.Partitions)), d.StoredBytes()
			}
			d.Partition = shared
		}
		if d.Offset.Index = uint64(i); parts[d.Partition] == nil {
			c.records = append(c.records, record{partition: d.Partition})
		}
		parts[d.Partition] = append(parts[d.Partition], &d.Message)
	}
	now := time.Now().UnixMilli()
	for i := range c.records {
		r, messages := &c.records[i], parts[c.records[i].partition]
		r.value = store.EncodeRecord(messages, now)
		r.note = store.NewNote(messages, len(r.value)).String()
		c.bytes += len(r.value)
	}
	return c
}

// key returns the key of record i.
func (c *commit) key(i int) string {
	return sequence.Key(c.topic.Log.Lanes[c.records[i].partition], c.id, c.records[i].note)
}

// offset returns the offset of the first message, if the commit has a revision.
func (c *commit) offset(rev client.Revision) store.Offset {
	return store.Offset{Revision: rev, Index: c.id.Count}
}

// write commits messages, and returns the offset of the first and their size, as the byte limit counts it.
func (w *Writer) write(ctx context.Context, drafts []*Draft) (at store.Offset, bytes int, err error) {
	t, err := w.conf.Topic.Current(ctx)
	for n := 0; err == nil; n++ {
		c := w.newCommit(t, drafts)
		if last := w.witness.Load(); n == 0 && last != nil && last.topic == t && time.Since(last.at) < witnessAge {
			c.witness = last
			c.id = w.mint.Next(last.revision, c.messages)
		}
		if at, err = w.apply(ctx, c); !errors.Is(err, errRefused) || n+1 == idsMax {
			bytes = c.bytes + len(c.records)*w.conf.Topic.RecordOverhead()
			return at, bytes, w.preferDuplicate(ctx, err, drafts[0])
		}
		t, err = w.conf.Topic.Current(ctx)
	}
	return at, 0, retry.NotApplied(err)
}

// apply sends a commit until its outcome is known.
func (w *Writer) apply(ctx context.Context, c *commit) (at store.Offset, err error) {
	if err := w.space.Admit(ctx, c.bytes); err != nil {
		return at, err
	}
	var uncertain error // of an earlier attempt, about which the error of a later one says nothing
	leases := 0
	again := func(err error) bool {
		if errors.Is(err, client.ErrUncertain) {
			uncertain = err
			return true
		}
		if errors.Is(err, client.ErrLeaseNotFound) {
			leases++
			return leases < idsMax
		}
		return uncertain != nil && errclass.Outage.Has(err)
	}
	var res *client.TxnResult
	err = retry.While(ctx, again, func() (err error) {
		res, err = w.send(ctx, c)
		return err
	})
	switch {
	case err == nil && res.Succeeded:
		w.witness.Store(&witness{topic: c.topic, key: c.key(0), revision: res.Revision, at: time.Now()})
		return c.offset(res.Revision), nil
	case err == nil && uncertain == nil && len(res.Results[0].Get.KVs) > 0 && res.Results[0].Get.KVs[0].CreateRevision == c.topic.Created:
		if c.dedup != "" && len(res.Results[1].Get.KVs) > 0 {
			return at, w.refuseDuplicate(ctx, c, res.Results[1].Get.KVs[0])
		}
		return at, errRefused
	case err == nil, errors.Is(err, client.ErrClusterChanged), errors.Is(err, client.ErrFutureRevision):
		return w.resolve(ctx, c, uncertain)
	case uncertain != nil && !errors.Is(err, client.ErrUncertain):
		return at, fmt.Errorf("%w: %w", uncertain, err)
	}
	return at, err
}

// send sends a commit once. If it is refused, the results are the floor and the dedup key.
func (w *Writer) send(ctx context.Context, c *commit) (res *client.TxnResult, err error) {
	if c.witness == nil {
		if err := w.readSeed(ctx, c); err != nil {
			return nil, err
		}
	}
	t, id := c.topic, []byte(c.id.String())
	txn := t.Txn().If(client.Value(t.Keys.Floor).Less(id)).Else(client.OpGet(t.Keys.Floor))
	for i, r := range c.records {
		key := c.key(i)
		txn.If(client.Missing(key)).Then(client.OpPut(key, r.value))
	}
	if c.witness != nil {
		txn.If(client.CreateRevision(c.witness.key).Equal(c.id.Seed))
	}
	if c.dedup == "" {
		return txn.Commit(ctx)
	}
	lease, err := t.Windows().Lease(ctx, w.conf.DedupWindow, c.goneLease)
	if err != nil {
		return nil, err
	}
	res, err = txn.If(client.Missing(c.dedupKey)).Then(client.OpPut(c.dedupKey, id, client.WithLease(lease))).Else(client.OpGet(c.dedupKey)).Commit(ctx)
	if errors.Is(err, client.ErrLeaseNotFound) {
		c.goneLease = lease
	}
	return res, err
}

// readSeed reads the cluster's revision, which seeds the id of a new commit. For a repeated commit, it returns
// client.ErrFutureRevision if the cluster has gone back behind the seed. The read is a request of its own, because a write
// that reads at a revision can split the members of etcd before 3.7.
func (w *Writer) readSeed(ctx context.Context, c *commit) error {
	res, err := w.client.Get(ctx, c.topic.Keys.Floor, client.CountOnly())
	switch {
	case err != nil:
		return err
	case c.id.Seed == 0:
		c.id = w.mint.Next(res.Revision, c.messages)
	case res.Revision < c.id.Seed:
		return client.ErrFutureRevision
	}
	return nil
}

// resolve brings the handle up to date after a commit was refused for good, and finds out whether an uncertain attempt
// had been applied. It returns errRefused if none was, or if that was lost with its cluster.
func (w *Writer) resolve(ctx context.Context, c *commit, uncertain error) (at store.Offset, err error) {
	err = retry.While(ctx, errclass.Outage.Has, func() error {
		t, err := w.conf.Topic.Refresh(ctx)
		if err != nil || uncertain == nil {
			return cmp.Or(retry.NotApplied(err), errRefused)
		}
		res, err := t.Commit(ctx, client.OpGet(c.key(0), client.KeysOnly()), client.OpGet(cmp.Or(c.dedupKey, c.key(0))))
		if err != nil {
			return err
		}
		for i, r := range res.Results {
			if kvs := r.Get.KVs; len(kvs) > 0 && (i == 0 || string(kvs[0].Value) == c.id.String()) {
				at = c.offset(kvs[0].CreateRevision)
				return nil
			}
		}
		s, err := t.State(ctx)
		if err == nil && t.Epoch == c.topic.Epoch && (t != c.topic || s.History.Trimmed.Until > c.id.Seed) {
			return errors.New("the message may have been published and deleted since")
		}
		return cmp.Or(err, errRefused)
	})
	if err != nil && uncertain != nil && !errors.Is(err, errRefused) {
		err = fmt.Errorf("%w: %w", uncertain, err)
	}
	return at, err
}

package store

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// Find reads the message at an offset, in partition p or in AllPartitions. It returns none if that does not exist or is
// deleted. Stored messages in several partitions can have the same offset. h is the topic's history.
func (t *Topic) Find(ctx context.Context, h *History, p int, o Offset) (found []*Message, _ error) {
	from := h.before(func(s Segment) bool { return s.Until < o.Revision }).Floor
	var partitions []int
	var gets []client.Op
	for i, lane := range t.Log.Lanes {
		if p == i || p == AllPartitions {
			partitions = append(partitions, i)
			gets = append(gets, client.OpGet(lane+from, client.Range(lane+sequence.Bound(o.Revision)),
				client.MinCreateRevision(o.Revision), client.MaxCreateRevision(o.Revision)))
		}
	}
	res, err := t.Commit(ctx, gets...)
	if err != nil {
		return nil, err
	}
	for i, partition := range partitions {
		var entries []sequence.Entry
		for _, kv := range res.Results[i].Get.KVs {
			if e, ok := t.Log.Entry(partition, kv); ok {
				entries = append(entries, e)
			}
		}
		for _, m := range DecodeBatch(entries) {
			if m.Offset == o {
				found = append(found, m)
			}
		}
	}
	return found, nil
}

// Retains reports whether a record of partition p is still stored. It retries transient errors.
func (t *Topic) Retains(ctx context.Context, p int, record sequence.ID) (stored bool, err error) {
	err = t.Persist(ctx, func() error {
		res, err := t.Commit(ctx, client.OpGet(t.Log.Lanes[p]+record.String(), client.Prefix(), client.CountOnly()))
		stored = err == nil && res.Results[0].Get.Count > 0
		return err
	})
	return stored, err
}

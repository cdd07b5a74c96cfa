package store

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// Consumer names a group or a durable subscription.
type Consumer struct {
	Name    string
	Durable bool
}

func (c Consumer) String() string {
	if c.Durable {
		return fmt.Sprintf("durable subscription %q", c.Name)
	}
	return fmt.Sprintf("group %q", c.Name)
}

// Gets reports whether a record may be for the consumer, by its key: it is not a copy that was redriven for another.
func (c Consumer) Gets(e sequence.Entry) bool {
	only := NoteOf(e).Only
	return only == "" || !c.Durable && only == groupHash(c.Name)
}

// Loss is the record of the messages that were trimmed before a consumer had handled them.
type Loss struct {
	Messages int64           `json:"messages"`
	Until    client.Revision `json:"until"`             // messages up to it have been counted
	Unknown  bool            `json:"unknown,omitempty"` // more may have been trimmed without being counted
}

// Progress is a consumer's stored state at one revision.
type Progress struct {
	Consumer
	Revision client.Revision
	Created  client.Revision // create revision of the first cursor
	Cursors  []Cursor        // one for each partition, or one for all
	Loss     Loss

	lossKey string
	same    []client.Compare // the consumer was not deleted, and its Loss is unchanged
}

// Cursor returns the cursor that covers a partition.
func (p *Progress) Cursor(partition int) *Cursor { return &p.Cursors[partition%len(p.Cursors)] }

// Progress reads a consumer's state. It returns ErrNoGroup if the consumer does not exist.
func (t *Topic) Progress(ctx context.Context, c Consumer) (*Progress, error) {
	p := &Progress{Consumer: c, lossKey: t.Keys.Group(c.Name).Loss}
	if c.Durable {
		p.lossKey = t.Keys.DurableLosses + c.Name
	}
	results, err := t.read(ctx, t.cursorsOf(c), sharedread.Key(p.lossKey))
	if err != nil {
		return nil, err
	}
	kvs := results[0].KVs
	p.Cursors, err = t.parseCursors(c, kvs)
	if err != nil {
		return nil, err
	}
	if p.Cursors == nil {
		return nil, ErrNoGroup
	}
	p.Revision = results[0].Revision
	p.Created = kvs[0].CreateRevision
	var mod client.Revision
	for _, kv := range results[1].KVs {
		// A loss may be left from a deleted durable name, and is then older than the cursor.
		if mod = kv.ModRevision; mod > kvs[0].CreateRevision && json.Unmarshal(kv.Value, &p.Loss) != nil {
			p.Loss = Loss{Unknown: true}
		}
	}
	p.same = []client.Compare{client.CreateRevision(kvs[0].Key).Equal(kvs[0].CreateRevision), client.ModRevision(p.lossKey).Equal(mod)}
	return p, nil
}

// getCursors returns one read for each consumer.
func (t *Topic) getCursors(consumers []Consumer) (gets []client.Op) {
	for _, c := range consumers {
		gets = append(gets, t.cursorsOf(c).Op())
	}
	return gets
}

// cursorsOf returns the read of a consumer's cursors.
func (t *Topic) cursorsOf(c Consumer) sharedread.Read {
	if c.Durable {
		return sharedread.Key(t.Keys.Durables + c.Name)
	}
	return sharedread.Prefix(t.Keys.Group(c.Name).Cursors)
}

// parseCursors parses a result of getCursors. It returns nil if the consumer does not exist.
func (t *Topic) parseCursors(c Consumer, kvs []client.KV) (cursors []Cursor, _ error) {
	if !c.Durable && len(kvs) != t.Partitions {
		return nil, nil
	}
	for _, kv := range kvs {
		cur, err := ParseCursor(kv.Value)
		if err != nil {
			return nil, err
		}
		cursors = append(cursors, cur)
	}
	return cursors, nil
}

// SaveLoss replaces p.Loss in the store. It returns client.ErrConflict if that has changed or the consumer was deleted.
func (t *Topic) SaveLoss(ctx context.Context, p *Progress, l Loss) error {
	res, err := t.Txn().If(p.same...).Then(client.OpPut(p.lossKey, encode(l))).Commit(client.WithReserve(ctx))
	if err == nil && !res.Succeeded {
		return client.ErrConflict
	}
	return err
}

// MayHaveLost reports whether trimming up to a revision can have deleted messages that the consumer had not handled and
// that Loss does not include. The cursor of an idle partition is not written, so one that is behind counts only if all
// are, or if it has a message in progress.
func (p *Progress) MayHaveLost(until client.Revision) bool {
	ahead := func(c Cursor) bool { return max(c.Revision, c.After.Revision) >= until }
	stuck := func(c Cursor) bool { return !ahead(c) && len(c.Acked)+len(c.Failures)+len(c.Crashes) > 0 }
	return p.Loss.Until < until && (!slices.ContainsFunc(p.Cursors, ahead) || slices.ContainsFunc(p.Cursors, stuck))
}

// Consumers returns the names of the groups, or of the durable subscriptions, in order.
func (t *Topic) Consumers(ctx context.Context, durable bool) (names []string, _ error) {
	prefix := t.Keys.GroupNames
	if durable {
		prefix = t.Keys.Durables
	}
	res, err := sharedread.Get(ctx, t.Client, sharedread.Prefix(prefix, client.KeysOnly()))
	if err != nil {
		return nil, err
	}
	for _, kv := range res.KVs {
		names = append(names, strings.TrimPrefix(kv.Key, prefix))
	}
	return names, nil
}

package pubsub

import (
	"context"
	"fmt"
	"math"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// EstimateLag reads the first lagKeys records of all partitions together, and at least
// lagKeysMin of each.
const (
	lagKeys    = 256
	lagKeysMin = 16
)

// Lag reports how far a group is behind its topic.
type Lag struct {
	// Messages is how many messages of the topic's are behind the cursors. Those
	// that are being handled, or were handled and not stored yet, are among them.
	Messages   int64
	Partitions []PartitionLag
}

// PartitionLag is the part of one partition.
type PartitionLag struct {
	Partition int
	Owner     string // the member that has it, or empty
	After     Offset // all messages up to it are handled
	Messages  int64
}

// Lag counts the messages that the group has not handled. It reads their keys, not
// the messages. [ErrNoGroup] until the group has run or Seek has made it.
func (g *group) Lag(ctx context.Context) (Lag, error) {
	return g.lag(ctx, func(cursors []cursor, now client.Revision) (counts []int64, err error) {
		counts = make([]int64, len(cursors))
		for p := 0; p < len(cursors) && err == nil; p++ {
			counts[p], err = g.topic.countAfter(ctx, p, cursors[p], now)
		}
		return counts, err
	})
}

// EstimateLag is Lag for monitoring: what it reads does not grow with the backlog. Beyond
// about 256 records it extrapolates from a sample of their keys, which estimated reports.
func (g *group) EstimateLag(ctx context.Context) (lag Lag, estimated bool, err error) {
	lag, err = g.lag(ctx, func(cursors []cursor, _ client.Revision) (counts []int64, err error) {
		counts, estimated, err = g.topic.estimateAfter(ctx, cursors)
		return counts, err
	})
	return lag, estimated, err
}

// lag reads the cursors and owners. count returns the messages after each cursor, acked ones included.
func (g *group) lag(ctx context.Context, count func([]cursor, client.Revision) ([]int64, error)) (_ Lag, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("lag of group %q of topic %q: %w", g.name, g.topic.name, err)
		}
	}()
	if g.err != nil {
		return Lag{}, g.err
	}
	first, end := g.keys.live()
	res, err := g.topic.client.Txn().Then(
		client.OpGet(g.keys.cursors(), client.Prefix()), client.OpGet(first, client.Range(end)),
		client.OpGet(g.topic.keys.config()),
	).Commit(ctx)
	if err != nil {
		return Lag{}, err
	}
	cursors := make([]cursor, len(res.Results[0].Get.KVs))
	if len(cursors) != g.topic.partitions {
		if len(res.Results[2].Get.KVs) > 0 {
			return Lag{}, ErrNoGroup
		}
		return Lag{}, ErrNoTopic
	}
	live := make(map[string]client.KV)
	for _, kv := range res.Results[1].Get.KVs {
		live[kv.Key] = kv
	}
	owners := g.keys.roster(live).owners
	for p, kv := range res.Results[0].Get.KVs {
		if cursors[p], err = parseCursor(kv.Value); err != nil {
			return Lag{}, err
		}
	}
	counts, err := count(cursors, res.Revision)
	if err != nil {
		return Lag{}, err
	}
	var out Lag
	for p, cur := range cursors {
		n := max(counts[p]-int64(len(cur.Acked)), 0)
		out.Messages += n
		out.Partitions = append(out.Partitions, PartitionLag{
			Partition: p, Owner: owners[p].member, After: cur.After, Messages: n,
		})
	}
	return out, nil
}

// countAfter counts the messages of a partition after a cursor, up to a revision.
func (t *topic) countAfter(ctx context.Context, p int, cur cursor, until client.Revision) (n int64, _ error) {
	for b, err := range sequence.NewKeyReader(t.client, t.keys.one(p)).Scan(ctx, cur.position()) {
		if err != nil {
			return 0, readError(err)
		}
		for _, e := range b.Entries {
			if e.Revision <= until {
				n += cur.messagesAfter(e)
			}
		}
	}
	return n, nil
}

// estimateAfter is countAfter for all partitions, from a bounded number of keys.
func (t *topic) estimateAfter(ctx context.Context, cursors []cursor) (counts []int64, estimated bool, err error) {
	limit := client.Limit(int64(max(lagKeys/len(cursors), lagKeysMin)))
	heads, late := make([]*client.GetResult, len(cursors)), make(map[int]*client.GetResult)
	for p, cur := range cursors {
		// Records with a seed from handled on were created after it. Of those with a lower seed,
		// only the few whose publishers had not seen the latest commits were.
		handled := max(cur.Revision, cur.After.Revision-1)
		lane, split := t.keys.lane(p), max(cur.From, sequence.Bound(handled))
		gets := []client.Op{client.OpGet(lane+split, client.Range(lane+sequence.Bound(math.MaxInt64)), client.KeysOnly(), limit)}
		if cur.From < split {
			gets = append(gets, client.OpGet(lane+cur.From, client.Range(lane+split), client.MinCreateRevision(handled+1), client.KeysOnly(), limit))
		}
		res, err := t.client.Txn().Then(gets...).Commit(ctx)
		if err != nil {
			return nil, false, err
		}
		if heads[p] = res.Results[0].Get; len(gets) > 1 {
			late[p] = res.Results[1].Get
		}
	}
	weight := func(p int, kv client.KV) int64 {
		if e, ok := t.log.Entry(p, kv); ok {
			return cursors[p].messagesAfter(e)
		}
		return 0
	}
	counts, exact, err := sequence.Estimate(ctx, t.client, heads, weight)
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

// messagesAfter returns how many messages of a record follow c.After, by its key.
func (c cursor) messagesAfter(e sequence.Entry) int64 {
	if endOf(e).Compare(c.After) <= 0 {
		return 0
	}
	messages, _, last := readNote(e.Note)
	if e.Revision == c.After.Revision {
		// Exact as long as the commit was to this partition alone.
		return min(messages, int64(e.ID.Count+last-c.After.Index))
	}
	return messages
}

package store

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

const (
	// newKeysMax limits the new records of a partition that Backlog.Update reads without pages.
	newKeysMax = 256
	// recentSeeds is by how many revisions the id of a new record usually is behind at most.
	recentSeeds = 128
)

// Redrives has the keys that count redriven copies, at a revision up to which a backlog has all records and consumers.
// A key that is missing is zero.
type Redrives struct {
	Revision client.Revision
	Topic    client.KV // Keys.Redriven
	Group    client.KV // GroupKeys.Redriven
}

// news is what has changed since a backlog's last update, at one revision.
type news struct {
	Redrives
	end     sequence.Position
	trimmed client.Revision
	placed  []Consumer       // created, or moved by a Seek
	added   []sequence.Entry // the new records
	partial bool             // a limit has cut added short
	keys    int64            // stored from the backlog's end.From on
}

// readAllNew is read for all new records. Their ids are above the floor, but a search from there costs the server a step for
// each record of the last two passes. So it searches the recent ids first. That has found all if it explains the number of
// keys, which no pass lowers without raising the floor.
func (b *Backlog) readAllNew(ctx context.Context, t *Topic, group GroupKeys) (*news, error) {
	if recent := sequence.Bound(b.end.Revision - recentSeeds); b.keys > 0 && recent > b.end.From {
		s, err := b.read(ctx, t, group, recent)
		if err != nil || s.end.From == b.end.From && s.keys == b.keys+int64(len(s.added)) {
			return s, err
		}
	}
	return b.read(ctx, t, group, b.end.From)
}

// read reads the news in one request, with the keys of the new records from an id on if the backlog has a start. It also
// refreshes the cursors of one consumer that needs the oldest record. With PartitionsMax, that makes 127 operations.
func (b *Backlog) read(ctx context.Context, t *Topic, group GroupKeys, from string) (*news, error) {
	since := b.consumers.revision + 1
	state := []client.Op{
		client.OpGet(t.Keys.Floor), client.OpGet(t.Keys.Counted), client.OpGet(t.Keys.Redriven), client.OpGet(group.Redriven),
		client.OpGet(t.Keys.GroupNames, client.Prefix(), client.KeysOnly(), client.MinModRevision(since)),
		client.OpGet(t.Keys.Durables, client.Prefix(), client.KeysOnly(), client.MinCreateRevision(since)),
	}
	var behind []Consumer
	if len(b.records) > 0 {
		behind = b.consumers.needing(b.records[0], 1)
	}
	res, err := t.Commit(ctx, slices.Concat(state, t.getCursors(behind), b.getRecords(from))...)
	if err != nil {
		return nil, err
	}
	s, err := parseNews(t, res)
	if err != nil {
		return nil, err
	}
	rest := res.Results[len(state):]
	s.parseRecords(t, rest[len(behind):])
	return s, b.consumers.set(t, behind, rest, res.Revision)
}

// getRecords returns two reads for each partition: the number of its keys, and the new ones from an id on.
func (b *Backlog) getRecords(from string) (gets []client.Op) {
	if b.topic == nil {
		return nil
	}
	for _, lane := range b.topic.Log.Lanes {
		all := client.Range(lane + sequence.Bound(math.MaxInt64))
		gets = append(gets,
			client.OpGet(lane+b.end.From, all, client.CountOnly()),
			client.OpGet(lane+from, all, client.MinCreateRevision(b.end.Revision+1), client.KeysOnly(), client.Limit(newKeysMax)))
	}
	return gets
}

// parseRecords parses the results of getRecords.
func (s *news) parseRecords(t *Topic, lanes []client.OpResult) {
	for p := range len(lanes) / 2 {
		counted, found := lanes[2*p].Get, lanes[2*p+1].Get
		s.keys += counted.Count
		s.partial = s.partial || found.More
		for _, kv := range found.KVs {
			if e, ok := t.Log.Entry(p, kv); ok {
				s.added = append(s.added, e)
			}
		}
	}
	slices.SortFunc(s.added, func(a, b sequence.Entry) int { return cmp.Compare(a.Revision, b.Revision) })
}

// parseNews parses the results of read that precede the cursors.
func parseNews(t *Topic, res *client.TxnResult) (*news, error) {
	s := &news{
		Redrives: Redrives{Revision: res.Revision, Topic: firstKV(res.Results[2]), Group: firstKV(res.Results[3])},
		end:      sequence.Position{Revision: res.Revision, From: string(firstKV(res.Results[0]).Value)},
	}
	for _, kv := range res.Results[1].Get.KVs {
		var counted Counted
		if err := json.Unmarshal(kv.Value, &counted); err != nil {
			return nil, fmt.Errorf("history: %w", err)
		}
		s.trimmed = counted.Until
	}
	for _, kv := range res.Results[4].Get.KVs {
		s.placed = append(s.placed, Consumer{Name: strings.TrimPrefix(kv.Key, t.Keys.GroupNames)})
	}
	for _, kv := range res.Results[5].Get.KVs {
		s.placed = append(s.placed, Consumer{Name: strings.TrimPrefix(kv.Key, t.Keys.Durables), Durable: true})
	}
	return s, nil
}

// firstKV returns the first key of a read, or the zero KV.
func firstKV(res client.OpResult) client.KV {
	if len(res.Get.KVs) == 0 {
		return client.KV{}
	}
	return res.Get.KVs[0]
}

// NonePlacedAfter returns the conditions that no consumer was created, or moved by a Seek, after a revision.
func (k *Keys) NonePlacedAfter(revision client.Revision) []client.Compare {
	return []client.Compare{
		client.ModRevision(k.GroupNames, client.Prefix()).Less(revision + 1),
		client.CreateRevision(k.Durables, client.Prefix()).Less(revision + 1),
	}
}

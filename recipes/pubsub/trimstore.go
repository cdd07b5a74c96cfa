package pubsub

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

const (
	// sweepKeys are listed and deleted at a time, in transactions of sweepRanges.
	sweepKeys   = 1000
	sweepRanges = 60
)

// readPast reads the topic's retention, floor and history.
func (t *topic) readPast(ctx context.Context) (past, error) {
	k := t.keys
	res, err := t.client.Txn().Then(
		client.OpGet(k.config()), client.OpGet(k.floor()), client.OpGet(k.segments()),
	).Commit(ctx)
	if err != nil {
		return past{}, err
	}
	p := past{now: res.Revision}
	config, floor, segments := res.Results[0].Get.KVs, res.Results[1].Get.KVs, res.Results[2].Get.KVs
	if len(config) == 0 || len(floor) == 0 {
		return past{}, ErrNoTopic
	}
	var s settings
	if err := json.Unmarshal(config[0].Value, &s); err != nil {
		return past{}, fmt.Errorf("settings: %w", err)
	}
	p.retention = s.Retention
	t.retention.Store(&s.Retention)
	p.floor, p.floorAt = string(floor[0].Value), floor[0].ModRevision
	if len(segments) > 0 {
		p.changed = segments[0].ModRevision
		if err := json.Unmarshal(segments[0].Value, &p.history); err != nil {
			return past{}, fmt.Errorf("segments: %w", err)
		}
	}
	return p, nil
}

// save implements passStore. A full store that refuses the write counts as saved:
// the pass then deletes what the next one would cut again.
func (t *topic) save(ctx context.Context, p *past, floor string) (bool, error) {
	k := t.keys
	value, err := json.Marshal(p.history)
	if err != nil {
		return false, err
	}
	ops := []client.Op{client.OpPut(k.segments(), value)}
	if floor != "" {
		ops = append(ops, client.OpPut(k.floor(), []byte(floor)))
		for i := range t.partitions {
			ops = append(ops, client.OpPut(k.laneFloor(i), []byte(floor)))
		}
	}
	res, err := t.client.Txn().If(
		client.ModRevision(k.segments()).Equal(p.changed),
		client.ModRevision(k.floor()).Equal(p.floorAt),
	).Then(ops...).Commit(client.WithReserve(ctx))
	if errors.Is(err, client.ErrNoSpace) {
		p.changed = -1 // a later save would lack the floor of this one
		return true, nil
	}
	if err != nil || !res.Succeeded {
		return false, err
	}
	p.changed = res.Revision
	if floor != "" {
		p.floorAt = res.Revision
	}
	return true, nil
}

// commits implements passStore, from the notes in the keys.
func (t *topic) commits(ctx context.Context, from sequence.Position, until client.Revision, yield func(segment) bool) error {
	for b, err := range sequence.NewKeyReader(t.client, t.log).Scan(ctx, from) {
		if err != nil {
			return readError(err)
		}
		var c segment
		for i, e := range b.Entries {
			if e.Revision > until {
				return nil
			}
			messages, bytes, _ := readNote(e.Note)
			c = segment{Until: e.Revision, Floor: b.Position.From, Messages: c.Messages + max(messages, 1), Bytes: c.Bytes + bytes}
			if i+1 < len(b.Entries) && b.Entries[i+1].Revision == e.Revision {
				continue
			}
			if !yield(c) {
				return nil
			}
			c = segment{}
		}
	}
	return nil
}

// since implements passStore.
func (t *topic) since(ctx context.Context, from sequence.Position, until client.Revision, ms int64) (sequence.Position, error) {
	for b, err := range sequence.NewReader(t.client, t.log).Scan(ctx, from) {
		if err != nil {
			return from, readError(err)
		}
		from.From = b.Position.From
		for _, e := range b.Entries {
			if e.Revision > until || recordTime(e.Value) >= ms {
				return sequence.Position{Revision: min(e.Revision-1, until), From: from.From}, nil
			}
		}
	}
	return sequence.Position{Revision: until, From: from.From}, nil
}

// sweep implements passStore.
func (t *topic) sweep(ctx context.Context, from string, until client.Revision) (deleted int64, err error) {
	for _, lane := range t.log.Lanes {
		for next, more := lane+from, true; more; {
			res, err := t.client.Get(ctx, next, client.Range(lane+sequence.Bound(until)), client.Limit(sweepKeys), client.KeysOnly())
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
func (t *topic) deleteOld(ctx context.Context, kvs []client.KV, until client.Revision) (deleted int64, err error) {
	young := func(kv client.KV) bool { return kv.CreateRevision > until }
	for len(kvs) > 0 {
		txn, ranges := t.client.Txn(), 0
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

// handled implements passStore.
func (t *topic) handled(ctx context.Context, until client.Revision) (client.Revision, error) {
	out := until
	lower := func(value []byte, lanes []string) error {
		cur, err := parseCursor(value)
		if err == nil {
			out, err = t.handledBy(ctx, cur, lanes, out)
		}
		return err
	}
	res, err := t.client.Get(ctx, t.keys.durables(), client.Prefix())
	if err != nil {
		return 0, err
	}
	for _, kv := range res.KVs {
		if err := lower(kv.Value, t.log.Lanes); err != nil {
			return 0, err
		}
	}
	groups, err := t.Groups(ctx)
	if err != nil {
		return 0, err
	}
	for _, name := range groups {
		prefix := t.keys.group(name).cursors()
		res, err := t.client.Get(ctx, prefix, client.Prefix())
		if err != nil {
			return 0, err
		}
		for _, kv := range res.KVs {
			p, err := strconv.Atoi(strings.TrimPrefix(kv.Key, prefix))
			if err != nil || p < 0 || p >= t.partitions {
				continue
			}
			if err := lower(kv.Value, t.log.Lanes[p:p+1]); err != nil {
				return 0, err
			}
		}
	}
	return out, nil
}

// handledBy returns the revision up to which a cursor has handled lanes, or until
// if that is lower.
func (t *topic) handledBy(ctx context.Context, cur cursor, lanes []string, until client.Revision) (client.Revision, error) {
	l := sequence.Log{Lanes: lanes, Floor: t.keys.floor(), Under: t.keys.log()}
	for b, err := range sequence.NewKeyReader(t.client, l).Scan(ctx, cur.position()) {
		if err != nil {
			return 0, readError(err)
		}
		for _, e := range b.Entries {
			if e.Revision > until || endOf(e).Compare(cur.After) > 0 {
				return min(e.Revision-1, until), nil
			}
		}
	}
	return until, nil
}

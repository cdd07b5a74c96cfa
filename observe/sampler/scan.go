package sampler

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/readable"
	"github.com/latchkey-go/latchkey/internal/layout"
)

const (
	// scanPage is how many keys are listed at once, and so the usual size of a segment.
	scanPage = 1000
	// probeBatch is how many segments one request asks for their changes.
	probeBatch = 16
	// backlogMin is how many jobs or messages make a segment of their own.
	backlogMin = 100
	// indexMax limits the keys of locks, elections, barriers and services in the index.
	// Those of queues and topics are added up to twice that.
	indexMax = 200_000
)

// segment is a range of keys as it was at one revision.
type segment struct {
	readable.Span
	revision client.Revision // zero if it has to be listed
	keys     int64
	backlog  bool // it has only jobs or messages, which are counted and never listed
	entries  map[string]*entry
}

// scanner keeps the recipes' keys up to date without a watch, which would carry every
// value that is written. It divides the readable keys into segments, and asks for the
// number of keys in each and for the names of those that have changed. A segment with
// entries is listed again if the number shows that a key was deleted.
//
// One goroutine uses it.
type scanner struct {
	client *client.Client

	allowed  []readable.Span
	epoch    uint64
	segments []segment // in order; they cover allowed
	size     int       // entries in all segments
	// These say that the last update left out entries, and among them queues or topics.
	full, overfull bool
}

// update brings the segments up to date. After an error, the next call keeps the progress.
func (x *scanner) update(ctx context.Context, allowed []readable.Span) error {
	if epoch := x.client.Epoch(); epoch != x.epoch || !slices.Equal(allowed, x.allowed) {
		*x = scanner{client: x.client, allowed: allowed, epoch: epoch}
		for _, span := range allowed {
			x.segments = append(x.segments, segment{Span: span})
		}
	}
	x.full, x.overfull = false, false
	var done []segment
	todo := x.segments
	defer func() { x.segments = merge(append(done, todo...)) }()
	var now client.Revision
	for len(todo) > 0 {
		if now != 0 && todo[0].revision == now { // the store has not changed
			done, todo = append(done, todo[0]), todo[1:]
			continue
		}
		probe, err := x.probe(ctx, todo[:min(len(todo), probeBatch)])
		if err != nil {
			return err
		}
		now = probe.Revision
		for _, result := range probe.Results {
			parts, err := x.refresh(ctx, todo[0], now, result.Get)
			if done, todo = append(done, parts...), todo[1:]; err != nil {
				return err
			}
		}
	}
	if x.client.Epoch() != x.epoch {
		return client.ErrClusterChanged
	}
	return nil
}

// probe returns for each segment the number of its keys, and those that have changed.
func (x *scanner) probe(ctx context.Context, segments []segment) (*client.TxnResult, error) {
	ops := make([]client.Op, len(segments))
	for i, seg := range segments {
		ops[i] = client.OpGet(seg.From, seg.Option(), client.KeysOnly(), client.MinModRevision(seg.revision+1), client.Limit(scanPage))
		if seg.backlog || seg.revision == 0 {
			ops[i] = client.OpGet(seg.From, seg.Option(), client.CountOnly())
		}
	}
	return x.client.Txn().Then(ops...).Commit(ctx)
}

// refresh returns the segments that replace seg after a probe, also with an error.
func (x *scanner) refresh(ctx context.Context, seg segment, now client.Revision, probe *client.GetResult) ([]segment, error) {
	undeleted := seg.keys
	for _, kv := range probe.KVs {
		if kv.CreateRevision > seg.revision {
			undeleted++
		}
	}
	switch {
	case seg.backlog && probe.Count >= backlogMin/10:
	case seg.backlog:
		return x.list(ctx, segment{Span: seg.Span})
	case seg.revision == 0, probe.More, probe.Count > 2*scanPage, len(seg.entries) > 0 && probe.Count != undeleted:
		return x.list(ctx, seg)
	}
	next := segment{Span: seg.Span, revision: now, keys: probe.Count, backlog: seg.backlog, entries: seg.entries}
	if len(probe.KVs) > 0 {
		next.entries = maps.Clone(seg.entries)
		for _, kv := range probe.KVs {
			delete(next.entries, kv.Key)
		}
		x.size -= len(seg.entries) - len(next.entries)
	}
	parts := []segment{next}
	err := x.add(ctx, parts, probe.KVs)
	if err != nil {
		parts[0].revision = 0
	}
	return parts, err
}

// list reads the names of all keys of a segment, and returns the segments of each page.
func (x *scanner) list(ctx context.Context, old segment) (parts []segment, _ error) {
	x.size -= len(old.entries)
	for rest := old.Span; ; {
		page, err := x.client.Get(ctx, rest.From, rest.Option(), client.KeysOnly(), client.Limit(scanPage))
		if err != nil {
			return append(parts, segment{Span: rest}), err
		}
		found, changed := x.divide(rest, page, old)
		if err := x.add(ctx, found, changed); err != nil {
			for _, seg := range found {
				x.size -= len(seg.entries)
			}
			return append(parts, segment{Span: rest}), err
		}
		parts = append(parts, found...)
		end := found[len(found)-1].End
		if end == rest.End {
			return parts, nil
		}
		rest.From = end
	}
}

// divide returns the segments that the first page of a span covers: its backlogs, and what lies around them. changed are
// the keys outside the backlogs that old does not account for.
func (x *scanner) divide(rest readable.Span, page *client.GetResult, old segment) (found []segment, changed []client.KV) {
	for kvs := page.KVs; len(kvs) > 0 || !page.More; {
		seg, own := segment{Span: rest, revision: page.Revision}, kvs
		i, prefix := findBacklog(kvs)
		if prefix != "" {
			own, seg.End = kvs[:i], kvs[i].Key
		} else if page.More {
			seg.End = kvs[len(kvs)-1].Key + "\x00"
		}
		seg.keys = int64(len(own))
		changed = append(changed, x.inherit(&seg, old, own)...)
		if !seg.Empty() {
			found = append(found, seg)
		}
		if prefix == "" {
			break
		}
		rest.From = seg.End
		backlog := readable.Within([]readable.Span{rest}, readable.Prefix(prefix))[0]
		found = append(found, segment{Span: backlog, revision: page.Revision, backlog: true})
		if backlog.End == rest.End {
			break
		}
		rest.From = backlog.End
		kvs = kvs[search(kvs, backlog.End):]
	}
	return found, changed
}

// findBacklog returns the index and the prefix of the first long run of jobs or messages.
func findBacklog(kvs []client.KV) (int, string) {
	// Every run of backlogMin keys has one of these.
	for i := 0; i < len(kvs); i += backlogMin {
		prefix := layout.BacklogOf(kvs[i].Key)
		if prefix == "" {
			continue
		}
		if first, end := search(kvs, prefix), search(kvs, readable.Prefix(prefix).End); end-first >= backlogMin {
			return first, prefix
		}
	}
	return 0, ""
}

// inherit gives seg the entries of old whose keys are unchanged, and returns the keys
// that old does not account for.
func (x *scanner) inherit(seg *segment, old segment, kvs []client.KV) (changed []client.KV) {
	for _, kv := range kvs {
		if e := old.entries[kv.Key]; e != nil && e.modified == kv.ModRevision {
			x.put(seg, kv.Key, e)
		} else if kv.ModRevision > old.revision {
			changed = append(changed, kv)
		}
	}
	return changed
}

// add gives some adjacent segments the entries of some of their keys. If the index has no room for a key, its
// segment is listed again by the next update.
func (x *scanner) add(ctx context.Context, segments []segment, kvs []client.KV) error {
	kvs = slices.DeleteFunc(kvs, func(kv client.KV) bool {
		if x.size < indexMax {
			return false
		}
		listed := len(settingsForms(kv.Key)) > 0
		if listed && x.size < 2*indexMax {
			return false
		}
		segmentOf(segments, kv.Key).revision = 0
		x.full, x.overfull = true, x.overfull || listed
		return true
	})
	records, err := readRecords(ctx, x.client, kvs)
	for _, kv := range records {
		e := classify(kv)
		if e == nil {
			continue
		}
		if e.kind == topicSettings {
			if err := locateTopic(ctx, x.client, kv.Key, e); err != nil {
				return err
			}
		}
		e.modified = kv.ModRevision
		x.put(segmentOf(segments, kv.Key), kv.Key, e)
	}
	return err
}

// segmentOf returns the one of some adjacent segments that has a key.
func segmentOf(segments []segment, key string) *segment {
	i := slices.IndexFunc(segments, func(seg segment) bool { return seg.End == "" || key < seg.End })
	return &segments[i]
}

func (x *scanner) put(seg *segment, key string, e *entry) {
	if seg.entries == nil {
		seg.entries = make(map[string]*entry)
	}
	if seg.entries[key] == nil {
		x.size++
	}
	seg.entries[key] = e
}

// merge joins neighbors that have become small. The older revision of the two makes the
// next probe report too many changes, and never too few.
func merge(segments []segment) []segment {
	var out []segment
	for _, seg := range segments {
		if len(out) == 0 {
			out = append(out, seg)
			continue
		}
		last := &out[len(out)-1]
		if last.End != seg.From || last.backlog || seg.backlog || min(last.revision, seg.revision) == 0 || last.keys+seg.keys > scanPage/2 {
			out = append(out, seg)
			continue
		}
		last.End, last.revision, last.keys = seg.End, min(last.revision, seg.revision), last.keys+seg.keys
		if last.entries == nil {
			last.entries = seg.entries
		} else {
			maps.Copy(last.entries, seg.entries)
		}
	}
	return out
}

// search returns the index of the first of some sorted keys that is not below key.
func search(kvs []client.KV, key string) int {
	i, _ := slices.BinarySearchFunc(kvs, key, func(kv client.KV, key string) int { return strings.Compare(kv.Key, key) })
	return i
}

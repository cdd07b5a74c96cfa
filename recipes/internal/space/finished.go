package space

import (
	"context"
	"maps"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/internal/layout"
)

// This file makes the queues' records of finished jobs give way to a write that a quota would refuse.

const (
	// searchAge is how long a search for records is not repeated. No record grows above the limit of [Finished], so a
	// measurement below that limit ends this time early.
	searchAge = time.Minute
	// searchPageKeys is how many keys a search reads at once.
	searchPageKeys = 128
)

// finishedRecords are the records that a guard's writes can displace.
type finishedRecords struct {
	client *client.Client // has the namespace of the queues
	// scopes are the prefixes below which records are deleted, one after the other until the write has room. A role may
	// have permissions only for the first, which is the guard's own queue if it has one.
	scopes []string
}

// displaceRecords deletes the records that count towards q, in the first scope that has any. It reports whether it has
// deleted one. The caller holds m.lock, so that the client's other writes wait for the room too.
func (m *meter) displaceRecords(ctx context.Context, records finishedRecords, q client.Quota) bool {
	maps.DeleteFunc(m.searched, func(_ string, at time.Time) bool { return time.Since(at) >= searchAge })
	for _, scope := range records.scopes {
		namespace := records.client.Prefix()
		prefix, overlaps := narrower(namespace+scope, q.Prefix)
		if _, searched := m.searched[prefix]; searched || !overlaps {
			continue
		}
		deleted := records.deleteBelow(ctx, strings.TrimPrefix(prefix, namespace))
		if ctx.Err() == nil { // a caller that gave up says nothing about the next one
			m.searched[prefix] = time.Now()
		}
		if deleted {
			clear(m.holdings) // they include the records
			return true
		}
	}
	return false
}

// narrower returns the prefix of the keys that have both prefixes, if there can be any.
func narrower(a, b string) (_ string, overlaps bool) {
	if strings.HasPrefix(a, b) {
		return a, true
	}
	return b, strings.HasPrefix(b, a)
}

// deleteBelow deletes the records below a prefix, and reports whether there were any. It skips what it cannot read or delete.
func (r finishedRecords) deleteBelow(ctx context.Context, prefix string) (deleted bool) {
	ctx, cancel := context.WithTimeout(ctx, holdingTimeout)
	defer cancel()
	scan := paging.Scan{
		From: prefix,
		End:  keyrange.PrefixEnd(prefix),
		Read: paging.Get(r.client, client.KeysOnly(), client.Limit(searchPageKeys)),
		Skip: skipToRecord,
	}
	last := "" // the queue of the last record
	for kv, err := range scan.KVs(ctx) {
		if err != nil {
			break
		}
		name, rest, _ := layout.SplitQueueKey(kv.Key)
		if name == last || !strings.HasPrefix(rest, layout.QueueFinished) {
			continue
		}
		last = name
		if r.deleteRecord(ctx, name) {
			deleted = true
		}
	}
	return deleted
}

// skipToRecord returns the prefix of the keys that a search need not read after a page: the rest of a queue's section.
// A record is in the section of the results, and follows them.
func skipToRecord(last client.KV) string {
	name, rest, ok := layout.SplitQueueKey(last.Key)
	if !ok {
		return ""
	}
	length := len(layout.QueueResults) // all sections' names are as long
	if strings.HasPrefix(rest, layout.QueueResults) {
		length = min(length+1, len(rest))
	}
	return layout.QueuePrefix(name) + rest[:length]
}

// deleteRecord deletes a queue's record, and reports whether it has. The setting proves that the keys are a record.
func (r finishedRecords) deleteRecord(ctx context.Context, queue string) bool {
	res, err := r.client.Namespace(layout.QueuePrefix(queue)).Txn().
		If(client.CreateRevision(layout.QueueKeep).Greater(0)).
		Then(client.OpDelete(layout.QueueFinished, client.Prefix())).Commit(ctx)
	if err != nil || !res.Succeeded {
		return false
	}
	r.client.Logger().Warn("deleted a queue's record of finished jobs to make room for new work; raise the quota or delete data",
		"queue", queue)
	return true
}

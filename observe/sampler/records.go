package sampler

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/paging"
	"github.com/latchkey-go/latchkey/internal/clientutil/readable"
	"github.com/latchkey-go/latchkey/internal/layout"
)

// recordBatch is how many keys one request examines.
const recordBatch = 32

// successionStart is how the value begins that names an election's successor.
const successionStart = `{"to"`

// registrationStarts are how the values of service instances, group members and health markers begin.
var registrationStarts = []string{layout.InstanceStart, `{"Addr"`, `{"meta"`, `{"by"`, `{"unhealthy"`}

// readRecords returns those of some sorted keys that may belong to a recipe, with their
// values. The cluster checks each key's lease or the start of its value before it sends
// the value, so other data stays there.
func readRecords(ctx context.Context, c *client.Client, kvs []client.KV) ([]client.KV, error) {
	kvs = slices.DeleteFunc(withoutShardKeys(kvs), func(kv client.KV) bool {
		return layout.BacklogOf(kv.Key) != "" && !layout.IsBatchJob(kv.Key) // only its lease tells what that is
	})
	kvs, err := withoutBuckets(ctx, c, kvs)
	if err != nil {
		return nil, err
	}
	hidden, err := leasesHidden(ctx, c, kvs)
	if err != nil {
		return nil, err
	}
	var records []client.KV
	var reads []client.Op
	for _, kv := range kvs {
		if _, kind := barrierOf(kv.Key); kind != "" && kv.Lease == 0 {
			records = append(records, kv) // its name is enough
		}
		reads = append(reads, guardedRead(kv.Key, hidden || kv.Lease != 0)...)
	}
	for batch := range slices.Chunk(reads, recordBatch) {
		res, err := c.Txn().Then(batch...).Commit(ctx)
		if err != nil {
			return nil, err
		}
		for _, result := range res.Results {
			for result.Txn != nil && len(result.Txn.Results) > 0 {
				result = result.Txn.Results[0]
			}
			if result.Get != nil {
				records = append(records, result.Get.KVs...)
			}
		}
	}
	return records, nil
}

// withoutShardKeys returns some sorted keys without those that follow a queue's settings in its sections for workers and
// progress. A queue has such keys for each shard, and some have leases, so they would be examined one by one.
func withoutShardKeys(kvs []client.KV) (kept []client.KV) {
	var manage, progress string // the sections of the last queue
	for _, kv := range kvs {
		if manage != "" && (strings.HasPrefix(kv.Key, manage) || strings.HasPrefix(kv.Key, progress)) {
			continue
		}
		kept = append(kept, kv)
		queue, ok := strings.CutSuffix(kv.Key, layout.QueueConfig)
		if ok && len(queueForm.Addresses(kv.Key)) > 0 {
			manage = queue + layout.QueueManage
			progress = queue + layout.QueueProgress
		}
	}
	return kept
}

// locateTopic corrects the namespace and name of e if the key of its settings is ambiguous.
// The floor of the log tells which is meant, because it is created with the settings.
func locateTopic(ctx context.Context, c *client.Client, key string, e *entry) error {
	candidates := topicForm.Addresses(key)
	if len(candidates) == 1 {
		return nil
	}
	for _, at := range candidates {
		floor, err := c.Get(ctx, at.Namespace+layout.TopicPrefix(at.Name)+layout.TopicFloor, client.CountOnly())
		switch {
		case errors.Is(err, client.ErrPermissionDenied):
		case err != nil:
			return err
		case floor.Count > 0:
			e.namespace, e.name = at.Namespace, at.Name
			return nil
		}
	}
	return nil
}

// leasesHidden reports whether some of the keys may have a lease that a keys-only read has omitted.
func leasesHidden(ctx context.Context, c *client.Client, kvs []client.KV) (bool, error) {
	if len(kvs) == 0 || paging.ShowsLeases(kvs) {
		return false, nil
	}
	return paging.AnyLeased(ctx, c, kvs[0].Key, kvs[len(kvs)-1].Key)
}

// guardedRead returns an operation that reads a key if it has the form of a recipe's, or
// none if its name rules that out.
func guardedRead(key string, leased bool) (read []client.Op) {
	or := func(conditions ...client.Compare) {
		read = []client.Op{client.OpTxn(conditions, []client.Op{client.OpGet(key)}, read)}
	}
	value := client.Value(key)
	for _, form := range settingsForms(key) {
		or(startsWith(value, form.ValueStart)...)
	}
	if leased && strings.HasSuffix(key, layout.NextSuffix) {
		or(append(startsWith(value, successionStart), client.Lease(key).NotEqual(0))...)
	}
	if parent, _ := layout.Split(key); !leased || parent == "" {
		return read
	}
	for _, start := range registrationStarts {
		or(append(startsWith(value, start), client.Lease(key).NotEqual(0))...)
	}
	if named, ok := layout.ParseContender(key); ok {
		or(client.Lease(key).Equal(client.LeaseID(named.Lease)))
	}
	return read
}

// startsWith returns the conditions that a value begins with start, and is longer.
func startsWith(value client.Field[[]byte], start string) []client.Compare {
	return []client.Compare{value.Greater([]byte(start)), value.Less([]byte(readable.Prefix(start).End))}
}

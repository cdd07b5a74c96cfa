// Package batchjobs reads how batches and jobs belong together, for the console and the commands: the jobs that a batch
// waits for, and the batch that a job is in. Programs have no use for either, so package batch exports neither.
// It also has the rule by which they and package batch refuse a retry.
package batchjobs

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/internal/layout"
)

// Reader reads the batches in its client's namespace.
type Reader struct {
	Client *client.Client
	// Join is names.Join, which a package below the recipes cannot import.
	Join func(parts ...string) string
}

// Job is a job of a batch.
type Job struct{ Queue, Key, ID string }

// Queue is the pending jobs that a batch has in one queue.
type Queue struct {
	Name    string
	Pending int
	First   []Job // in the order of their keys in the batch
}

// Pending returns the queues in which a batch has pending jobs as of its last sweep, each with its first jobsMax jobs.
// It reports whether there are more than queuesMax queues. It takes two requests for each queue, however many jobs
// are pending. Both limits must be positive.
func (r Reader) Pending(ctx context.Context, set, id string, queuesMax, jobsMax int) (queues []Queue, more bool, _ error) {
	section := layout.BatchPrefix(r.Join(set)) + layout.BatchJobs + r.Join(id) + "/" + layout.BatchPending
	from := section
	for {
		next, err := r.Client.Get(ctx, from, client.Range(keyrange.PrefixEnd(section)), client.KeysOnly(), client.Limit(1))
		if err != nil {
			return nil, false, err
		}
		if len(next.KVs) == 0 {
			return queues, false, nil
		}
		prefix := section + queuePart(strings.TrimPrefix(next.KVs[0].Key, section))
		q, err := r.readQueue(ctx, prefix, jobsMax)
		if err != nil {
			return nil, false, err
		}
		queues = merge(queues, q, jobsMax)
		if len(queues) > queuesMax {
			return queues[:queuesMax], true, nil
		}
		from = keyrange.PrefixEnd(prefix)
	}
}

// queuePart returns the start of a job's escaped name that it shares with the other jobs of its queue. A long name is
// cut, so queues whose escaped names have the same first 135 bytes can count as one.
func queuePart(job string) string {
	if i := strings.IndexAny(job, "+~"); i >= 0 {
		return job[:i+1]
	}
	return job
}

func (r Reader) readQueue(ctx context.Context, prefix string, jobsMax int) (Queue, error) {
	res, err := r.Client.Get(ctx, prefix, client.Prefix(), client.Limit(int64(jobsMax)))
	if err != nil {
		return Queue{}, err
	}
	q := Queue{Pending: int(res.Count)}
	for _, kv := range res.KVs {
		var value layout.BatchJobValue
		if err := json.Unmarshal(kv.Value, &value); err != nil {
			return Queue{}, fmt.Errorf("decode key %q: %w", kv.Key, err)
		}
		q.Name = value.Queue
		q.First = append(q.First, Job{Queue: value.Queue, Key: value.JobKey(), ID: value.ID})
	}
	return q, nil
}

// merge adds q to queues, unless its jobs have just ended. A queue with a long name can come twice: with the jobs whose
// names were cut, and with the others.
func merge(queues []Queue, q Queue, jobsMax int) []Queue {
	if q.Pending == 0 {
		return queues
	}
	i := slices.IndexFunc(queues, func(other Queue) bool { return other.Name == q.Name })
	if i < 0 {
		return append(queues, q)
	}
	first := append(queues[i].First, q.First...)
	queues[i].First = first[:min(len(first), jobsMax)]
	queues[i].Pending += q.Pending
	return queues
}

// Batch names a batch.
type Batch struct{ Set, ID string }

// Of returns the batch of a job with these headers. It reports false if the job is in none, or if its batch was deleted,
// also if a later batch has the ID. For a job of a batch, it takes one request.
func (r Reader) Of(ctx context.Context, header map[string]string) (_ Batch, found bool, _ error) {
	parts := strings.Split(header[layout.BatchJobHeader], "/")
	if len(parts) != 3 {
		return Batch{}, false, nil
	}
	id, err := url.PathUnescape(parts[2])
	if err != nil {
		return Batch{}, false, nil //nolint:nilerr // no batch has written this header
	}
	prefix := layout.BatchPrefix(parts[0])
	res, err := r.Client.Txn().Then(
		client.OpGet(prefix+layout.BatchSet),
		client.OpGet(prefix+layout.BatchOpen+r.Join(id)),
		client.OpGet(prefix+layout.BatchEnded+r.Join(id)),
	).Commit(ctx)
	if err != nil {
		return Batch{}, false, err
	}
	settings := res.Results[0].Get.KVs
	headers := slices.Concat(res.Results[1].Get.KVs, res.Results[2].Get.KVs)
	if len(settings) == 0 || len(headers) == 0 || tokenOf(headers[0]) != parts[1] {
		return Batch{}, false, nil
	}
	set, found := layout.BatchSetName(settings[0].Value)
	return Batch{Set: set, ID: id}, found, nil
}

// tokenOf returns the token in a batch's header, or "" if the value is not one.
func tokenOf(header client.KV) string {
	var value struct {
		Token string `json:"token"`
	}
	_ = json.Unmarshal(header.Value, &value)
	return value.Token
}

package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"iter"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	keyedQueueName   = "keyed"
	remindersPerCall = plainPerCall / 2 // a unique key counts like a job
	reminderDelay    = 24 * time.Hour
	debounceDelay    = 5 * time.Second
)

// keyedJob is the value of a job in the scenarios that replace jobs.
type keyedJob struct {
	number  int // of the job's key, or of the ordinary job
	version int // grows with each job of a key; noVersion for an ordinary job
}

const noVersion = 0

// keyedCodec pads a keyedJob to valueBytes.
type keyedCodec struct{}

func (keyedCodec) Encode(j keyedJob) ([]byte, error) {
	b := []byte(payload)
	binary.BigEndian.PutUint64(b, uint64(j.number))
	binary.BigEndian.PutUint64(b[8:], uint64(j.version))
	return b, nil
}

func (keyedCodec) Decode(b []byte) (keyedJob, error) {
	if len(b) != valueBytes {
		return keyedJob{}, fmt.Errorf("the job has %d bytes, not %d", len(b), valueBytes)
	}
	return keyedJob{number: int(binary.BigEndian.Uint64(b)), version: int(binary.BigEndian.Uint64(b[8:]))}, nil
}

type keyedQueue = queue.Queue[keyedJob]

// openKeyed opens the queue on each of n new clients.
func (e *env) openKeyed(ctx context.Context, n int, opts ...queue.Option) ([]*keyedQueue, error) {
	opts = append(opts, queue.WithCodec[keyedJob](keyedCodec{}))
	var queues []*keyedQueue
	for range n {
		if err := e.open(true); err != nil {
			return nil, err
		}
		q, err := queue.Open[keyedJob](ctx, e.clients[len(e.clients)-1], keyedQueueName, opts...)
		if err != nil {
			return nil, err
		}
		queues = append(queues, q)
	}
	return queues, nil
}

// keyedOptions returns the options, other than Replace, of a job that has a key.
type keyedOptions func(key string) []queue.EnqueueOption

func asReminder(key string) []queue.EnqueueOption {
	return []queue.EnqueueOption{queue.Unique(key), queue.At(reminderTime())}
}

func asDebounced(key string) []queue.EnqueueOption {
	return []queue.EnqueueOption{queue.Unique(key, queue.Start()), queue.Group(key), queue.Delay(debounceDelay)}
}

// reminderTime is random, so that a job has no particular position among the delayed ones.
func reminderTime() time.Time { return time.Now().Add(reminderDelay + rand.N(reminderDelay)) }

// ledger has, for each key, the version of the job that was acknowledged last. That is noVersion before the first job
// and after a removal. Only one goroutine at a time may use a key.
type ledger []int

// fillReminders enqueues a reminder for each key, without Replace, and returns their IDs.
func (l ledger) fillReminders(ctx context.Context, q *keyedQueue) ([]queue.ID, error) {
	ids := make([]queue.ID, len(l))
	calls := (len(l) + remindersPerCall - 1) / remindersPerCall
	err := inParallel(ctx, plainCallers, calls, func(ctx context.Context, _, call int) error {
		first := call * remindersPerCall
		var items []queue.Item[keyedJob]
		for key := first; key < min(len(l), first+remindersPerCall); key++ {
			l[key] = 1
			items = append(items, queue.Item[keyedJob]{Value: keyedJob{key, l[key]}, Opts: asReminder(strconv.Itoa(key))})
		}
		added, err := q.EnqueueBatch(ctx, items...)
		copy(ids[first:], added)
		return err
	})
	return ids, err
}

// replace enqueues the next version of a key's job.
func (l ledger) replace(ctx context.Context, q *keyedQueue, key int, options keyedOptions) error {
	next := keyedJob{key, l[key] + 1}
	if _, err := q.Enqueue(ctx, next, append(options(strconv.Itoa(key)), queue.Replace())...); err != nil {
		return err
	}
	l[key] = next.version
	return nil
}

// sum returns the number of jobs that were acknowledged, if none was removed.
func (l ledger) sum() (jobs int) {
	for _, version := range l {
		jobs += version
	}
	return jobs
}

// remove cancels a key's reminder, and checks the response.
func (l ledger) remove(ctx context.Context, q *keyedQueue, key int) error {
	removed, err := q.CancelUnique(ctx, strconv.Itoa(key))
	if err != nil {
		return err
	}
	if removed != (l[key] != noVersion) {
		return fmt.Errorf("key %d had version %d, but CancelUnique returned %t", key, l[key], removed)
	}
	l[key] = noVersion
	return nil
}

// storedVersions returns the version of each key's job in a listing. A second job of a key is an error, and so is an
// ordinary job.
func (l ledger) storedVersions(jobs iter.Seq2[queue.Info, error]) ([]int, error) {
	versions := make([]int, len(l))
	for info, err := range jobs {
		if err != nil {
			return nil, err
		}
		j, err := keyedCodec{}.Decode(info.Payload)
		switch {
		case err != nil:
			return nil, err
		case j.version == noVersion:
			return nil, fmt.Errorf("ordinary job %d is still in the queue", j.number)
		case versions[j.number] != noVersion:
			return nil, fmt.Errorf("key %d has two jobs, of versions %d and %d", j.number, versions[j.number], j.version)
		}
		versions[j.number] = j.version
	}
	return versions, nil
}

// checkStored checks that a listing has exactly the acknowledged job of each key.
func (l ledger) checkStored(jobs iter.Seq2[queue.Info, error]) error {
	versions, err := l.storedVersions(jobs)
	if err != nil {
		return err
	}
	return l.compare("is stored", versions)
}

// compare returns an error unless versions are the acknowledged ones.
func (l ledger) compare(what string, versions []int) error {
	for key, want := range l {
		if versions[key] != want {
			return fmt.Errorf("key %d: version %d %s, but version %d was acknowledged last", key, versions[key], what, want)
		}
	}
	return nil
}

package producer

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/combined"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file writes a bulk request, as one combined request for each transaction (invariant 14).

// bulkItems is into how many items a bulk request is divided before they are packed any fuller. One worker claims a whole
// chunk, so a few slow jobs in one chunk would reach the other workers only one after another.
const bulkItems = combined.BulkJobsMax / PackMax

// bulkRequest is a bulk request in progress.
type bulkRequest struct {
	combined.Bulk
	enqueuer *Enqueuer
	jobs     []*Job
	trace    map[string]string // the headers that hooks add
	sum      string            // see sumOf; empty without a key
	ids      []string          // of the leading jobs that are added
}

// enqueueBulk writes the jobs in order, and returns their IDs. No job is written if one is invalid.
func (e *Enqueuer) enqueueBulk(ctx context.Context, request combined.Bulk, jobs []*Job) (_ []string, err error) {
	span, trace := e.beginSend(ctx, len(jobs))
	defer func() { span.End(err) }()
	if err := e.checkBulk(ctx, jobs); err != nil {
		return nil, err
	}
	b := &bulkRequest{Bulk: request, enqueuer: e, jobs: jobs, trace: trace, ids: make([]string, 0, len(jobs))}
	if b.Key != "" {
		b.sum = sumOf(jobs)
	}
	for len(b.ids) < len(jobs) && err == nil {
		err = b.advance(ctx)
	}
	switch {
	case err == nil:
		return b.ids, nil
	case len(b.ids) > 0:
		return nil, &combined.PartialError{IDs: b.ids, Err: err}
	}
	return nil, err
}

func (e *Enqueuer) checkBulk(ctx context.Context, jobs []*Job) error {
	for i, j := range jobs {
		if len(j.UniqueKeys()) > 0 {
			return fmt.Errorf("%w: a job with a unique key cannot be part of a bulk request", store.ErrOption)
		}
		err := e.Check(ctx, j)
		if errors.Is(err, store.ErrTooLarge) {
			return fmt.Errorf("job %d of %d: %w", i+1, len(jobs), err)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// sumOf identifies jobs by their payloads, groups and tenants. A repetition may have another due time or trace context.
func sumOf(jobs []*Job) string {
	hash := sha256.New()
	var head []byte
	for _, j := range jobs {
		head = head[:0]
		for _, length := range [...]int{len(j.Group), len(j.Tenant), len(j.Payload)} {
			head = binary.AppendUvarint(head, uint64(length))
		}
		head = append(head, j.Group...)
		head = append(head, j.Tenant...)
		hash.Write(head)
		hash.Write(j.Payload)
	}
	return hex.EncodeToString(hash.Sum(nil)[:sha256.Size/2])
}

// advance writes the next transaction, or takes the IDs of an earlier one that began with the same job. That one may have
// had more or fewer jobs.
func (b *bulkRequest) advance(ctx context.Context) error {
	ctx, cancel := retry.Bounded(ctx, b.enqueuer.store.Client)
	defer cancel()
	items, err := b.write(ctx)
	if b.Key != "" && mayHaveOutcome(err) {
		items, err = b.earlier(ctx, err)
	}
	for _, item := range items {
		b.ids = schema.AppendJobIDs(b.ids, item)
	}
	return err
}

// mayHaveOutcome reports whether a transaction may have been refused because an earlier request has written its jobs.
func mayHaveOutcome(err error) bool {
	noRoom := errors.Is(err, ErrFull) || errors.Is(err, client.ErrNoSpace)
	return errors.Is(err, combined.ErrOutOfTurn) || noRoom && !errors.Is(err, client.ErrUncertain)
}

// write writes as many of the remaining jobs as fit into a transaction, and returns the IDs of their items.
func (b *bulkRequest) write(ctx context.Context) ([]string, error) {
	e := b.enqueuer
	c := &call{store: e.store, jobs: b.nextItems(), isBulk: true}
	if b.Key != "" {
		if err := c.combine(b.RequestAt(len(b.ids))); err != nil {
			return nil, err
		}
		c.request.Sum = b.sum
	}
	r, err := e.admit(ctx, c.jobs...)
	if err != nil {
		return nil, err
	}
	defer r.release()
	res := e.submit(ctx, c)
	return res.ids, res.err
}

// earlier returns the IDs of the items that an earlier request has written in place of a refused transaction. If the key has
// expired since it refused that transaction, earlier returns neither IDs nor an error.
func (b *bulkRequest) earlier(ctx context.Context, refusal error) ([]string, error) {
	key := callerKey(b.RequestAt(len(b.ids)))
	kv, err := b.enqueuer.store.Latest().Get(ctx, key)
	switch {
	case errors.Is(err, store.ErrNotFound) && errors.Is(refusal, combined.ErrOutOfTurn):
		return nil, nil
	case errors.Is(err, store.ErrNotFound):
		return nil, refusal
	case err != nil:
		return nil, err
	}
	caller, ok := schema.DecodeCaller(store.KV(kv))
	switch {
	case !ok || len(caller.Jobs) == 0:
		return nil, fmt.Errorf("%w: unsupported value %.64q of the key %s", store.ErrMismatch, kv.Value, key)
	case caller.Sum != b.sum:
		return nil, combined.ErrOtherJobs
	}
	return caller.Jobs, nil
}

// nextItems returns the items of the next transaction.
func (b *bulkRequest) nextItems() (items []*Job) {
	var total load
	for left := b.jobs[len(b.ids):]; len(left) > 0; {
		n := b.packable(left)
		item := itemOf(left[:n], slices.Repeat([]map[string]string{b.trace}, n))
		total = total.with(item)
		if !total.fits() && len(items) > 0 {
			break
		}
		items = append(items, item)
		left = left[n:]
	}
	return items
}

// packable returns how many of the leading jobs share an item.
func (b *bulkRequest) packable(jobs []*Job) int {
	pack := min(PackMax, (len(b.jobs)+bulkItems-1)/bulkItems)
	traceBytes := headerBytes(b.trace)
	n, bytes := 0, 0
	for _, j := range jobs[:min(len(jobs), pack)] {
		bytes += len(j.Payload) + traceBytes
		if !j.packable() || j.Priority != jobs[0].Priority || bytes > packBytesMax || traceBytes > headerBytesMax {
			break
		}
		n++
	}
	return max(1, n)
}

package agent

import (
	"bytes"
	"errors"
	"net/http"

	"github.com/latchkey-go/latchkey/internal/combined"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// byteOrderMark is how some editors begin a file in UTF-8.
const byteOrderMark = "\uFEFF"

// enqueueMany adds the jobs of a bulk request, in order.
func (a *Agent) enqueueMany(r *request) error {
	opts, invalid := r.jobOptions()
	idempotency, err := r.idempotencyKey()
	if err = errors.Join(invalid, err); err != nil {
		return err
	}
	payloads, err := r.payloads()
	if err != nil {
		return err
	}
	items := make([]queue.Item[[]byte], len(payloads))
	for i, payload := range payloads {
		items[i] = queue.Item[[]byte]{Value: payload, Opts: opts}
	}
	ctx := combined.WithBulk(r.Context(), combined.Bulk{Key: idempotency})
	return a.withQueue(ctx, r, func(q *queue.Queue[[]byte]) error {
		ids, err := q.EnqueueBatch(ctx, items...)
		if err != nil {
			return bulkError(err, idempotency)
		}
		return r.write(http.StatusCreated, "application/json", bulkField("ids", encode(ids)))
	})
}

// bulkError is [written] for a bulk request, which may have added some of its jobs.
func bulkError(err error, idempotency string) error {
	partial, isPartial := errors.AsType[*combined.PartialError](err)
	if errors.Is(err, combined.ErrOtherJobs) {
		err = errConflict.errorf("idempotency key %.200q was used with other jobs; a repetition must have the same payloads, group and tenant",
			idempotency)
	}
	err = written(err)
	if !isPartial {
		return err
	}
	if typeOf(err) == errUnavailable { // which would say that nothing was changed
		err = errUncertain.errorf("%w", err)
	}
	ids := make([]queue.ID, len(partial.IDs))
	for i, id := range partial.IDs {
		ids[i] = queue.ID(id)
	}
	return &partialError{err, ids}
}

// payloads returns those of a bulk request: an order's jobs, or else the lines of the body.
func (r *request) payloads() ([][]byte, error) {
	if r.call == nil {
		return payloadsOfLines(r.body)
	}
	if len(r.body) > 0 {
		return nil, errInvalid.errorf("the order has a body; its payloads must be in the field jobs")
	}
	return payloadsOfJobs(r.jobs)
}

func payloadsOfJobs(jobs []input) ([][]byte, error) {
	if len(jobs) == 0 {
		return nil, errInvalid.errorf("the request has 0 jobs; it must have 1 to %d", combined.BulkJobsMax)
	}
	if len(jobs) > combined.BulkJobsMax {
		return nil, errTooLarge.errorf("the request has %d jobs; the limit is %d", len(jobs), combined.BulkJobsMax)
	}
	payloads := make([][]byte, len(jobs))
	size := 0
	for i := range jobs {
		if jobs[i].Query != "" {
			return nil, errInvalid.errorf("job %d has a query of its own; the order's query applies to all jobs", i+1)
		}
		payload, err := jobs[i].body()
		if err != nil {
			return nil, err
		}
		payloads[i] = payload
		size += len(payload)
	}
	if size > bodyBytesMax {
		return nil, errTooLarge.errorf("the payloads have %d bytes together; the limit is %d", size, bodyBytesMax)
	}
	return payloads, nil
}

// payloadsOfLines returns the lines of a body, without their breaks.
func payloadsOfLines(body []byte) (payloads [][]byte, _ error) {
	for line := range bytes.Lines(bytes.TrimPrefix(body, []byte(byteOrderMark))) {
		line = bytes.TrimSuffix(line, []byte("\n"))
		line = bytes.TrimSuffix(line, []byte("\r"))
		number := len(payloads) + 1
		switch {
		case bytes.IndexByte(line, 0) >= 0:
			return nil, errInvalid.errorf("line %d has a NUL byte; the body must be text in UTF-8, not UTF-16", number)
		case len(bytes.TrimSpace(line)) == 0:
			return nil, errInvalid.errorf("line %d is empty; each line must have the payload of one job", number)
		case bytes.IndexByte(line, '\r') >= 0:
			return nil, errInvalid.errorf("line %d has a carriage return inside; lines must end with LF or CRLF", number)
		case number > combined.BulkJobsMax:
			return nil, errTooLarge.errorf("the body has more than the limit of %d lines", combined.BulkJobsMax)
		}
		payloads = append(payloads, line)
	}
	if len(payloads) == 0 {
		return nil, errInvalid.errorf("the body has no line; it must have the payload of one job on each of 1 to %d lines", combined.BulkJobsMax)
	}
	return payloads, nil
}

package agent

import (
	"bytes"
	"context"
	"errors"
	"sync"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// spacesMax limits the heartbeats before one line, so that the line of a job that waits for days fits a caller's buffer.
const spacesMax = 600

// statusLines is a response with a line for each status of a job. It is safe for concurrent use.
//
// Its heartbeat is a space. That is part of the next line, and JSON ignores it, so every line is one object.
type statusLines struct {
	mu       sync.Mutex // protects what follows
	response *response
	last     []byte
	spaces   int // since the last line
}

// send writes a line, unless it equals the last one.
func (s *statusLines) send(line []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if bytes.Equal(line, s.last) {
		return nil
	}
	s.last = line
	s.spaces = 0
	return s.response.stream(jsonLines, line)
}

// heartbeat writes a space, or after spacesMax of them the last line again.
func (s *statusLines) heartbeat() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.spaces == spacesMax {
		s.spaces = 0
		return s.response.stream(jsonLines, s.last)
	}
	s.spaces++
	return s.response.stream(jsonLines, []byte{' '})
}

// watchJob responds with the status of a job, now and after each change. The last line is the job's end, or a problem.
func (a *Agent) watchJob(r *request) error {
	if !r.query.Has("id") {
		return errNoID
	}
	ctx, cancel := a.waiting(r)
	defer cancel()
	first, err := a.statusNow(r, currentStatus) // while an HTTP status can still be sent
	if err != nil {
		return err
	}
	if r.call != nil {
		return a.watchOnStream(ctx, r, first)
	}
	lines := &statusLines{response: r.response}
	if err := lines.send(encode(first)); err != nil || first.hasEnded() {
		return nil //nolint:nilerr // a caller that has gone cannot be told of a failure
	}
	err = a.withHeartbeats(ctx, lines.heartbeat, func(ctx context.Context) error {
		return a.withExistingQueue(ctx, r, func(q *queue.Queue[[]byte]) error { return sendChanges(ctx, q, first.ID, lines.send) })
	})
	if err != nil {
		_ = lines.send(encode(newProblem(err)))
	}
	return nil
}

// watchOnStream sends each status when the caller has a slot for it. The recipe skips the changes meanwhile.
func (a *Agent) watchOnStream(ctx context.Context, r *request, first jobStatus) error {
	c := r.call
	c.slots.open(ctx)
	defer c.slots.close()
	var last []byte
	send := func(status []byte) error {
		if bytes.Equal(status, last) {
			return nil
		}
		last = status
		if c.slots.take(ctx) == nil {
			return context.Cause(ctx)
		}
		defer c.slots.taken.Done()
		return c.stream.out.send(ctx, notice{N: c.n, Event: eventMessage}, bulkField("item", status))
	}
	err := send(encode(first))
	if err == nil && !first.hasEnded() {
		err = a.withExistingQueue(ctx, r, func(q *queue.Queue[[]byte]) error { return sendChanges(ctx, q, first.ID, send) })
	}
	if err != nil {
		return cause(ctx, err)
	}
	return nil
}

// sendChanges returns nil when it has sent the job's end.
func sendChanges(ctx context.Context, q *queue.Queue[[]byte], id queue.ID, send func([]byte) error) error {
	for in, err := range q.Watch(ctx, id) {
		if errors.Is(err, queue.ErrNotFound) {
			return errNoJob.errorf("job %.200q has left queue %q, and its outcome is not kept: enqueue jobs with keep-result, "+
				"or see latchkey queue keep", id, q.Name())
		}
		if err != nil {
			return err
		}
		if err := send(encode(statusOf(in))); err != nil {
			return err
		}
	}
	return nil
}

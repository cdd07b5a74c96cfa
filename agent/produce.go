package agent

import (
	"context"
	"errors"
	"net/http"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// added is the response to a new job or message.
type added struct {
	ID string `json:"id"`
	// Duplicate means that an earlier request with the same Idempotency-Key has added it.
	Duplicate bool `json:"duplicate,omitempty"`
}

func (r *response) writeAdded(a added) error {
	if a.Duplicate {
		return r.write(http.StatusOK, "application/json", encode(a))
	}
	return r.write(http.StatusCreated, "application/json", encode(a))
}

func (a *Agent) enqueue(r *request) error {
	headers, invalid := r.headers()
	idempotency, err := r.idempotencyKey()
	if err = errors.Join(invalid, err); err != nil {
		return err
	}
	opts := []queue.EnqueueOption{queue.Delay(r.duration("delay")), queue.Priority(r.number("priority")), queue.Group(r.query.Get("group"))}
	for name, value := range headers {
		if err := layout.CheckJobHeader(name); err != nil { // before a missing queue is created
			return errInvalid.errorf("%w", err)
		}
		opts = append(opts, queue.Header(name, value))
	}
	switch key := r.query.Get("key"); {
	case key != "" && idempotency != "":
		return errInvalid.errorf("the parameter key and the header Idempotency-Key cannot be combined: a job has one unique key")
	case key != "":
		opts = append(opts, queue.Unique(key))
	case idempotency != "":
		opts = append(opts, queue.Unique("Idempotency-Key: "+idempotency, queue.Window(idempotencyWindow)))
	}
	return a.withQueue(r.Context(), r, func(q *queue.Queue[[]byte]) error {
		id, err := q.Enqueue(r.Context(), r.body, opts...)
		if first, ok := errors.AsType[*queue.DuplicateError](err); ok && idempotency != "" {
			return r.writeAdded(added{ID: string(first.Jobs[0]), Duplicate: true})
		}
		if err != nil {
			return written(err)
		}
		return r.writeAdded(added{ID: string(id)})
	})
}

func (a *Agent) publish(r *request) error {
	headers, invalid := r.headers()
	idempotency, err := r.idempotencyKey()
	if err = errors.Join(invalid, err); err != nil {
		return err
	}
	opts := []pubsub.PublishOption{pubsub.Key(r.query.Get("key")), pubsub.DedupID(idempotency)}
	for name, value := range headers {
		opts = append(opts, pubsub.WithHeader(name, value))
	}
	return a.withTopic(r.Context(), r, func(t *pubsub.Topic[[]byte]) error {
		ctx, cancel := context.WithTimeout(r.Context(), a.client.RequestTimeout())
		defer cancel()
		offset, err := t.Publish(ctx, r.body, opts...)
		if first, ok := errors.AsType[*pubsub.DuplicateError](err); ok {
			return r.writeAdded(added{ID: first.Offset.String(), Duplicate: true})
		}
		if err != nil {
			return written(err)
		}
		return r.writeAdded(added{ID: offset.String()})
	})
}

package queue

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/userjson"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
)

// Task is the value of a queue that carries jobs of many kinds.
type Task struct {
	Kind string          `json:"kind"`
	Body json.RawMessage `json:"body"`
}

// Mux routes tasks to handlers by kind. Register all handlers before using it.
type Mux struct{ handlers map[string]Handler[Task] }

// NewMux returns a Mux without handlers.
func NewMux() *Mux { return &Mux{handlers: make(map[string]Handler[Task])} }

// Handle sets the handler of a kind, whose bodies are values of type T.
func Handle[T any](m *Mux, kind string, h Handler[T], codec ...client.Codec[T]) {
	c := client.JSON[T]()
	if len(codec) > 0 {
		c = codec[0]
	}
	m.handlers[kind] = func(ctx context.Context, j *Job[Task]) error {
		v, err := c.Decode(j.Value.Body)
		if err != nil {
			return fmt.Errorf("decode %s: %w", kind, report.Undecodable(err))
		}
		return h(ctx, &Job[T]{Value: v, RawJob: j.RawJob})
	}
}

// NewTask returns a task of a kind.
func NewTask(kind string, v any) (Task, error) {
	b, err := userjson.Marshal(v)
	if err != nil {
		return Task{}, fmt.Errorf("encode %s: %w", kind, err)
	}
	return Task{Kind: kind, Body: b}, nil
}

// Handler returns a handler for Run that dispatches by kind. A task with an unknown kind or an undecodable body fails,
// and is offered first to workers that have not tried it.
func (m *Mux) Handler() Handler[Task] {
	return func(ctx context.Context, j *Job[Task]) error {
		h := m.handlers[j.Value.Kind]
		if h == nil {
			return fmt.Errorf("no handler for tasks of kind %q", j.Value.Kind)
		}
		return h(ctx, j)
	}
}

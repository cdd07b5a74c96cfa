package agent

import (
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"sync"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/fence"
)

const eventStream = "text/event-stream"

// events is a response of Server-Sent Events. It is safe for concurrent use.
//
// Its first and last blocks have the id from which to resume, if there is one. By the HTML standard, a stream that starts
// without an id clears the caller's, and some libraries take an id only from an event that has data.
type events struct {
	mu       sync.Mutex // protects what follows
	response *response
	id       string // the position that the stream has reached
	sentID   string
}

// startEvents writes the first block of a stream that starts at id, which may be "".
func startEvents(r *request, id string) (*events, error) {
	e := &events{response: r.response, id: id, sentID: id}
	return e, e.response.stream(eventStream, fmt.Appendf(nil, "retry: 1000\n%s\n", idLine(id)))
}

func idLine(id string) string {
	if id == "" {
		return ""
	}
	return "id: " + id + "\n"
}

// advance sets the id that the next comment or error carries.
func (e *events) advance(id string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.id = id
}

// comment writes a comment, preceded by the id if that has advanced.
func (e *events) comment() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	text := ":\n\n"
	if e.id != e.sentID {
		text = idLine(e.id) + text
		e.sentID = e.id
	}
	return e.response.stream(eventStream, []byte(text))
}

// send writes an event. data is one line, with its line break.
func (e *events) send(event, id string, data []byte) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.id = id
	e.sentID = id
	return e.response.stream(eventStream, fmt.Appendf(nil, "event: %s\nid: %s\ndata: %s\n", event, id, data))
}

// end writes an error as the last event. A caller that has gone cannot be told of a failure.
func (e *events) end(err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	_ = e.response.stream(eventStream, fmt.Appendf(nil, "%sevent: error\ndata: %s\n", idLine(e.id), encode(newProblem(err))))
}

// refuseWithEvent responds with a stream that has only an error, and leaves the caller at its position.
func refuseWithEvent(r *request, refusal error) {
	if e, err := startEvents(r, r.Header.Get("Last-Event-ID")); err == nil {
		e.end(refusal)
	}
}

// serveEvents starts a response at id, calls follow, and sends its error as the last event. Meanwhile it writes a comment
// every second in which the cluster is reachable.
func (a *Agent) serveEvents(ctx context.Context, r *request, id string, follow func(context.Context, eventSink) error) {
	e, err := startEvents(r, id)
	if err != nil {
		return
	}
	err = a.withHeartbeats(ctx, e.comment, func(ctx context.Context) error { return follow(ctx, e) })
	e.end(cmp.Or(err, context.Cause(ctx), context.Canceled))
}

// withHeartbeats calls follow, and meanwhile calls beat every second in which the cluster is reachable. An error of beat ends
// follow's context. If follow fails, the result is why its context has ended, or else its error.
func (a *Agent) withHeartbeats(ctx context.Context, beat func() error, follow func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var beats sync.WaitGroup
	defer beats.Wait()
	defer cancel(nil)
	beats.Go(func() {
		for backoff.Sleep(ctx, lineInterval) {
			if a.client.Trouble() != nil {
				continue
			}
			if err := beat(); err != nil {
				cancel(err)
			}
		}
	})
	if err := follow(ctx); err != nil {
		return cause(ctx, err)
	}
	return nil
}

// leaderEvent is the data of an event about an election.
type leaderEvent struct {
	Vacant bool        `json:"vacant,omitempty"`
	Token  fence.Token `json:"token,omitempty"`
	payload
}

// leader sends the current leader and each change. An event's id is a hash of its data, so a caller that resumes gets the
// current state unless it has it.
func (a *Agent) leader(r *request) error {
	ctx, cancel := a.waiting(r)
	defer cancel()
	e := election.New[[]byte](a.client, r.name)
	checking, cancel := context.WithTimeout(ctx, a.client.RequestTimeout())
	defer cancel()
	if _, err := e.Candidates(checking); err != nil { // while a status can still be sent
		return cause(ctx, err)
	}
	last := r.Header.Get("Last-Event-ID")
	a.serveEvents(ctx, r, last, func(ctx context.Context, out eventSink) error {
		for leader, err := range e.Observe(ctx) {
			event := leaderEvent{Vacant: true}
			if !leader.Vacant {
				event = leaderEvent{Token: leader.Term, payload: newPayload(leader.Value)}
			}
			if data := encode(event); err == nil && digest(data) != last {
				last = digest(data)
				err = out.send("leader", last, data)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return nil
}

func digest(b []byte) string {
	h := fnv.New64a()
	h.Write(b)
	return fmt.Sprintf("%016x", h.Sum64())
}

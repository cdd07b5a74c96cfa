package agent

import (
	"context"
	"fmt"
	"hash/fnv"
	"sync"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/fence"
)

// events is a response of Server-Sent Events. It is safe for concurrent use.
type events struct {
	mu       sync.Mutex // protects what follows
	response *response
	unsentID string // the position that the stream has reached since the last id, if any
}

// advance sets the id that the next comment or error carries.
func (e *events) advance(id string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.unsentID = id
}

// write writes a block of lines, preceded by the unsent id.
func (e *events) write(text []byte) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.unsentID != "" {
		text = fmt.Appendf(nil, "id: %s\n%s", e.unsentID, text)
		e.unsentID = ""
	}
	return e.response.stream("text/event-stream", text)
}

// send writes an event. data is one line, with its line break.
func (e *events) send(event, id string, data []byte) error {
	e.advance("") // the event has a later id
	return e.write(fmt.Appendf(nil, "event: %s\nid: %s\ndata: %s\n", event, id, data))
}

// serveEvents starts a response with a preamble, calls follow, and sends its error as the last event. Meanwhile it writes a
// comment every second in which the cluster is reachable.
func (a *Agent) serveEvents(ctx context.Context, r *request, preamble string, follow func(context.Context, *events) error) {
	e := &events{response: r.response}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if e.write([]byte("retry: 1000\n"+preamble+"\n")) != nil {
		return
	}
	var comments sync.WaitGroup
	comments.Go(func() {
		for backoff.Sleep(ctx, lineInterval) {
			if a.client.Trouble() != nil {
				continue
			}
			if err := e.write([]byte(":\n\n")); err != nil {
				cancel(err)
			}
		}
	})
	cancel(follow(ctx, e))
	comments.Wait()
	_ = e.write(fmt.Appendf(nil, "event: error\ndata: %s\n", encode(newProblem(context.Cause(ctx)))))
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
	a.serveEvents(ctx, r, "", func(ctx context.Context, out *events) error {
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

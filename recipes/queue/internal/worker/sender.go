package worker

import (
	"errors"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// submit sends reads at once, and collects writes for flush.
func (m *member) submit(requests []*scheduler.Request) {
	m.pending += len(requests)
	for _, r := range requests {
		if !r.ReadOnly {
			m.writes = append(m.writes, r)
			continue
		}
		m.tasks.Go(func() {
			res, err := m.read(r.Txn)
			if m.abort(err); err == nil {
				m.respond([]*scheduler.Request{r}, []*schema.Response{res})
			}
		})
	}
}

// flush passes the collected writes to the completer, with the completions that have waited for a transaction to share.
func (m *member) flush() {
	if len(m.writes) > 0 {
		m.submit(m.scheduler.Piggyback())
		m.completer.add(m.writes)
		m.writes = nil
	}
}

// respond passes responses to the scheduler.
func (m *member) respond(requests []*scheduler.Request, responses []*schema.Response) {
	m.post(func() {
		m.pending -= len(requests)
		for i, r := range requests {
			r.Complete(responses[i])
		}
	})
}

// read repeats a read until it has a response or the member must end.
func (m *member) read(t schema.Txn) (res *schema.Response, err error) {
	err = retry.While(m.ctx, retriable, func() (err error) {
		res, err = m.queue.Do(m.ctx, t)
		return err
	})
	return res, err
}

// retriable reports whether the same member can repeat a request after err.
func retriable(err error) bool {
	return client.IsTransient(err) && !errors.Is(err, client.ErrClusterChanged)
}

package scheduler

import "github.com/latchkey-go/latchkey/recipes/queue/internal/schema"

// sharedRequest is a request that waits to share a transaction with others of its worker, as in the worker's completer.
type sharedRequest struct {
	from *simWorker
	r    *Request
	done func(*schema.Response)
}

// share sends a request, in some runs together with the worker's other writes.
func (w *simWorker) share(r *Request, done func(*schema.Response)) {
	w.planted.tamperWithTxn(&r.Txn)
	if !w.sharing || r.ReadOnly {
		w.send(r.Txn, r.MarkResent, done)
		return
	}
	w.shared = append(w.shared, sharedRequest{w, r, done})
}

// sendShared sends the waiting requests, in one transaction for each worker.
func (x *sim) sendShared() {
	for len(x.shared) > 0 {
		var batch, rest []sharedRequest
		for _, p := range x.shared {
			if p.from == x.shared[0].from {
				batch = append(batch, p)
			} else {
				rest = append(rest, p)
			}
		}
		x.shared = rest
		x.sendBatch(batch)
	}
}

// sendBatch sends requests as one transaction. If a server would refuse that, or after a timeout, each is sent by itself.
func (x *sim) sendBatch(batch []sharedRequest) {
	t := schema.Txn{}
	for _, p := range batch {
		t.Then = append(t.Then, schema.Nest(p.r.Txn))
	}
	if refused(&t, 0, make(map[string]bool)) != "" {
		for _, p := range batch {
			x.send(p.r.Txn, p.r.MarkResent, p.done)
		}
		return
	}
	if len(batch) > 1 {
		x.seen.Shared++
	}
	x.net = append(x.net, &packet{txn: t, again: func() {
		for _, p := range batch {
			p.r.MarkResent()
			x.send(p.r.Txn, p.r.MarkResent, p.done)
		}
	}, done: func(a *schema.Response) {
		for i, p := range batch {
			p.done(a.Results[i].Txn)
		}
	}})
}

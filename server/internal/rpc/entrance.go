package rpc

import (
	"sync"

	"github.com/latchkey-go/latchkey/server/internal/admit"
)

const (
	// One connection may have requests of an account's being received in this part of the account's memory for calls, and no
	// more than receivingMax of them.
	receivingDivisor = 4
	receivingMax     = 64
)

// entrance is where one account's calls on one connection wait to be received. Only a few at a time go on to the pool, so
// the connections of an account take turns there.
//
// gRPC buffers what a client sends for a call that waits, and does not tell how much that is. So the waiting calls are charged
// together for the bytes that the connection has received and no call has decoded, up to their windows.
type entrance struct {
	budget *Budget
	link   *link
	slots  chan struct{} // has an element for each call that has entered
	evict  chan struct{} // unbuffered: the waiter that receives is refused

	mu       sync.Mutex // protects the fields below
	waiting  int64
	buffered int64
	mark     int64 // link.undecoded when buffered was last updated
	held     admit.Hold
}

// entrance returns the entrance of an account on a connection.
func (b *Budget) entrance(l *link, a *account) *entrance {
	e, ok := l.entrances.Load(a)
	if !ok {
		slots := a.Max(admit.Calls) / receivingDivisor / max(int64(b.cfg.MessageBytes), 1)
		e, _ = l.entrances.LoadOrStore(a, &entrance{
			budget: b, link: l, held: a.Hold(admit.Streams),
			slots: make(chan struct{}, min(max(slots, 1), receivingMax)), evict: make(chan struct{}),
		})
	}
	return e.(*entrance)
}

// enter waits for the call's turn. After a success the caller calls leave.
func (e *entrance) enter(c *call) error {
	select {
	case e.slots <- struct{}{}:
		return nil
	default:
	}
	defer e.count(-1)
	if e.count(1) {
		ctx, cancel := waitContext(c, 0)
		defer cancel()
		select {
		case e.slots <- struct{}{}:
			return nil
		case <-e.evict:
		case <-ctx.Done():
		}
	}
	if err := c.Err(); err != nil {
		return wireError(err)
	}
	return c.account.Load().Refuse(admit.Streams, waitingCallBytes, errCallsFull)
}

func (e *entrance) leave() { <-e.slots }

// count changes the number of waiting calls, and reports whether their memory is paid for.
func (e *entrance) count(change int64) (paid bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.waiting == 0 {
		e.mark = e.link.undecoded()
		e.budget.queues.Store(e, nil)
		signal(e.budget.queuing)
	}
	e.waiting += change
	if e.waiting == 0 {
		e.budget.queues.Delete(e)
	}
	return e.chargeLocked() == 0
}

// chargeLocked brings the hold up to date. It returns the bytes for which there is no room.
func (e *entrance) chargeLocked() (missing int64) {
	undecoded := e.link.undecoded()
	e.buffered = min(max(e.buffered+undecoded-e.mark, 0), e.waiting*StreamWindowBytes)
	e.mark = undecoded
	want := e.waiting*(waitingCallBytes+e.link.extraBytes) + e.link.copies()*e.buffered
	more := want - e.held.Amount()
	if more <= 0 {
		e.held.Resize(want)
	} else if !e.held.Grow(more) {
		return more
	}
	return 0
}

// measure charges for what has arrived since the last call came or left, and refuses as many as there is no room for.
func (e *entrance) measure() {
	each := e.link.unreadCallBytes()
	e.mu.Lock()
	missing := e.chargeLocked()
	for missing > each && e.held.Grow(each) {
		missing -= each
	}
	e.mu.Unlock()
	e.refuse((missing + each - 1) / each)
}

// refuse refuses up to n of the waiting calls.
func (e *entrance) refuse(n int64) {
	for range n {
		select {
		case e.evict <- struct{}{}:
		default:
			return
		}
	}
}

// refuseAll refuses the calls that wait now.
func (e *entrance) refuseAll() {
	e.mu.Lock()
	waiting := e.waiting
	e.mu.Unlock()
	e.refuse(waiting)
}

package admission

import (
	"sync"

	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

// receiveQueue is where one account's calls on one connection wait to be received. Only a few at a time go on to the pool, so
// the connections of an account take turns there.
//
// gRPC buffers what a client sends for a call that waits, and does not tell how much that is. So the waiting calls are charged
// together for the bytes that the connection has received and no call has decoded, up to their windows.
type receiveQueue struct {
	budget *Budget
	conn   *clientConn
	slots  chan struct{} // has an element for each call that has entered
	evict  chan struct{} // unbuffered: the waiter that receives is refused

	mu       sync.Mutex // protects the fields below
	waiting  int64
	buffered int64
	mark     int64 // conn.undecoded when buffered was last updated
	held     fairshare.Hold
}

// queueOf returns the receive queue of an account on a connection.
func (b *Budget) queueOf(cc *clientConn, a *account) *receiveQueue {
	q, ok := cc.queues.Load(a)
	if !ok {
		slots := receiveSlots(a.Max(fairshare.Calls), int64(b.cfg.MessageBytes))
		q, _ = cc.queues.LoadOrStore(a, &receiveQueue{
			budget: b, conn: cc, held: a.Hold(fairshare.Streams),
			slots: make(chan struct{}, slots), evict: make(chan struct{}),
		})
	}
	return q.(*receiveQueue)
}

// enter waits for the call's turn. After a success the caller calls leave.
func (q *receiveQueue) enter(c *call) error {
	select {
	case q.slots <- struct{}{}:
		return nil
	default:
	}
	defer q.count(-1)
	paid := q.count(1)
	if paid {
		ctx, cancel := waitContext(c, 0)
		defer cancel()
		select {
		case q.slots <- struct{}{}:
			return nil
		case <-q.evict:
		case <-ctx.Done():
		}
	}
	if err := c.Err(); err != nil {
		return contextStatus(err)
	}
	return c.account.Load().Refuse(fairshare.Streams, waitingCallBytes, errCallsFull)
}

func (q *receiveQueue) leave() { <-q.slots }

// count changes the number of waiting calls, and reports whether their memory is paid for.
func (q *receiveQueue) count(change int64) (paid bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.waiting == 0 {
		q.mark = q.conn.undecoded()
		q.budget.queues.Store(q, nil)
		q.budget.queuing.Notify()
	}
	q.waiting += change
	if q.waiting == 0 {
		q.budget.queues.Delete(q)
	}
	return q.chargeLocked() == 0
}

// chargeLocked brings the hold up to date. It returns the bytes that do not fit.
func (q *receiveQueue) chargeLocked() (missing int64) {
	undecoded := q.conn.undecoded()
	q.buffered = min(max(q.buffered+undecoded-q.mark, 0), q.waiting*StreamWindowBytes)
	q.mark = undecoded
	want := q.waiting*(waitingCallBytes+q.conn.extraBytes) + q.conn.copies()*q.buffered
	more := want - q.held.Amount()
	if more <= 0 {
		q.held.Resize(want)
	} else if !q.held.Grow(more) {
		return more
	}
	return 0
}

// measure charges for what has arrived since the last call came or left, and refuses the calls that do not fit.
func (q *receiveQueue) measure() {
	each := q.conn.unreadCallBytes()
	q.mu.Lock()
	missing := q.chargeLocked()
	for missing > each && q.held.Grow(each) {
		missing -= each
	}
	q.mu.Unlock()
	q.refuse((missing + each - 1) / each)
}

// refuse refuses up to n of the waiting calls.
func (q *receiveQueue) refuse(n int64) {
	for range n {
		select {
		case q.evict <- struct{}{}:
		default:
			return
		}
	}
}

// refuseAll refuses the calls that wait now.
func (q *receiveQueue) refuseAll() {
	q.mu.Lock()
	waiting := q.waiting
	q.mu.Unlock()
	q.refuse(waiting)
}

package client

import (
	"cmp"
	"context"
	"errors"
	"io"
	"runtime"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
)

const (
	// pipeRequestBytesMax is the largest request that a pipe takes: one that is larger would hold up the others.
	pipeRequestBytesMax = 64 << 10
	// pipeBatchBytes bounds a message of several requests: the size of a frame of HTTP/2.
	pipeBatchBytes = 16 << 10
	// pipeFramingBytes is more than the other fields of a request take.
	pipeFramingBytes = 32
	// pipeQueueBytes is what may wait to be sent before requests become unary RPCs instead.
	pipeQueueBytes = 4 << 20
	// pipeDirectBytes is what the server may not be known to have read for a caller to send by itself. gRPC keeps 64 KiB
	// that were not written yet without blocking the sender, so that a caller's context always counts.
	pipeDirectBytes = 32 << 10
	// pipeDirectMessages is how many messages a caller sends before it looks for its own answer.
	pipeDirectMessages = 4
	// pipeDirectCalls is how many calls may be under way for the same: when there are more of them, it is better to
	// gather what they send at the same time.
	pipeDirectCalls = 2
	// pipeRingSlack keeps thousands of calls that wait from being looked at once for each of them.
	pipeRingSlack = time.Millisecond
)

// pipe is one stream of latchkey.v1.Pipe. What waits while a message is sent is the next message, so nothing lingers for
// company and nobody waits in line.
//
// The goroutine that opened it receives. Another one, made when needed, sends.
type pipe struct {
	core   *core
	ep     *endpoint
	stream grpc.ClientStream
	spare  sync.Pool   // of *pipeCall: of each pipe its own, as channels stay in the bubble of a test that made them
	woken  []*pipeCall // have their answers and are to be told; owned by who receives

	mu      sync.Mutex // protects the rest
	max     int        // calls that the server takes; 0 until it has said so
	calls   map[uint64]*pipeCall
	lastID  uint64      // of a call
	sentID  uint64      // of the last call whose request was given to the stream
	queue   []pipeBatch // messages to send; the last one may grow
	queued  int         // bytes of queue
	total   uint64      // bytes that ever were in queue
	read    uint64      // of those, what the server has read, as its answers show
	sending bool        // somebody sends, or nobody ever will again
	closing bool        // the server wants no more
	err     error       // why it ended
	bell    *time.Timer // calls ring; nil while nobody is to be reminded
	rings   time.Time   // when it does
}

// pipeBatch is a message of requests.
type pipeBatch struct {
	message *latchkeyv1.Requests
	bytes   int    // at most
	lastID  uint64 // of its last request
}

// pipeCall is a request that was sent, or will be, and the caller who waits for its answer.
type pipeCall struct {
	done chan bool // capacity 2: a reminder, false, and the answer, true
	due  time.Time // of the reminder; zero once it was given. pipe.mu protects
	end  uint64    // pipe.total with its request

	// Set before done.
	body     []byte // of the answer
	sent     bool
	declined bool // the server has no such method on pipes
	err      error
}

// do sends a request and waits for its answer. taken is false if nothing was done, because the pipe does not take it.
// When ctx ends, the request may have been executed.
func (p *pipe) do(ctx context.Context, r request, number latchkeyv1.Method, resp proto.Message) (taken, sent bool, err error) {
	if ctx.Err() != nil {
		return true, false, status.FromContextError(ctx.Err()).Err()
	}
	if proto.Size(r.body) > pipeRequestBytesMax {
		return false, false, nil
	}
	body, err := proto.MarshalOptions{UseCachedSize: true}.Marshal(r.body)
	if err != nil {
		return true, false, status.Errorf(codes.Internal, "encode the request: %v", err)
	}
	call, _ := p.spare.Get().(*pipeCall)
	if call == nil {
		call = &pipeCall{done: make(chan bool, 2)}
	}
	id, direct := p.enqueue(call, &latchkeyv1.Request{Method: number, Body: body, Token: r.token, RequireLeader: r.leader}, r.limit)
	if id == 0 {
		return false, false, nil
	}
	if direct {
		p.send(true)
	}
	if err := p.await(ctx, call, r.limit); err != nil {
		if p.withdraw(id) {
			return true, true, status.FromContextError(err).Err() // call is not used again
		}
		for !<-call.done { // past a reminder
		}
	}
	taken, sent, err = !call.declined, call.sent, call.err
	if err == nil {
		err = proto.Unmarshal(call.body, resp)
		if err != nil {
			err = status.Errorf(codes.Internal, "decode the response: %v", err)
		}
	}
	*call = pipeCall{done: call.done}
	p.spare.Put(call)
	return taken, sent, err
}

// await waits for the answer, and returns why it waits no more if there is none.
func (p *pipe) await(ctx context.Context, call *pipeCall, limit time.Duration) error {
	for {
		select {
		case answered := <-call.done:
			if answered {
				return nil
			}
		case <-ctx.Done():
			return ctx.Err()
		}
		if limit > 0 {
			if limit -= leaderSilence; limit <= 0 {
				return context.DeadlineExceeded
			}
		}
		p.core.guide.doubt(p.ep)
		p.mu.Lock()
		p.remind(call, limit)
		p.mu.Unlock()
	}
}

// remind has a caller woken when it has waited for leaderSilence, or for its limit if it has one. Nearly all are answered
// long before, so they share one timer that is rarely moved. mu is held.
func (p *pipe) remind(call *pipeCall, limit time.Duration) {
	call.due = time.Now().Add(min(cmp.Or(limit, leaderSilence), leaderSilence))
	p.ringBy(call.due)
}

func (p *pipe) ringBy(due time.Time) {
	switch {
	case p.bell == nil:
		p.bell, p.rings = time.AfterFunc(time.Until(due), p.ring), due
	case due.Before(p.rings):
		p.bell.Reset(time.Until(due))
		p.rings = due
	}
}

// ring wakes the callers who are due, or will be within pipeRingSlack.
func (p *pipe) ring() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.bell = nil
	soon := time.Now().Add(pipeRingSlack)
	for _, call := range p.calls {
		switch {
		case call.due.IsZero():
		case call.due.Before(soon):
			call.due = time.Time{}
			call.done <- false
		default:
			p.ringBy(call.due)
		}
	}
}

// enqueue puts a request into the queue, and sees to it that it is sent; by the caller, if direct is set. The id is 0 if
// the pipe does not take it.
func (p *pipe) enqueue(call *pipeCall, r *latchkeyv1.Request, limit time.Duration) (id uint64, direct bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil || p.closing || len(p.calls) >= p.max || p.queued > pipeQueueBytes {
		return 0, false
	}
	size := len(r.Body) + len(r.Token) + pipeFramingBytes
	if !p.sending {
		direct = len(p.calls) < pipeDirectCalls && p.unread()+size <= pipeDirectBytes
		if !direct && !p.sendLater() { // the client is closing: what it still has to say is an RPC of its own
			return 0, false
		}
		p.sending = true
	}
	p.lastID++
	r.Id = p.lastID
	m := p.message(size)
	m.Requests = append(m.Requests, r)
	call.end = p.total
	p.calls[r.Id] = call
	p.remind(call, limit)
	return r.Id, direct
}

// unread returns how many bytes the server is not known to have read. mu is held.
func (p *pipe) unread() int { return int(p.total - p.read) }

// message returns the queued message that takes size more bytes, and counts them. mu is held.
func (p *pipe) message(size int) *latchkeyv1.Requests {
	if n := len(p.queue); n == 0 || p.queue[n-1].bytes+size > pipeBatchBytes {
		p.queue = append(p.queue, pipeBatch{message: new(latchkeyv1.Requests)})
	}
	b := &p.queue[len(p.queue)-1]
	b.bytes, b.lastID = b.bytes+size, p.lastID
	p.queued += size
	p.total += uint64(size)
	return b.message
}

// sendLater has a goroutine send what is queued, unless the client is closing: it reports that. mu is held, and sending
// is to be set.
func (p *pipe) sendLater() bool { return p.core.start(func() { p.send(false) }) }

// send sends what is queued. Who calls it has set sending. It does not block if direct is set.
func (p *pipe) send(direct bool) {
	for sent := 0; ; sent++ {
		if !direct {
			runtime.Gosched() // others that were woken with the first have something to send, too
		}
		p.mu.Lock()
		if len(p.queue) == 0 {
			if p.closing {
				p.mu.Unlock()
				_ = p.stream.CloseSend() // always nil
				return
			}
			p.sending = false
			p.mu.Unlock()
			return
		}
		if direct && (sent >= pipeDirectMessages || p.unread() > pipeDirectBytes) && p.sendLater() {
			p.mu.Unlock()
			return
		}
		b := p.queue[0]
		p.queue = p.queue[:copy(p.queue, p.queue[1:])]
		p.queued -= b.bytes
		p.sentID = b.lastID
		p.mu.Unlock()
		if p.stream.SendMsg(b.message) != nil {
			return // the receiver is told why
		}
	}
}

// withdraw gives up a call, and reports whether it had no answer.
func (p *pipe) withdraw(id uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	call := p.calls[id]
	if call == nil {
		return false
	}
	delete(p.calls, id)
	if p.err == nil && !p.closing {
		m := p.message(pipeFramingBytes)
		m.Cancelled = append(m.Cancelled, id)
		p.sending = p.sending || p.sendLater()
	}
	return true
}

// receive takes answers until the stream ends, and returns why.
func (p *pipe) receive() error {
	for {
		var message latchkeyv1.Responses
		if err := p.stream.RecvMsg(&message); err != nil {
			return err
		}
		p.ep.heard(p.core.clock.now())
		p.received(&message)
	}
}

// received tells the callers what the server has answered.
func (p *pipe) received(message *latchkeyv1.Responses) {
	defer p.wake() // when mu is free again, which the callers want for their next requests
	p.mu.Lock()
	defer p.mu.Unlock()
	first := p.max == 0
	p.max = cmp.Or(int(message.RequestsMax), p.max, 1)
	for _, r := range message.Responses {
		p.answered(r)
	}
	if message.Closing && !p.closing {
		p.closing = true
		p.sending = p.sending || p.sendLater()
	}
	switch {
	case p.closing:
		p.ep.pipe.CompareAndSwap(p, nil)
	case first:
		p.ep.pipe.Store(p)
	}
}

// answered takes one answer. mu is held.
func (p *pipe) answered(r *latchkeyv1.Response) {
	call := p.calls[r.Id]
	if call == nil { // its caller has given it up
		return
	}
	delete(p.calls, r.Id)
	p.read = max(p.read, call.end)
	call.body, call.sent = r.Body, !r.Unserved
	call.declined = r.Unserved && codes.Code(r.Code) == codes.Unimplemented
	call.err = status.Error(codes.Code(r.Code), r.Message) // nil for OK
	p.woken = append(p.woken, call)
}

func (p *pipe) wake() {
	for _, call := range p.woken {
		call.done <- true
	}
	clear(p.woken)
	p.woken = p.woken[:0]
}

// fail ends the pipe and tells all who wait. Requests that were not given to the stream are certain not to have been
// executed. The fate of the others is unknown whatever ended the stream: what that says is not said of them.
func (p *pipe) fail(err error) {
	text := status.Convert(err).Message()
	if errors.Is(err, io.EOF) {
		text = "closed by the server"
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.err = status.Error(codes.Unavailable, "request stream ended: "+text)
	p.sending = true
	for id, call := range p.calls {
		delete(p.calls, id)
		call.err, call.sent = p.err, id <= p.sentID
		call.done <- true
	}
	p.queue = nil
	if p.bell != nil {
		p.bell.Stop()
	}
}

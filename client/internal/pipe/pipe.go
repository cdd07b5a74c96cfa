package pipe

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
	// RequestBytesMax is the largest request that a pipe accepts: a larger one would delay the others.
	RequestBytesMax = 64 << 10
	// batchBytes bounds a message of several requests. It is the size of an HTTP/2 frame.
	batchBytes = 16 << 10
	// framingBytes is more than a request's other fields need.
	framingBytes = 32
	// queueBytes is how much may wait to be sent before the pipe declines requests.
	queueBytes = 4 << 20
	// directBytes is how much may be unread by the server when a caller sends. gRPC buffers 64 KiB without blocking.
	directBytes = 32 << 10
	// directMessages is how many messages a caller sends before it waits for its own response.
	directMessages = 4
	// directCalls is how many calls may be in flight when a caller sends. With more, batching is cheaper.
	directCalls = 2
	// timerSlack lets one scan of the calls remind all that are due at about the same time.
	timerSlack = time.Millisecond
)

// Pipe is one stream of requests. It is safe for concurrent use.
type Pipe struct {
	cfg    Config
	stream grpc.ClientStream
	spare  sync.Pool  // of *pending; per pipe, because a channel belongs to the synctest bubble that made it
	woken  []*pending // calls that have their response and are not yet signaled; owned by the receiver

	mu      sync.Mutex // protects what follows
	max     int        // calls that the server accepts; 0 until its first message
	calls   map[uint64]*pending
	lastID  uint64      // of the newest call
	sentID  uint64      // of the last call that was given to the stream
	queue   []batch     // messages to send; the last one may grow
	queued  int         // bytes in queue
	total   uint64      // bytes ever queued
	read    uint64      // the part of total that the server has read, as its responses show
	sending bool        // there is a sender, or sending has ended for good
	closing bool        // the server accepts no more requests
	err     error       // why the stream ended
	timer   *time.Timer // calls remindDue; nil if no reminder is scheduled
	timerAt time.Time   // when it fires
}

func newPipe(cfg Config, stream grpc.ClientStream) *Pipe {
	return &Pipe{cfg: cfg, stream: stream, calls: make(map[uint64]*pending)}
}

// batch is one message of requests.
type batch struct {
	message *latchkeyv1.Requests
	bytes   int    // an upper bound
	lastID  uint64 // of its last request
}

// pending is a call whose caller waits for the response.
type pending struct {
	done chan bool // capacity 2: false is a reminder, true the response
	due  time.Time // of the next reminder; zero once it was sent. Protected by Pipe.mu
	end  uint64    // Pipe.total including this request

	// Set before done receives true.
	body     []byte // of the response
	sent     bool
	declined bool // the server's pipes do not carry this method
	err      error
}

// Do sends a request and waits for its response. taken is false if the pipe declined the request and did nothing. sent is
// false only if the server did not execute it and never will. Errors are gRPC statuses.
func (p *Pipe) Do(ctx context.Context, r Request, resp proto.Message) (taken, sent bool, err error) {
	if ctx.Err() != nil {
		return true, false, status.FromContextError(ctx.Err()).Err()
	}
	if proto.Size(r.Body) > RequestBytesMax {
		return false, false, nil
	}
	body, err := proto.MarshalOptions{UseCachedSize: true}.Marshal(r.Body)
	if err != nil {
		return true, false, status.Errorf(codes.Internal, "encode the request: %v", err)
	}
	call, _ := p.spare.Get().(*pending)
	if call == nil {
		call = &pending{done: make(chan bool, 2)}
	}
	id, direct := p.enqueue(call, &latchkeyv1.Request{Method: r.Method, Body: body, Token: r.Token, RequireLeader: r.Leader}, r.Limit)
	if id == 0 {
		return false, false, nil
	}
	if direct {
		p.send(true)
	}
	if err := p.await(ctx, call, r.Limit); err != nil {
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
	*call = pending{done: call.done}
	p.spare.Put(call)
	return taken, sent, err
}

// await waits for the response, and returns an error if ctx or the limit ends first.
func (p *Pipe) await(ctx context.Context, call *pending, limit time.Duration) error {
	for {
		select {
		case responded := <-call.done:
			if responded {
				return nil
			}
		case <-ctx.Done():
			return ctx.Err()
		}
		if limit > 0 {
			if limit -= p.cfg.SlowAfter; limit <= 0 {
				return context.DeadlineExceeded
			}
		}
		p.cfg.Slow()
		p.mu.Lock()
		p.remind(call, limit)
		p.mu.Unlock()
	}
}

// remind schedules a wake-up of the caller after SlowAfter, or after limit if that is shorter. Nearly all calls finish
// long before, so they share one timer that is rarely reset. mu is held.
func (p *Pipe) remind(call *pending, limit time.Duration) {
	call.due = time.Now().Add(min(cmp.Or(limit, p.cfg.SlowAfter), p.cfg.SlowAfter))
	p.fireBy(call.due)
}

func (p *Pipe) fireBy(due time.Time) {
	switch {
	case p.timer == nil:
		p.timer, p.timerAt = time.AfterFunc(time.Until(due), p.remindDue), due
	case due.Before(p.timerAt):
		p.timer.Reset(time.Until(due))
		p.timerAt = due
	}
}

// remindDue wakes the callers that are due, or will be within timerSlack.
func (p *Pipe) remindDue() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timer = nil
	soon := time.Now().Add(timerSlack)
	for _, call := range p.calls {
		switch {
		case call.due.IsZero():
		case call.due.Before(soon):
			call.due = time.Time{}
			call.done <- false
		default:
			p.fireBy(call.due)
		}
	}
}

// enqueue queues a request and makes sure that there is a sender: the caller, if direct is set. The id is 0 if the pipe
// declines the request.
func (p *Pipe) enqueue(call *pending, r *latchkeyv1.Request, limit time.Duration) (id uint64, direct bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err != nil || p.closing || len(p.calls) >= p.max || p.queued > queueBytes {
		return 0, false
	}
	size := len(r.Body) + len(r.Token) + framingBytes
	if !p.sending {
		direct = len(p.calls) < directCalls && p.unread()+size <= directBytes
		if !direct && !p.sendLater() { // the owner is closing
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
func (p *Pipe) unread() int { return int(p.total - p.read) }

// message returns the queued message that takes size more bytes, and counts them. mu is held.
func (p *Pipe) message(size int) *latchkeyv1.Requests {
	if n := len(p.queue); n == 0 || p.queue[n-1].bytes+size > batchBytes {
		p.queue = append(p.queue, batch{message: new(latchkeyv1.Requests)})
	}
	b := &p.queue[len(p.queue)-1]
	b.bytes, b.lastID = b.bytes+size, p.lastID
	p.queued += size
	p.total += uint64(size)
	return b.message
}

// sendLater starts a sender, and returns false if the owner is closing. mu is held, and the caller sets sending.
func (p *Pipe) sendLater() bool { return p.cfg.Go(func() { p.send(false) }) }

// send drains the queue. The caller has set sending. It does not block if direct is set.
func (p *Pipe) send(direct bool) {
	for sent := 0; ; sent++ {
		if !direct {
			runtime.Gosched() // lets callers that were woken together add their requests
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
		if direct && (sent >= directMessages || p.unread() > directBytes) && p.sendLater() {
			p.mu.Unlock()
			return
		}
		b := p.queue[0]
		p.queue = p.queue[:copy(p.queue, p.queue[1:])]
		p.queued -= b.bytes
		p.sentID = b.lastID
		p.mu.Unlock()
		if p.stream.SendMsg(b.message) != nil {
			return // the receiver gets the error
		}
	}
}

// withdraw cancels a call. It returns false if the response has already arrived.
func (p *Pipe) withdraw(id uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	call := p.calls[id]
	if call == nil {
		return false
	}
	delete(p.calls, id)
	if p.err == nil && !p.closing {
		m := p.message(framingBytes)
		m.Cancelled = append(m.Cancelled, id)
		p.sending = p.sending || p.sendLater()
	}
	return true
}

// receive reads responses until the stream ends, and returns why.
func (p *Pipe) receive() error {
	for {
		var message latchkeyv1.Responses
		if err := p.stream.RecvMsg(&message); err != nil {
			return err
		}
		p.cfg.Received()
		p.received(&message)
	}
}

// received completes the calls that a message responds to.
func (p *Pipe) received(message *latchkeyv1.Responses) {
	defer p.wake() // after mu is released: the callers need it for their next requests
	p.mu.Lock()
	defer p.mu.Unlock()
	first := p.max == 0
	p.max = cmp.Or(int(message.RequestsMax), p.max, 1)
	for _, r := range message.Responses {
		p.complete(r)
	}
	if message.Closing && !p.closing {
		p.closing = true
		p.sending = p.sending || p.sendLater()
	}
	switch {
	case p.closing:
		p.cfg.Slot.CompareAndSwap(p, nil)
	case first:
		p.cfg.Slot.Store(p)
	}
}

// complete stores one response. mu is held.
func (p *Pipe) complete(r *latchkeyv1.Response) {
	call := p.calls[r.Id]
	if call == nil { // withdrawn
		return
	}
	delete(p.calls, r.Id)
	p.read = max(p.read, call.end)
	call.body, call.sent = r.Body, !r.Unserved
	call.declined = r.Unserved && codes.Code(r.Code) == codes.Unimplemented
	call.err = errorOf(r)
	p.woken = append(p.woken, call)
}

// errorOf returns the error that a unary call would have had; nil for OK.
func errorOf(r *latchkeyv1.Response) error {
	if len(r.Status) > 0 {
		whole := status.New(codes.Code(r.Code), r.Message).Proto()
		if proto.Unmarshal(r.Status, whole) == nil {
			return status.ErrorProto(whole)
		}
	}
	return status.Error(codes.Code(r.Code), r.Message)
}

func (p *Pipe) wake() {
	for _, call := range p.woken {
		call.done <- true
	}
	clear(p.woken)
	p.woken = p.woken[:0]
}

// fail ends the pipe and all its calls. Their error is Unavailable whatever ended the stream, see invariant 2.
func (p *Pipe) fail(err error) {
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
	if p.timer != nil {
		p.timer.Stop()
	}
}

package rpc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/server/internal/admission"
)

const (
	// PipeRequestsMax is how many requests may be in flight on one pipe, unless fewer are configured.
	PipeRequestsMax = 1024
	// pipeMessageBytes is how large a message of responses grows before the next one is begun.
	pipeMessageBytes = 64 << 10
)

// pipeMethods are the methods whose requests travel on pipes, too.
var pipeMethods = map[latchkeyv1.Method]string{
	latchkeyv1.Method_METHOD_RANGE:              pb.KV_Range_FullMethodName,
	latchkeyv1.Method_METHOD_PUT:                pb.KV_Put_FullMethodName,
	latchkeyv1.Method_METHOD_DELETE_RANGE:       pb.KV_DeleteRange_FullMethodName,
	latchkeyv1.Method_METHOD_TXN:                pb.KV_Txn_FullMethodName,
	latchkeyv1.Method_METHOD_COMPACT:            pb.KV_Compact_FullMethodName,
	latchkeyv1.Method_METHOD_LEASE_GRANT:        pb.Lease_LeaseGrant_FullMethodName,
	latchkeyv1.Method_METHOD_LEASE_REVOKE:       pb.Lease_LeaseRevoke_FullMethodName,
	latchkeyv1.Method_METHOD_LEASE_TIME_TO_LIVE: pb.Lease_LeaseTimeToLive_FullMethodName,
}

// PipeConfig configures the pipe service.
type PipeConfig struct {
	// Registry has the methods of KV and Lease.
	Registry *Registry
	KV       *KV
	Lease    *Lease
	Guard    *Guard
	Member   MemberState
	// Async lets writes and short reads be served without a goroutine each, and so without the registry's interceptors.
	// It is nil if those must see every call.
	Async Async
	// RequestsMax limits the requests in flight on one pipe.
	RequestsMax int
	// Stopping is closed when the member begins to stop.
	Stopping <-chan struct{}
	// Timings, if set, times the calls that Async serves.
	Timings Timings
}

// Pipe is the service latchkey.v1.Pipe: a stream that carries many requests of other methods, see docs/internals/pipe.md.
type Pipe struct {
	latchkeyv1.UnimplementedPipeServer
	cfg     PipeConfig
	methods map[latchkeyv1.Method]*method
	running sync.WaitGroup // receivers, and calls that have a goroutine
}

// NewPipe returns the pipe service.
func NewPipe(cfg PipeConfig) *Pipe {
	s := &Pipe{cfg: cfg, methods: make(map[latchkeyv1.Method]*method)}
	for number, name := range pipeMethods {
		s.methods[number] = cfg.Registry.methods[name]
	}
	return s
}

// Wait returns when no goroutine of the service runs any more. They end with their streams, so Wait is for after the
// server has stopped.
func (s *Pipe) Wait() { s.running.Wait() }

// pipe is one stream. A receiver goroutine starts the calls, any goroutine finishes them, and the handler encodes and
// sends their responses: all that have finished meanwhile make one message.
type pipe struct {
	*Pipe
	stream  latchkeyv1.Pipe_CarryServer
	call    *admission.Stream
	ctx     context.Context
	md      metadata.MD
	wake    wakeup.Signal // finished has grown
	drained wakeup.Signal // finished has been emptied

	mu       sync.Mutex           // protects the rest, and each call's cancel
	calls    map[uint64]*pipeCall // that the client waits for
	inFlight int                  // calls that have not finished, the cancelled ones included
	finished []*pipeCall          // whose responses are to be sent
	ended    bool                 // the handler has returned
}

// Carry implements latchkeyv1.PipeServer.
func (s *Pipe) Carry(stream latchkeyv1.Pipe_CarryServer) error {
	p := &pipe{
		Pipe: s, stream: stream, ctx: stream.Context(), calls: make(map[uint64]*pipeCall),
		wake: wakeup.New(), drained: wakeup.New(),
	}
	p.call = admission.StreamOf(p.ctx)
	if p.call == nil {
		return status.Error(codes.Unimplemented, "no pipe: an interceptor has replaced the stream's context")
	}
	p.md, _ = metadata.FromIncomingContext(p.ctx)
	defer p.end()
	if err := stream.Send(&latchkeyv1.Responses{RequestsMax: uint32(s.cfg.RequestsMax)}); err != nil {
		return err
	}
	received := make(chan error, 1)
	s.running.Go(func() { received <- p.receive() })
	var batch []*pipeCall
	for stopping, halfClosed := s.cfg.Stopping, false; ; {
		var err error
		select {
		case <-p.wake:
		case err = <-received:
			halfClosed = true
		case <-stopping:
			stopping, err = nil, stream.Send(&latchkeyv1.Responses{Closing: true})
		case <-p.ctx.Done():
			err = p.ctx.Err()
		}
		if err != nil {
			return statusOf(err).Err()
		}
		p.mu.Lock()
		batch, p.finished = p.finished, batch[:0]
		done := halfClosed && len(p.calls) == 0
		p.mu.Unlock()
		p.drained.Notify()
		if err := p.send(batch); err != nil || done {
			return err
		}
		clear(batch)
	}
}

// end gives up the calls of a pipe whose handler returns.
func (p *pipe) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ended = true
	for _, c := range p.calls {
		c.abandonLocked()
	}
	for _, c := range p.finished {
		c.charge.Release()
	}
}

// receive starts the client's calls until it has no more.
func (p *pipe) receive() error {
	for {
		m, err := p.stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		for _, r := range m.Requests {
			if err = p.start(r); err != nil {
				break
			}
		}
		p.flush()
		if err != nil {
			return err
		}
		p.cancel(m.Cancelled)
	}
}

// flush has what was proposed so far processed, as one batch.
func (p *pipe) flush() {
	if p.cfg.Async != nil {
		p.cfg.Async.Flush()
	}
}

// start begins one call. It waits while the client is not taking its responses.
func (p *pipe) start(r *latchkeyv1.Request) error {
	c := &pipeCall{pipe: p, request: r, method: p.methods[r.Method]}
	p.mu.Lock()
	for len(p.finished) >= p.cfg.RequestsMax {
		p.mu.Unlock()
		p.flush()
		select {
		case <-p.drained:
		case <-p.ctx.Done():
			return p.ctx.Err()
		}
		p.mu.Lock()
	}
	switch {
	case p.ended:
		p.mu.Unlock()
		return context.Canceled
	case p.calls[r.Id] != nil:
		p.mu.Unlock()
		return decodeError(fmt.Errorf("request %d is in flight already", r.Id))
	case c.method == nil:
		c.err = status.Errorf(codes.Unimplemented, "method %d is not served on a pipe", r.Method)
	case p.inFlight >= p.cfg.RequestsMax:
		c.err = status.Error(codes.Unavailable, "too many requests of the pipe are in flight")
	}
	if c.unserved = c.err != nil; c.unserved {
		p.finished = append(p.finished, c)
		p.mu.Unlock()
		p.wake.Notify()
		return nil
	}
	p.calls[r.Id] = c
	p.inFlight++
	p.mu.Unlock()
	c.start = c.method.begin()
	var err error
	c.who, err = c.charge.Admit(p.ctx, p.call, c.method.path, r)
	if err != nil {
		c.finish(nil, err)
	} else if c.charge.MustWait() || p.cfg.Async == nil || !c.startAsync() {
		c.startHandler()
	}
	return nil
}

// cancel gives up calls for the client.
func (p *pipe) cancel(ids []uint64) {
	if len(ids) == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, id := range ids {
		if c := p.calls[id]; c != nil {
			c.abandonLocked()
		}
	}
}

// send sends the responses of finished calls, in messages of about pipeMessageBytes.
func (p *pipe) send(calls []*pipeCall) (err error) {
	for len(calls) > 0 {
		n, size := 0, 0
		for ; n < len(calls) && size < pipeMessageBytes; n++ {
			size += proto.Size(calls[n].response)
		}
		err = errors.Join(err, p.sendMessage(calls[:n], size)) // after an error too, for the releases
		calls = calls[n:]
	}
	return err
}

// sendMessage sends one message with the responses of calls, which have size bytes.
func (p *pipe) sendMessage(calls []*pipeCall, size int) error {
	responses, bodies := make([]latchkeyv1.Response, len(calls)), make([]byte, 0, size)
	m := &latchkeyv1.Responses{Responses: make([]*latchkeyv1.Response, len(calls))}
	for i, c := range calls {
		m.Responses[i], bodies = &responses[i], c.encode(&responses[i], bodies)
		c.charge.Respond(p.call)
	}
	return p.stream.Send(m)
}

// encode fills in the call's response, whose body it appends to bodies. proto.Size has been called on it.
func (c *pipeCall) encode(r *latchkeyv1.Response, bodies []byte) []byte {
	r.Id, r.Unserved = c.request.Id, c.unserved
	if c.err == nil {
		grown, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(bodies, c.response)
		if c.response = nil; err == nil {
			r.Body = grown[len(bodies):]
			return grown
		}
		c.err = status.Errorf(codes.Internal, "grpc: error while marshaling: %v", err)
	}
	s := statusOf(c.err)
	r.Code, r.Message = uint32(s.Code()), s.Message()
	if len(s.Details()) > 0 {
		r.Status, _ = proto.Marshal(s.Proto()) // without it, the client has the code and the message
	}
	return bodies
}

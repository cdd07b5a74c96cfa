package rpc

import (
	"context"
	"errors"
	"iter"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// shortResponseBytes is the size of the largest response that is built on a goroutine which serves other calls too.
const shortResponseBytes = 64 << 10

// pipeCall is one request on a pipe. It is finished exactly once.
//
// A valid, permitted write or short read is served without a goroutine: the pipe's receiver hands it to [Async], which
// calls Done. Everything else, every refusal included, is left to the method's ordinary handler.
type pipeCall struct {
	pipe    *pipe
	request *latchkeyv1.Request
	method  *method
	start   time.Time
	watch   stopwatch // of an asynchronous call; the interceptors time the others
	gone    atomic.Bool
	cancel  context.CancelFunc // of its handler; nil while it has none

	read   proto.Message // the decoded request of an asynchronous read
	who    auth.Identity // the zero value unless it is known
	charge admission.PipeCall

	// The outcome.
	response proto.Message
	err      error
	unserved bool
}

// Gone implements Completion.
func (c *pipeCall) Gone() bool { return c.gone.Load() }

// abandonLocked notes that the client no longer waits.
func (c *pipeCall) abandonLocked() {
	c.gone.Store(true)
	delete(c.pipe.calls, c.request.Id)
	if c.cancel != nil {
		c.cancel()
	}
	c.pipe.wake.Notify()
}

// finish queues the response. It does not block.
func (c *pipeCall) finish(response proto.Message, err error) {
	p := c.pipe
	c.response, c.err = response, err
	c.method.end(c.start, err)
	c.watch.stop(err)
	p.mu.Lock()
	p.inFlight--
	gone := c.Gone()
	if !gone {
		delete(p.calls, c.request.Id)
		p.finished = append(p.finished, c)
	}
	p.mu.Unlock()
	if gone {
		c.charge.Release()
	} else {
		p.wake.Notify()
	}
}

// spawn finishes the call with the result of f, which runs on a new goroutine in the call's context. The call has had no
// effect so far.
func (c *pipeCall) spawn(f func(ctx context.Context) (proto.Message, error)) {
	p := c.pipe
	if err := c.charge.PrepareRun(); err != nil {
		c.finish(nil, err)
		return
	}
	p.mu.Lock()
	if c.Gone() {
		p.mu.Unlock()
		c.finish(nil, context.Canceled)
		return
	}
	defer p.mu.Unlock()
	ctx, cancel := context.WithCancel(p.ctx)
	c.cancel = cancel
	p.running.Go(func() {
		defer cancel()
		c.finish(c.charge.Run(c.method.callContext(ctx, c.metadata()), f))
	})
}

// startHandler serves the call like one that came by itself.
func (c *pipeCall) startHandler() {
	c.watch = stopwatch{}
	c.spawn(func(ctx context.Context) (proto.Message, error) {
		return c.method.callUnary(context.WithValue(ctx, pipedKey{}, true), c.request.Body)
	})
}

// metadata returns the stream's metadata, with what a request has in fields of its own.
func (c *pipeCall) metadata() metadata.MD {
	md := c.pipe.md.Copy()
	delete(md, rpctypes.MetadataRequireLeaderKey)
	if c.request.RequireLeader {
		md.Set(rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
	}
	if c.request.Token != "" {
		md.Set(rpctypes.TokenFieldNameGRPC, c.request.Token)
	}
	return md
}

// startAsync starts the call without a goroutine. It returns false, with nothing done, if that is not possible.
func (c *pipeCall) startAsync() bool {
	cfg, body := &c.pipe.cfg, c.request.Body
	if m := cfg.Member; !m.Joined() || m.Learner() || c.request.RequireLeader && !m.HasLeader() {
		return false // Readiness decides
	}
	switch c.request.Method {
	case latchkeyv1.Method_METHOD_RANGE:
		r := new(pb.RangeRequest)
		return proto.Unmarshal(body, r) == nil && checkRange(r) == nil && c.startRead(r, r.Serializable)
	case latchkeyv1.Method_METHOD_PUT:
		r := new(pb.PutRequest)
		command, err := state.NewCommand(state.KindPut, r, body)
		return err == nil && checkPut(r) == nil && c.startWrite(command, r)
	case latchkeyv1.Method_METHOD_DELETE_RANGE:
		r := new(pb.DeleteRangeRequest)
		command, err := state.NewCommand(state.KindDeleteRange, r, body)
		return err == nil && checkDeleteRange(r) == nil && c.startWrite(command, r)
	case latchkeyv1.Method_METHOD_TXN:
		r := new(pb.TxnRequest)
		command, err := state.NewCommand(state.KindTxn, r, body)
		if err != nil || checkTxn(r, cfg.KV.limits.TxnOps) != nil {
			return false
		} else if state.IsReadOnly(r) {
			return c.startRead(r, isSerializable(r))
		}
		return c.startWrite(command, r)
	case latchkeyv1.Method_METHOD_LEASE_GRANT:
		r := new(pb.LeaseGrantRequest)
		return proto.Unmarshal(body, r) == nil && c.startGrant(r)
	case latchkeyv1.Method_METHOD_LEASE_REVOKE:
		r := new(pb.LeaseRevokeRequest)
		command, err := state.NewCommand(state.KindLeaseRevoke, r, body)
		return err == nil && c.startWrite(command, r)
	}
	return false
}

func (c *pipeCall) startGrant(r *pb.LeaseGrantRequest) bool {
	if !c.charge.TryLease() {
		return false
	}
	c.pipe.cfg.Lease.complete(r) // so it is encoded again
	if !c.startWrite(state.Command{Kind: state.KindLeaseGrant, Request: r}, r) {
		c.charge.EndWrite()
		return false
	}
	return true
}

func (c *pipeCall) startWrite(command state.Command, r proto.Message) bool {
	c.watch = c.pipe.cfg.Timings.start(r)
	cfg := &c.pipe.cfg
	if len(c.pipe.md[latchkeyv1.MetadataReserve]) > 0 {
		return false
	}
	caller, permitted := c.permit(r)
	if !permitted {
		return false
	}
	allowance, admitted := c.charge.TryWrite(r, cfg.Async.TryView)
	if !admitted {
		return false
	}
	command.Caller = caller
	command.Allowance = allowance
	if err := cfg.Async.ProposeTo(command, c); err != nil {
		c.charge.EndWrite()
		c.finish(nil, wireError(err))
	}
	return true
}

func (c *pipeCall) startRead(r proto.Message, serializable bool) bool {
	async := c.pipe.cfg.Async
	if _, permitted := c.permit(r); !permitted || !isBounded(r) {
		return false
	}
	c.read, c.watch = r, c.pipe.cfg.Timings.start(r)
	if serializable {
		c.Done(nil, nil)
	} else if err := async.ReadTo(c); err != nil {
		c.finish(nil, wireError(err))
	}
	return true
}

// Done implements Completion.
func (c *pipeCall) Done(result proto.Message, err error) {
	c.charge.EndWrite()
	switch {
	case errors.Is(err, state.ErrAuthOldRevision), errors.Is(err, state.ErrUserEmpty):
		c.startHandler() // users or roles have changed since it was permitted, and it had no effect
	case err != nil:
		c.finish(nil, wireError(err))
	case c.read != nil:
		c.answer()
	default:
		if r, ok := result.(response); ok {
			c.pipe.cfg.KV.store.FillHeader(r.GetHeader())
		}
		c.charge.Applied()
		c.finish(result, nil)
	}
}

// answer executes a read that may be answered now. This may be the raft loop or the applier, so whatever takes long or
// has to wait moves to a goroutine.
func (c *pipeCall) answer() {
	kv := c.pipe.cfg.KV
	view, ok := c.pipe.cfg.Async.TryView()
	if ok && isShort(view, c.read) && c.mayRead(view.Auth()) {
		left := fixedAllowance(shortResponseBytes)
		resp, err := execute(view, c.read, &left)
		if err == nil && c.charge.TryResponse(shortResponseBytes-int64(left)) {
			kv.store.FillHeader(resp.GetHeader())
			c.finish(resp, nil)
			return
		}
	}
	c.spawn(func(ctx context.Context) (proto.Message, error) {
		view, err := kv.view(ctx, true, c.read)
		if err != nil {
			return nil, wireError(err)
		}
		return readWithin(ctx, kv, view, c.read, func(r proto.Message, a state.Allowance) (response, error) { return execute(view, r, a) })
	})
}

func execute(view *state.View, read proto.Message, a state.Allowance) (response, error) {
	if r, ok := read.(*pb.TxnRequest); ok {
		return view.TxnWithin(r, a)
	}
	return view.RangeWithin(read.(*pb.RangeRequest), a)
}

// identify returns who makes the call, with the users and roles of a.
func (c *pipeCall) identify(a *state.Auth) (auth.Identity, error) {
	g := c.pipe.cfg.Guard
	if c.who.User != "" {
		return c.who, g.checkRevoked(c.who, a)
	}
	return g.identifyRequest(c.pipe.ctx, c.request.Token, a)
}

// permit returns who makes the call, if that user is known, without waiting, to be allowed to.
func (c *pipeCall) permit(r proto.Message) (state.Caller, bool) {
	a := c.pipe.cfg.Guard.backend.Auth()
	if !a.Enabled() {
		return state.Caller{}, true
	}
	row, ok := auth.RowOf(pipeMethods[c.request.Method])
	id, err := c.identify(a)
	if !ok || err != nil {
		return state.Caller{}, false
	}
	who := callerOf(id, a)
	return who, row.Visit(r, func(n state.Need) error { return a.Check(who, n, c.pipe.cfg.Guard.backend) }) == nil
}

// mayRead reports whether the caller may have the answer from a view with these users and roles.
func (c *pipeCall) mayRead(a *state.Auth) bool {
	if !a.Enabled() {
		return true
	}
	id, err := c.identify(a)
	return err == nil && c.pipe.cfg.Guard.readAs(id, a, c.read) == nil
}

// rangesOf yields the ranges of a transaction that only reads, and nil for a nested transaction.
func rangesOf(r *pb.TxnRequest) iter.Seq[*pb.RangeRequest] {
	return func(yield func(*pb.RangeRequest) bool) {
		for _, branch := range [][]*pb.RequestOp{r.Success, r.Failure} {
			for _, op := range branch {
				if !yield(op.GetRequestRange()) {
					return
				}
			}
		}
	}
}

// isBounded reports whether isShort can judge a read: it has no nested transaction, and needs no old revision, which may
// be on disk.
func isBounded(read proto.Message) bool {
	txn, ok := read.(*pb.TxnRequest)
	if !ok {
		return read.(*pb.RangeRequest).Revision <= 0
	}
	for op := range rangesOf(txn) {
		if op == nil || op.Revision > 0 {
			return false
		}
	}
	return true
}

// shortRead is how many keys a read may visit on a goroutine that serves other calls too: some ten microseconds.
const shortRead = 64

// isShort reports whether a read visits few keys.
func isShort(view *state.View, read proto.Message) bool {
	txn, ok := read.(*pb.TxnRequest)
	if !ok {
		r := read.(*pb.RangeRequest)
		return view.AtMost(shortRead, r.Key, r.RangeEnd)
	}
	most := shortRead / max(len(txn.Compare)+len(txn.Success)+len(txn.Failure), 1) // for each part; most have one key
	for _, c := range txn.Compare {
		if !view.AtMost(most, c.Key, c.RangeEnd) {
			return false
		}
	}
	for op := range rangesOf(txn) {
		if !view.AtMost(most, op.Key, op.RangeEnd) {
			return false
		}
	}
	return true
}

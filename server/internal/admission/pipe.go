package admission

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/fairshare"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// pipeCallBytes is what a call on a pipe takes beside its request and response, while it has no goroutine.
const pipeCallBytes = smallBytes

// txnShape is that of the only request on a pipe that has parts.
var txnShape = sync.OnceValue(func() *shape { return shapeOf(new(pb.TxnRequest).ProtoReflect().Descriptor()) })

// PipeCall is the charge for one request on a pipe. One goroutine at a time uses it, and only Run waits.
//
//	Admit -+-> [TryLease] -> TryWrite -> EndWrite -> [Applied] -+-> Respond or Release
//	       |-> TryResponse -------------------------------------|
//	       '-> PrepareRun -> Run -------------------------------'
//
// A call that has had no effect on one of the first two paths may take the third. The zero value holds nothing.
type PipeCall struct {
	pipe         *Stream
	account      *account
	requestBytes int64

	held    fairshare.Hold // for its request and its response
	owed    int64          // the memory that Run has to wait for
	waiting fairshare.Hold // from PrepareRun until Run has that memory

	// Only for a write without a goroutine.
	turn     fairshare.Hold
	lease    fairshare.Hold
	response *reservation // nil if it returns no keys
}

// Admit charges for a request of method, or leaves that to Run: to wait here would hold up the pipe's other requests. ctx is
// that of the pipe's handler. The identity is the zero value unless a user pays.
func (c *PipeCall) Admit(ctx context.Context, pipe *Stream, method string, r *latchkeyv1.Request) (auth.Identity, error) {
	b := pipe.budget
	a, caller := b.accountOf(ctx, pipe.conn, r.Token)
	c.pipe = pipe
	c.account = a
	c.requestBytes = int64(len(r.Body))
	if err := pipe.chargeConnection(a, method); err != nil {
		return caller, err
	}
	var structs int64
	if r.Method == latchkeyv1.Method_METHOD_TXN {
		structs = txnShape().structBytes(r.Body)
	}
	cost := pipeCallBytes + requestWeight*c.requestBytes + int64(len(r.Token)) + structs
	if a.anonymous && cost > anonymousRequestBytes {
		return caller, a.Refuse(fairshare.Calls, cost, b.loginError(ctx, r.Token))
	}
	if err := b.checkStructs(a, structs); err != nil {
		return caller, err
	}
	cost = a.clamp(fairshare.Calls, cost)
	c.held = a.Hold(fairshare.Calls)
	if !c.held.TryTake(cost) {
		c.owed = cost
	}
	return caller, nil
}

// MustWait reports whether the request has no memory yet, so that only Run can serve it.
func (c *PipeCall) MustWait() bool { return c.owed > 0 }

// TryLease counts the lease of a grant until EndWrite, and reports whether it fits.
func (c *PipeCall) TryLease() (ok bool) {
	c.lease, ok = c.pipe.budget.beginGrant(c.account)
	return ok
}

// TryWrite takes the turn for a write, unless it would have to wait or to measure the response. It returns the allowance
// for the command, which may be nil. tryView returns the present state, if that needs no wait.
func (c *PipeCall) TryWrite(request proto.Message, tryView func() (*state.View, bool)) (state.Allowance, bool) {
	keys := returnedKeys(request)
	if keys > unmeasuredKeysMax {
		return nil, false
	}
	work, known := estimate(request, c.requestBytes, func() *state.View { return c.pipe.budget.recentView(tryView) })
	c.turn = c.account.Hold(fairshare.Work)
	if !known || !c.turn.TryTake(work) {
		return nil, false
	}
	if keys == 0 {
		return nil, true
	}
	c.response = c.account.reserve(fairshare.Calls, grpcWeight, c.held.Amount())
	c.response.noRetry = true
	return c.response, true
}

// EndWrite returns what TryLease and TryWrite have taken, if anything. The call keeps the memory of its response.
func (c *PipeCall) EndWrite() {
	c.turn.Release()
	c.lease.Release()
	if c.response != nil {
		_, held := c.response.close()
		c.held.Absorb(&held)
	}
}

// Applied keeps the request of a successful write charged until the checkpoint has it.
func (c *PipeCall) Applied() { c.pipe.budget.keepUntilSaved(&c.held, c.requestBytes) }

// TryResponse charges for the response to a read, and reports whether it fits.
func (c *PipeCall) TryResponse(bytes int64) bool {
	cost := grpcWeight * bytes
	return cost <= smallBytes || c.held.Grow(cost)
}

// PrepareRun charges for the goroutine that will call Run, or returns the refusal.
func (c *PipeCall) PrepareRun() (err error) {
	if c.owed == 0 && c.held.Grow(callBytes) {
		return nil
	}
	c.owed += c.held.Amount() + callBytes
	c.waiting, err = c.pipe.conn.beginWait(&c.held, waitingCallBytes+c.requestBytes, errCallsFull)
	return err
}

// Run waits for the memory of the request, and calls handler like that of a unary call.
func (c *PipeCall) Run(ctx context.Context, handler func(context.Context) (proto.Message, error)) (proto.Message, error) {
	unary := &call{
		Context: ctx, budget: c.pipe.budget, conn: c.pipe.conn, weight: grpcWeight,
		held: c.held, requestBytes: c.requestBytes,
	}
	unary.account.Store(c.account)
	defer func() { c.held = unary.held }()
	if c.owed > 0 {
		unary.waitMax = pipeWaitMax
		err := unary.take(&unary.held, c.owed, errCallsFull)
		unary.waitMax = 0
		unary.conn.endWait(&c.waiting)
		if err != nil {
			return nil, err
		}
	}
	return handler(unary)
}

// Respond hands the call's memory to the next message that pipe sends. Only the pipe's sender calls it.
func (c *PipeCall) Respond(pipe *Stream) {
	if pipe.held.Amount() == 0 {
		pipe.held = pipe.account.Load().Hold(fairshare.Calls)
	}
	pipe.held.Absorb(&c.held)
}

// Release ends a call whose response is not sent.
func (c *PipeCall) Release() {
	if c.waiting.Amount() > 0 { // it was canceled between PrepareRun and Run
		c.pipe.conn.endWait(&c.waiting)
	}
	c.held.Release()
}

package clienttest

import (
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
)

// Call is one unary RPC on its way over a Wire.
type Call struct {
	N       int // counts from 1
	Req     any
	Deliver func() (proto.Message, error) // sends it once more, at any later time
}

// Puts says that the call is a conditional transaction that writes a key, as
// recipes create theirs.
func (c *Call) Puts() bool {
	return c.has(func(op *pb.RequestOp) bool { return op.GetRequestPut() != nil })
}

// Deletes says that the call is a conditional transaction that deletes a key.
func (c *Call) Deletes() bool {
	return c.has(func(op *pb.RequestOp) bool { return op.GetRequestDeleteRange() != nil })
}

// Adds says that the call may write a key, whichever way its conditions go: a store
// that is full refuses it.
func (c *Call) Adds() bool {
	switch r := c.Req.(type) {
	case *pb.PutRequest:
		return true
	case *pb.TxnRequest:
		return adds(r)
	}
	return false
}

func adds(txn *pb.TxnRequest) bool {
	return slices.ContainsFunc(slices.Concat(txn.Success, txn.Failure), func(op *pb.RequestOp) bool {
		return op.GetRequestPut() != nil || op.GetRequestTxn() != nil && adds(op.GetRequestTxn())
	})
}

func (c *Call) has(what func(*pb.RequestOp) bool) bool {
	txn, ok := c.Req.(*pb.TxnRequest)
	if !ok || len(txn.Compare) == 0 {
		return false
	}
	for _, op := range txn.Success {
		if what(op) {
			return true
		}
	}
	return false
}

// Fate is what becomes of a call.
type Fate uint8

// The fates of calls.
const (
	Arrives       Fate = iota // as if nothing were in between
	AnswerDropped             // it is executed, and the client told that the connection broke
	RequestLost               // it is not executed, which looks the same
	StoreFull                 // the server refuses it, as it has no space left
)

// Wire is a network that loses what a test wants it to lose.
type Wire struct {
	// After, if set, is called when a call has been executed, or was lost. Set it
	// before the first call.
	After func(c *Call, err error)

	mu     bubble.Mutex
	n      int                                     // protected by mu; calls so far
	before func(ctx context.Context, c *Call) Fate // protected by mu
}

// Config returns a configuration for a client on this wire.
func (w *Wire) Config() client.Config {
	return client.Config{DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(w.intercept)}}
}

// WithoutWatches has every watch refused, and nothing else.
func WithoutWatches() grpc.DialOption {
	return grpc.WithStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string,
		open grpc.Streamer, opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		if method == pb.Watch_Watch_FullMethodName {
			return nil, rpctypes.ErrGRPCPermissionDenied
		}
		return open(ctx, desc, cc, method, opts...)
	})
}

// Before sets what becomes of calls from now on. It is called for one call at a
// time.
func (w *Wire) Before(f func(ctx context.Context, c *Call) Fate) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.before = f
}

// Calls returns how many calls there were.
func (w *Wire) Calls() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.n
}

func (w *Wire) intercept(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if conformance.IsProbe(ctx) {
		return invoke(ctx, method, req, reply, cc, opts...) // the client's own check is not a call of the test
	}
	c := &Call{Req: req}
	answer := reply.(proto.Message).ProtoReflect().Type() // reply itself is being written when Deliver is called
	c.Deliver = func() (proto.Message, error) {
		again := proto.Clone(req.(proto.Message))
		out := answer.New().Interface()
		return out, invoke(context.WithoutCancel(ctx), method, again, out, cc)
	}
	w.mu.Lock()
	w.n++
	c.N = w.n
	what := Arrives
	if w.before != nil {
		what = w.before(ctx, c)
	}
	w.mu.Unlock()

	var err error
	switch what {
	case RequestLost:
	case StoreFull:
		err = rpctypes.ErrGRPCNoSpace
	default:
		err = invoke(ctx, method, req, reply, cc, opts...)
	}
	if w.After != nil {
		w.After(c, err)
	}
	if what == Arrives || err != nil {
		return err
	}
	return conformance.BrokenConnection(opts)
}

//go:build integration

package delivery

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/batch"
)

// refusals are the errors of a Retry that has met no fault.
var refusals = []error{batch.ErrBusy, batch.ErrNotRetryable, batch.ErrNotFound}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

func isFault(err error) bool {
	return client.IsTransient(err) || isAny(err, client.ErrUncertain, context.Canceled, context.DeadlineExceeded)
}

// isExpected reports whether err is nil, comes from a fault, or is one of the documented errors.
func isExpected(err error, documented ...error) bool {
	return err == nil || isFault(err) || isAny(err, documented...)
}

// caller is a program that makes one call at a time. When its process is killed, the next call starts another one.
type caller struct {
	recipe  *retries
	random  *random
	process *process // nil until the next call

	mu      sync.Mutex // protects headers
	headers []string   // the open headers that its transactions have tried to store
}

func (r *retries) newCaller() *caller { return &caller{recipe: r, random: r.random.split()} }

// call opens the set with opts, and calls f. During the faults, it kills some calls midway.
func (c *caller) call(ctx context.Context, opts []batch.Option, f func(context.Context, batchProgram) error) error {
	if c.process == nil {
		c.process = c.recipe.newProcess(grpc.WithChainUnaryInterceptor(c.recordHeaders))
	}
	proc := c.process
	view, err := c.recipe.open(ctx, proc.client, opts...)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if !c.recipe.faulty.Load() || !c.random.oneIn(3) {
		return f(ctx, c.recipe.program(view, proc))
	}
	kill := time.AfterFunc(c.random.upTo(150*time.Millisecond), func() {
		cancel()
		proc.link.Down()
	})
	err = f(ctx, c.recipe.program(view, proc))
	if !kill.Stop() {
		c.close()
	}
	return err
}

func (c *caller) close() {
	if c.process != nil {
		_ = c.process.client.Close()
		c.process = nil
	}
}

func (c *caller) recordHeaders(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	txn, _ := req.(*pb.TxnRequest)
	c.mu.Lock()
	for _, op := range txn.GetSuccess() {
		put := op.GetRequestPut()
		if strings.HasPrefix(string(put.GetKey()), namespace+setPrefix+layout.BatchOpen) {
			c.headers = append(c.headers, string(put.GetValue()))
		}
	}
	c.mu.Unlock()
	return invoke(ctx, method, req, reply, cc, opts...)
}

// takeHeaders returns those since its last call.
func (c *caller) takeHeaders() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	headers := c.headers
	c.headers = nil
	return headers
}

// retryCall is a call of Retry that has returned.
type retryCall struct {
	redriven int
	err      error
	headers  []string // that it has tried to store
}

func (c retryCall) hasMetFault() bool { return c.err != nil && isFault(c.err) }

// isRefused reports whether the call has promised that it has changed nothing.
func (c retryCall) isRefused() bool { return c.err != nil && !errors.Is(c.err, client.ErrUncertain) }

// retryCalls records the calls of all callers.
type retryCalls struct {
	mu  sync.Mutex // protects all while callers run
	all []retryCall
}

func (c *retryCalls) add(call retryCall) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = append(c.all, call)
}

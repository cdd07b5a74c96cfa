package client

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/client/internal/conn"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/internal/symptom"
)

// retryDelays is the pause before a request goes round the endpoints once more: short, as an election takes but a few
// hundred milliseconds.
var retryDelays = backoff.Policy{Min: 2 * time.Millisecond, Max: 100 * time.Millisecond}

// errOtherKey follows the first key of a denied transaction: the server does not say which key it has denied.
var errOtherKey = errors.New("for this or another of its keys")

// bounded returns ctx with a deadline: its own, or RequestTimeout from now.
func (co *core) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, co.cfg.RequestTimeout)
}

// attemptContext returns the context of one attempt of a call that ctx bounds. The default of RequestTimeout limits how
// long a long request looks for a member, but not that member's work: health checks end the attempt if the member hangs.
//
// The member must first respond to a short request within ctx, which includes the login. Health checks do not show that
// it serves requests: a proxy responds to them itself.
func (co *core) attemptContext(ctx context.Context, ep *conn.Endpoint, m method) context.Context {
	if m.longCaller == nil || co.timeoutSet {
		return ctx
	}
	if _, limited := m.longCaller.Deadline(); limited {
		return ctx
	}
	short := conn.Request{Method: methodStatus.full, Body: &pb.StatusRequest{}, AnyCluster: true}
	_, err := co.attempt(ctx, ep, short, &pb.StatusResponse{})
	if err != nil && status.Code(err) != codes.PermissionDenied {
		return ctx
	}
	return m.longCaller
}

// call executes one request on any endpoint and fills in resp. A request that certainly was not executed, or that
// changes nothing, is tried on other endpoints until ctx is done. The error, if any, is an *Error.
func (co *core) call(ctx context.Context, m method, req, resp proto.Message) error {
	if co.ctx.Err() != nil {
		return &Error{Op: m.name, Kind: ErrClosed}
	}
	r := conn.Request{Method: m.full, Body: req, Leader: !m.local, Write: m.write, Once: !m.read, Long: m.longCaller != nil, Epoch: m.epoch}
	ep := co.pool.Ready(m.write)
	begin := time.Now()
	if _, ok := ctx.Deadline(); ok || ep == nil {
		ctx, cancel := co.bounded(ctx)
		defer cancel()
		return noteStall(co.callUntil(ctx, m, r, resp, nil), begin)
	}
	// The first attempt is mostly the only one: it does without a context with a deadline.
	r.Limit = co.cfg.RequestTimeout
	sent, err := co.attempt(ctx, ep, r, resp)
	if err == nil {
		return nil
	}
	ctx, cancel := context.WithDeadline(ctx, begin.Add(r.Limit))
	defer cancel()
	r.Limit = 0
	last := co.failed(ctx, m, r, ep, sent, err)
	if !last.again {
		return last
	}
	co.pool.Leave(ep)
	return co.callUntil(ctx, m, r, resp, last)
}

// noteStall marks the error of a request that began at a time, if the request has used up a deadline that was long enough.
func noteStall(err error, begin time.Time) error {
	if e, ok := errors.AsType[*Error](err); ok {
		e.stalled = errors.Is(e, context.DeadlineExceeded) && time.Since(begin) >= errclass.StallTime
	}
	return err
}

// callUntil is call within ctx, after an attempt that failed with last, if that is not nil.
func (co *core) callUntil(ctx context.Context, m method, r conn.Request, resp proto.Message, last *Error) error {
	attempt := 0
	if last != nil {
		attempt = 1
	}
	for ; ; attempt++ {
		if attempt > 0 && !co.pause(ctx, attempt-1) && ctx.Err() != nil {
			last.endedBy(ctx)
			return last
		}
		ep, err := co.pool.Ready(m.write), error(nil)
		if ep == nil {
			ep, err = co.pool.Pick(ctx)
		}
		if err != nil {
			return unavailable(m, err, last)
		}
		attemptCtx := co.attemptContext(ctx, ep, m)
		sent, err := co.attempt(attemptCtx, ep, r, resp)
		if err == nil {
			return nil
		}
		previous := last
		last = co.failed(attemptCtx, m, r, ep, sent, err)
		if !last.again {
			if previous != nil && last.Code == codes.DeadlineExceeded && !strings.Contains(last.Error(), previous.Message) {
				last.join(symptom.New(previous.Message)) // the time was spent on that
			}
			return last
		}
		co.pool.Leave(ep)
	}
}

// failed makes an error of an attempt. It is again if another attempt may follow.
func (co *core) failed(ctx context.Context, m method, r conn.Request, ep *conn.Endpoint, sent bool, err error) *Error {
	last := judge(m, ep.Name(), sent, err)
	if errors.Is(last.Kind, ErrPermissionDenied) {
		last.Key = firstKey(r.Body)
		if m.full == methodTxn.full {
			last.join(errOtherKey)
		}
	}
	if sent && !m.read && responseTooLarge(last, r.Body) {
		last.Uncertain = true
	}
	if co.ctx.Err() != nil {
		last.Kind, last.again = ErrClosed, false
	}
	if ctx.Err() != nil {
		last.endedBy(ctx)
		last.again = false
		if why := co.pool.Why(); why != nil && last.Message == "" {
			last.join(why)
		}
	}
	return last
}

// firstKey returns the first key that a request names, or "".
func firstKey(req proto.Message) string {
	switch req := req.(type) {
	case interface{ GetKey() []byte }:
		return string(req.GetKey())
	case *pb.RequestOp:
		return cmp.Or(firstKey(req.GetRequestRange()), firstKey(req.GetRequestPut()), firstKey(req.GetRequestDeleteRange()),
			firstKey(req.GetRequestTxn()))
	case *pb.TxnRequest:
		if compares := req.GetCompare(); len(compares) > 0 {
			return firstKey(compares[0])
		}
		if ops := slices.Concat(req.GetSuccess(), req.GetFailure()); len(ops) > 0 {
			return firstKey(ops[0])
		}
	}
	return ""
}

// attempt sends the request to one endpoint, once.
func (co *core) attempt(ctx context.Context, ep *conn.Endpoint, r conn.Request, resp proto.Message) (sent bool, err error) {
	proto.Reset(resp)
	return co.transport.Unary(ctx, ep, r, resp)
}

// pause waits before the next attempt: not at all while there are endpoints that were not asked yet. It returns false
// when ctx ends first.
func (co *core) pause(ctx context.Context, attempt int) bool {
	round := attempt + 1 - co.pool.Len()
	if round < 0 {
		return true
	}
	return co.sleep(ctx, retryDelays.Delay(round))
}

// sleep waits. It returns false when ctx, or the client, ends first.
func (co *core) sleep(ctx context.Context, d time.Duration) bool {
	ctx, cancel := ctxjoin.WithCancel(ctx, co.ctx)
	defer cancel()
	return backoff.Sleep(ctx, d)
}

// callRepeatable is call for a request that may be executed twice: it asks again while the outcome is uncertain. Once an
// attempt was uncertain, the condition done means that it was that one which succeeded.
func (co *core) callRepeatable(ctx context.Context, m method, req, resp proto.Message, done error) error {
	ctx, cancel := co.bounded(ctx)
	defer cancel()
	uncertain := false
	for attempt := 0; ; attempt++ {
		err := co.call(ctx, m, req, resp)
		if err == nil || (uncertain && errors.Is(err, done)) {
			return nil
		}
		var e *Error
		if !errors.As(err, &e) {
			return err
		}
		if !e.Uncertain {
			e.Uncertain = uncertain // this attempt was not executed, but that says nothing about the ones before
			return err
		}
		uncertain = true
		if !errclass.Outage.Has(err) || ctx.Err() != nil || co.ctx.Err() != nil || !co.pause(ctx, attempt) {
			return err
		}
	}
}

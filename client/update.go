package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client/internal/conn"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

// updateRunsMax bounds how often Update runs a function.
const updateRunsMax = 64

// updateDelays is the pause before another run.
var updateDelays = backoff.Policy{Min: time.Millisecond, Max: 50 * time.Millisecond}

// UpdateOption is an option of Update.
type UpdateOption interface{ applyUpdate(*updateConfig) }

type updateConfig struct{ exactlyOnce, timeoutPerRequest bool }

type updateOption func(*updateConfig)

func (o updateOption) applyUpdate(c *updateConfig) { o(c) }

// ExactlyOnce makes Update resolve an uncertain outcome. The transaction also writes an idempotency key,
// "latchkey.tx/<lease>/<n>" in the client's namespace, which shows afterwards whether it was applied. This costs one
// more write and needs the client's session. Update then returns [ErrUncertain] only if ctx ends, the session is lost,
// the cluster is replaced or the store becomes full before the outcome is known.
func ExactlyOnce() UpdateOption { return updateOption(func(c *updateConfig) { c.exactlyOnce = true }) }

// TimeoutPerRequest applies Config.RequestTimeout to each request of an Update, and not to the whole of it. Only ctx then
// limits how long the function works.
func TimeoutPerRequest() UpdateOption {
	return updateOption(func(c *updateConfig) { c.timeoutPerRequest = true })
}

// Update runs fn in an optimistic transaction and commits what it staged. If a key that fn read changes before the
// commit, or the cluster is re-created or restored, Update pauses briefly and runs fn again with fresh reads. After 64
// attempts it returns [ErrConflict]. fn must have no side effects other than on tx and on variables that it resets in
// each attempt. It is a request.
//
// An error from fn is returned unchanged, and nothing is committed. A transaction without writes is not sent; its reads
// came from one revision, no older than the call. Config.RequestTimeout applies if ctx has no deadline. See
// [ExactlyOnce] for [ErrUncertain].
//
// Conflicts are detected by ModRevision. A key that was read must still have the same one, or zero if it was missing.
// In a listed range, no key may be newer than the read, and each listed key must still have its own.
func (c *Client) Update(ctx context.Context, fn func(tx *Tx) error, opts ...UpdateOption) error {
	var conf updateConfig
	for _, o := range opts {
		o.applyUpdate(&conf)
	}
	if !conf.timeoutPerRequest {
		var cancel context.CancelFunc
		ctx, cancel = c.core.bounded(ctx)
		defer cancel()
	}
	for n := range updateRunsMax {
		if n > 0 && !c.core.sleep(ctx, updateDelays.Delay(n-1)) && ctx.Err() != nil {
			return &Error{Op: "update", Kind: ErrConflict, causes: []error{conn.ContextError(ctx)}}
		}
		done, err := c.updateOnce(ctx, fn, conf)
		if done || err != nil {
			return err
		}
	}
	return fmt.Errorf("update: %w in each of %d attempts", ErrConflict, updateRunsMax)
}

// updateOnce runs fn once and commits. done is false when it has to run again.
func (c *Client) updateOnce(ctx context.Context, fn func(tx *Tx) error, conf updateConfig) (done bool, err error) {
	tx := newTx(ctx, c)
	r := tx.run
	defer func() { r.ended = true }()
	err = fn(tx)
	for i := 0; err == nil && i < len(r.before); i++ {
		err = r.before[i]()
	}
	switch {
	case r.stale:
		return false, nil
	case err != nil:
		return false, err
	case r.err != nil: // fn has overlooked it
		return false, r.err
	}
	rev := r.rev
	if !r.pure() {
		if err := r.overdue(); err != nil {
			return false, err
		}
		rev, err = c.commit(ctx, tx, conf)
		if r.stale || errors.Is(err, ErrClusterChanged) && !errors.Is(err, ErrUncertain) {
			return false, nil // it was not applied
		}
		if err != nil || rev == 0 {
			return false, err
		}
	}
	r.committed(rev)
	return true, nil
}

// overdueError says that the time of an Update was up before one of its requests. Like every deadline it matches
// ErrUnavailable, but its text does not blame the cluster.
type overdueError struct{}

func (overdueError) Error() string {
	return "the time was up before a request was sent; a slow function needs a later deadline, or TimeoutPerRequest"
}

func (overdueError) Is(target error) bool { return target == ErrUnavailable }

// overdue returns an error if the deadline of an Update has passed while the cluster is healthy.
func (r *txRun) overdue() error {
	if r.begun || !errors.Is(r.ctx.Err(), context.DeadlineExceeded) || r.client.Trouble() != nil {
		return nil
	}
	return &Error{Op: "update", causes: []error{conn.ContextError(r.ctx), overdueError{}}}
}

// committed ends the run and calls the hooks of AfterCommit, also those that a hook adds.
func (r *txRun) committed(rev Revision) {
	r.ended = true
	for i := 0; i < len(r.after); i++ {
		r.after[i](rev)
	}
}

// writes counts what was staged.
func (r *txRun) writes() int { return len(r.order) + len(r.staged) + len(r.late.writes) }

// pure says that there is nothing to commit or to check: the reads alone were consistent when they were made.
func (r *txRun) pure() bool {
	return r.writes() == 0 && len(r.ifs) == 0 && len(r.guards) == 0
}

// commit sends the transaction and returns its revision; zero when it has to run again.
func (c *Client) commit(ctx context.Context, tx *Tx, conf updateConfig) (Revision, error) {
	if !conf.exactlyOnce {
		resp, err := tx.run.send(ctx, c.core, nil)
		if err != nil {
			return 0, err
		}
		return tx.run.settle(resp, nil)
	}
	m, err := c.core.markers.take(ctx, c)
	if err != nil {
		return 0, err
	}
	resp, err := tx.run.send(ctx, c.core, m)
	if errors.Is(err, ErrUncertain) {
		return c.core.markers.resolve(ctx, c.core, m, tx.run.epoch, err)
	}
	defer c.core.markers.put(m) // whose revision is known again
	if errors.Is(err, ErrLeaseNotFound) && m.session.gone(ctx) {
		return 0, nil // the next run has a marker of a new session
	}
	if err != nil {
		return 0, err
	}
	return tx.run.settle(resp, m)
}

// sendOnce executes the commit as it is built now.
func (r *txRun) sendOnce(ctx context.Context, co *core, m *marker) (*pb.TxnResponse, error) {
	req := &pb.TxnRequest{Compare: r.compares(), Success: r.ops()}
	if m != nil {
		req.Compare = append(req.Compare, m.compare())
		req.Success = append(req.Success, m.write(markerCommit))
		req.Failure = append(req.Failure, m.read())
	}
	if len(req.Success) == 0 {
		req.Success = append(req.Success, linearize(req.Compare))
	}
	req = r.guarded(req)
	nestPastReads(req.Success)
	var resp pb.TxnResponse
	method := methodTxn
	if r.writes() == 0 && m == nil {
		method = methodTxnRead
	}
	method.epoch = &r.epoch
	if err := co.call(ctx, method, req, &resp); err != nil {
		return nil, explainOps(err, req)
	}
	return &resp, nil
}

// settle reads the answer of the commit: its revision, zero for a conflict, or that a guard does not hold. It notes what
// has become of the marker, if there is one.
func (r *txRun) settle(resp *pb.TxnResponse, m *marker) (Revision, error) {
	rev := revisionOf(resp.Header)
	for _, g := range r.guards {
		if !resp.Succeeded {
			return 0, g.failure(resp)
		}
		resp = resp.Responses[0].GetResponseTxn()
	}
	if !resp.Succeeded {
		if m != nil {
			m.found(resp.Responses[0]) // the conflict may be that another client has deleted it
		}
		return 0, nil
	}
	if m != nil {
		m.rev = rev
	}
	for i, s := range r.staged {
		response := resp.Responses[len(r.order)+i]
		if s.op.GetRequestRange() != nil {
			response = unnestRead(response)
		}
		s.result = opResults([]*pb.ResponseOp{response}, s.ns)[0]
	}
	return rev, nil
}

// compares are the conditions that nothing has changed since the reads, and those of If and StageLate.
func (r *txRun) compares() []*pb.Compare {
	return append(append(r.readCompares(), r.ifs...), r.late.compares...)
}

// readCompares are the conditions that nothing has changed since the reads.
func (r *txRun) readCompares() []*pb.Compare {
	out := make([]*pb.Compare, 0, len(r.ranges)+len(r.readKeys)+len(r.ifs)+1)
	for _, keys := range r.ranges {
		over := spread{func(string) keyRange { return keys }}
		out = append(out, ModRevision(keys.key, over).Less(r.rev+1).wire(""))
	}
	for _, key := range r.readKeys {
		out = append(out, ModRevision(key).Equal(r.read[key].ModRevision).wire(""))
	}
	return out
}

// ops are the staged writes and operations.
func (r *txRun) ops() []*pb.RequestOp {
	out := make([]*pb.RequestOp, 0, len(r.order)+len(r.staged)+1)
	for _, key := range r.order {
		if put := r.written[key]; put != nil {
			out = append(out, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
			continue
		}
		del := &pb.DeleteRangeRequest{Key: []byte(key)}
		out = append(out, &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: del}})
	}
	for _, s := range r.staged {
		out = append(out, s.op)
	}
	return append(out, r.late.ops...)
}

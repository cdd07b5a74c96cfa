package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/reserve"
)

// lateRoundsMax bounds how often one commit builds its late writes again.
const lateRoundsMax = 16

// contendedPauses separate the rounds of a commit after [Tx.Contends]. Longer pauses would leave the key to newer callers.
var contendedPauses = backoff.Policy{Min: 5 * time.Millisecond, Max: 40 * time.Millisecond}

// LateWrite builds a write of [Tx.StageLate]. It is for the recipes only, and may change in any release.
//
// round counts the commits that late writes have caused to fail so far; what was read in an earlier round is outdated.
// An error that matches [ErrConflict] is a conflict of the transaction.
type LateWrite func(ctx context.Context, round int) (conditions []Compare, ops []Op, err error)

// StageLate adds a write that is built when the transaction commits. It is for the recipes only, and may change in any
// release.
//
// A recipe uses it when its own conditions may go stale while the caller works. If one of those conditions is false or
// a lease has ended, all late writes are built again and the commit is repeated, without running the transaction again.
// Late writes are executed last, in the order of the calls, and the transaction's reads do not see them. ops is the
// number of operations that build returns, for [Tx.Len].
func (tx *Tx) StageLate(ops int, build LateWrite) {
	if tx.run.open("StageLate", "") != nil {
		return
	}
	tx.run.late.declared += ops
	tx.run.late.writes = append(tx.run.late.writes, lateWrite{build: build, ns: tx.ns})
}

// Contends declares that a write of [Tx.StageLate] may lose to other callers many times in a row. It is for the recipes
// only, and may change in any release.
//
// The commit then pauses between its rounds, and repeats them until its context's deadline, or for
// [Config].RequestTimeout if there is none.
func (tx *Tx) Contends() { tx.run.late.contends = true }

// lateWrites are the writes of StageLate, and what was last built of them.
type lateWrites struct {
	writes   []lateWrite
	declared int  // operations of all writes
	contends bool // see Tx.Contends
	round    int
	compares []*pb.Compare
	ops      []*pb.RequestOp
}

type lateWrite struct {
	build LateWrite
	ns    string
}

// build replaces the conditions and operations. After an error they are unchanged.
func (l *lateWrites) build(ctx context.Context) error {
	var compares []*pb.Compare
	var ops []*pb.RequestOp
	for _, w := range l.writes {
		conditions, built, err := w.build(ctx, l.round)
		if err != nil {
			return err
		}
		wired, err := wireCompares(conditions, w.ns)
		if err != nil {
			return fmt.Errorf("stage: %w", err)
		}
		compares = appendDistinct(compares, wired)
		for _, op := range built {
			wire, err := op.wire(w.ns)
			if err != nil {
				return fmt.Errorf("stage: %w", err)
			}
			ops = append(ops, wire)
		}
	}
	l.compares = compares
	l.ops = ops
	return nil
}

// send executes the commit, and repeats it while its late writes are what refuses it.
func (r *txRun) send(ctx context.Context, co *core, m *marker) (*pb.TxnResponse, error) {
	if r.drains {
		ctx = reserve.With(ctx, halfReserve)
	}
	if !r.unsure { // otherwise the same request is sent again
		if err := r.buildLate(ctx); err != nil {
			return nil, err
		}
	}
	resp, err := r.sendRounds(ctx, co, m)
	if !errors.Is(err, ErrLeaseNotFound) || errors.Is(err, ErrUncertain) || !r.mayRebuild() {
		return resp, err
	}
	// The lease of a late write may have ended while the request waited. After a second refusal it is the caller's.
	r.late.round++
	if err := r.buildLate(ctx); err != nil {
		return nil, err
	}
	return r.sendRounds(ctx, co, m)
}

// sendRounds executes the commit as it is built, and builds it again while a late condition is false.
func (r *txRun) sendRounds(ctx context.Context, co *core, m *marker) (*pb.TxnResponse, error) {
	var giveUp time.Time // of a contended commit
	if r.late.contends {
		giveUp = deadlineOf(ctx, co.cfg.RequestTimeout)
	}
	for n := 0; ; n++ {
		resp, err := r.sendOnce(ctx, co, m)
		last := n == lateRoundsMax
		if r.late.contends {
			last = time.Now().After(giveUp)
		}
		if err != nil || last || !r.lateOutdated(ctx, co, resp) {
			return resp, err
		}
		if r.late.contends && n > 0 && !contendedPauses.Wait(ctx, n-1) {
			return resp, nil
		}
		r.late.round++
		err = r.buildLate(ctx)
		if errors.Is(err, ErrConflict) {
			return resp, nil
		}
		if err != nil {
			return nil, err
		}
	}
}

// deadlineOf returns the deadline of ctx, or else the end of a timeout that begins now.
func deadlineOf(ctx context.Context, timeout time.Duration) time.Time {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline
	}
	return time.Now().Add(timeout)
}

// buildLate builds the late writes, and notes a conflict.
func (r *txRun) buildLate(ctx context.Context) error {
	err := r.late.build(ctx)
	r.stale = errors.Is(err, ErrConflict)
	return err
}

// mayRebuild reports whether there are late writes, and a refused commit may be followed by a different one. Only a guard
// shows that no earlier request was applied.
func (r *txRun) mayRebuild() bool {
	return len(r.late.writes) > 0 && (!r.unsure || len(r.guards) > 0)
}

// lateOutdated reports whether a commit has passed its guards and was refused, and a late condition is false. If the
// cluster cannot tell, the refusal stands.
func (r *txRun) lateOutdated(ctx context.Context, co *core, resp *pb.TxnResponse) bool {
	if len(r.late.compares) == 0 || !r.mayRebuild() {
		return false
	}
	for range r.guards {
		if !resp.Succeeded {
			return false
		}
		resp = resp.Responses[0].GetResponseTxn()
	}
	if resp.Succeeded {
		return false
	}
	hold, err := r.evaluate(ctx, co, r.late.compares)
	return err == nil && !hold
}

// evaluate reports whether conditions hold now.
func (r *txRun) evaluate(ctx context.Context, co *core, compares []*pb.Compare) (bool, error) {
	req := &pb.TxnRequest{Compare: compares, Success: []*pb.RequestOp{linearize(compares)}}
	method := methodTxnRead
	method.epoch = &r.epoch
	var resp pb.TxnResponse
	err := co.call(ctx, method, req, &resp)
	return resp.Succeeded, explainOps(err, req)
}

// CheckReads returns [ErrConflict] if a key that the transaction has read has changed since. It is for the recipes
// only, and may change in any release.
//
// After such a change, the transaction cannot commit, and [Client.Update] runs it again whatever its function returns.
// A recipe calls it before it reports what it has read outside the transaction, which the caller could otherwise find
// to contradict its own reads.
func (tx *Tx) CheckReads() error {
	r := tx.run
	compares := r.readCompares()
	if r.err != nil || r.client.core == nil || len(compares) == 0 { // a NewMemoryTx has no client
		return r.err
	}
	current, err := r.evaluate(r.ctx, r.client.core, compares)
	if err == nil && !current {
		err = &Error{Op: "check reads", Kind: ErrConflict}
	}
	if errors.Is(err, ErrConflict) || errors.Is(err, ErrClusterChanged) {
		r.stale = true
		r.fail(err)
	}
	return err
}

package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/internal/errclass"
)

// The errors of a Commit by a caller that does not own the transaction.
var (
	errNotBegun = errors.New("Commit called on a transaction managed by Update")
	errLent     = errors.New("Commit called on a transaction that is committed with the end of its job; return nil from the handler, or call Ack")
)

// Begin starts an optimistic transaction that the caller commits with [Tx.Commit]. It is for the recipes only, and may
// change in any release.
//
// A recipe uses it to let a user stage writes alongside the recipe's own. Other code should use [Client.Update]. ctx
// applies to the reads.
func (c *Client) Begin(ctx context.Context) *Tx {
	tx := newTx(ctx, c)
	tx.run.begun = true
	return tx
}

// Lend returns the same transaction, on which [Tx.Commit] is refused and has no effect. It is for the recipes only, and
// may change in any release.
//
// A recipe gives it to a handler whose writes must commit only together with its own.
func (tx *Tx) Lend() *Tx { return &Tx{run: tx.run, ns: tx.ns, lent: true} }

// Commit executes a transaction started by [Client.Begin] and returns its revision. It is for the recipes only, and may
// change in any release. It is a request.
//
// It returns [ErrConflict] if a key that was read has changed or an If condition is false, the error of a failed guard
// (see [Tx.Require]), BeforeCommit hook or read, or [ErrClusterChanged]. In these cases nothing was applied and the
// transaction has ended.
//
// Commit may be called again if the store refuses the request for what it contains: with [ErrNoSpace], [ErrTooManyOps],
// [ErrTooLarge], [ErrLeaseNotFound] or [ErrPermissionDenied]. The writes of [Tx.StageLate] are then built again.
//
// After [ErrUncertain], calling Commit again resends the same request. That is safe only if a guard must fail once the
// first request has been applied. Unless the second request is evaluated, its error is also ErrUncertain, because it says
// nothing about the first.
func (tx *Tx) Commit(ctx context.Context) (Revision, error) {
	r := tx.run
	switch {
	case tx.lent:
		return 0, errLent
	case !r.begun:
		return 0, errNotBegun
	case r.ended:
		return 0, errors.New("commit: transaction has ended")
	}
	for r.err == nil && len(r.before) > 0 {
		f := r.before[0]
		r.before = r.before[1:] // it has run when the commit is repeated
		if err := f(); err != nil {
			r.fail(err)
		}
	}
	rev, err := r.commitBegun(ctx)
	if errors.Is(err, ErrUncertain) {
		r.unsure = true
		return 0, err
	}
	refused := r.err == nil && errclass.IsRefusal(err)
	r.ended = !refused
	if r.unsure && err != nil && !errors.Is(err, ErrGuardFailed) && !errors.Is(err, ErrConflict) {
		r.ended = !refused && !errclass.Outage.Has(err)
		return 0, fmt.Errorf("%w: %w", ErrUncertain, err)
	}
	if err != nil {
		return 0, err
	}
	r.committed(rev)
	return rev, nil
}

func (r *txRun) commitBegun(ctx context.Context) (Revision, error) {
	switch {
	case r.stale && !errors.Is(r.err, ErrClusterChanged):
		return 0, fmt.Errorf("commit: %w", ErrConflict)
	case r.err != nil:
		return 0, r.err
	case r.pure():
		return r.rev, nil
	}
	resp, err := r.send(ctx, r.client.core, nil)
	if err != nil {
		return 0, err
	}
	rev, err := r.settle(resp, nil)
	if err == nil && rev == 0 {
		err = fmt.Errorf("commit: %w", ErrConflict)
	}
	return rev, err
}

// Len returns the number of operations staged so far, not counting those that BeforeCommit hooks will add. Servers
// limit this number (128 by default).
func (tx *Tx) Len() int { return len(tx.run.order) + len(tx.run.staged) + tx.run.late.declared }

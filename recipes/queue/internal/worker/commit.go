package worker

import (
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/producer"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// commit ends the job in its handler's transaction. If the job has not ended, err says why: after client.ErrConflict the
// handler may try again, and at most one of its transactions is executed. If it has, err is nil or ErrCancelled.
func (j *job) commit(a *Attempt) (ended bool, err error) {
	m := j.member
	guard, ops, ok := j.awaitGuard()
	if !ok {
		return false, ErrClaimLost
	}
	if result := j.encodeResult(a.Result, nil); result != nil {
		put := schema.Put(schema.ResultKey(j.item.Job), result)
		put.TTL = j.item.Result
		ops = append(ops, put)
	}
	leases := m.conf.Store.Leases
	if err := retry.Do(m.life.requests, func() error { return assignLeases(m.life.requests, leases, ops, false) }); err != nil {
		return j.txDone(scheduler.Refused, 0, schema.KV{}, schema.KV{}), err
	}
	a.tx.In(m.conf.Store.Client).Require(ErrClaimLost, store.Compares(guard)...)
	producer.StageEnd(a.tx, m.conf.Store, ops)
	a.tx.Drains()
	rev, resent, err := j.sendTx(a.tx)
	switch {
	case err == nil:
		j.txDone(scheduler.Committed, int64(rev), schema.KV{}, schema.KV{})
		return true, nil
	case resent, errors.Is(err, client.ErrGuardFailed) && errors.Is(err, ErrClaimLost):
		return j.resolveTx(err, resent)
	case errors.Is(err, client.ErrLeaseNotFound) && j.item.Result > 0 && !a.leaseReplaced:
		// The lease may be that of the result, and then the job is not at fault.
		if a.leaseReplaced = true; assignLeases(m.life.requests, leases, ops, true) == nil {
			err = fmt.Errorf("%w: %w", client.ErrConflict, err)
		}
	}
	return j.txDone(scheduler.Refused, 0, schema.KV{}, schema.KV{}), err
}

// awaitGuard waits until the job can end in a transaction, and returns the conditions and operations for that. txDone
// must follow, unless ok is false: the claim is lost.
func (j *job) awaitGuard() (guard []schema.Compare, ops []schema.Op, ok bool) {
	j.member.mailbox.await(func() bool {
		if j.claim.Over() || j.member.life.requests.Err() != nil {
			return true
		}
		guard, ops, ok = j.claim.TxGuard()
		return ok
	})
	return guard, ops, ok
}

// sendTx commits a transaction, again while it gets no response or the store is full. resent reports that a request
// without a response may have been executed.
func (j *job) sendTx(tx *client.Tx) (rev client.Revision, resent bool, err error) {
	prepared := false
	tx.BeforeCommit(func() error {
		prepared = true
		return nil
	})
	uncertain := func(err error) bool { return errors.Is(err, client.ErrUncertain) && !retry.Rejected(err) }
	send := func() error {
		return retry.While(j.member.life.requests, uncertain, func() (err error) {
			rev, err = tx.Commit(j.member.life.requests)
			resent = resent || errors.Is(err, client.ErrUncertain)
			return err
		})
	}
	err = send()
	if prepared && errors.Is(err, client.ErrNoSpace) { // otherwise a hook has failed, which ends the transaction
		j.repeat(err)
		err = attempt.AwaitSpace(j.ctx, j.repeat, send)
	}
	return rev, resent, err
}

// resolveTx finds out why the guard did not hold, or whether an earlier request of the transaction was executed.
func (j *job) resolveTx(commitErr error, resent bool) (ended bool, err error) {
	if resent {
		j.member.mailbox.call(j.claim.MarkTxResent)
		j.txResent = true
	}
	reads := []schema.Op{schema.Get(j.claim.JournalKey()), schema.Get(j.item.Key), schema.Get(schema.CancelKey(j.item.Job))}
	res, err := j.member.sender.read(schema.Txn{Then: reads})
	if err != nil {
		j.txDone(scheduler.Refused, 0, schema.KV{}, schema.KV{})
		return j.awaitFence(commitErr)
	}
	journal, item, cancelled := res.Results[0].First(), res.Results[1].First(), res.Results[2].First().Key != ""
	mayBeOwn := resent || j.txResent && !j.packed // an unpacked job's earlier transactions are not fenced
	switch {
	case !j.txDone(scheduler.Unguarded, res.Revision, journal, item):
		return j.awaitFence(commitErr)
	case !mayBeOwn || cancelled:
		return true, ErrCancelled // the job is gone, and not by a transaction of its handler
	}
	return true, nil
}

// awaitFence waits until no copy of a transaction that seems to have failed can change the journal. It returns commit's
// results, which are those of a success if a copy was executed meanwhile.
func (j *job) awaitFence(commitErr error) (ended bool, err error) {
	j.member.mailbox.await(func() (fenced bool) {
		fenced, ended = j.claim.TxFenced()
		return fenced || j.member.life.requests.Err() != nil
	})
	if ended {
		return true, nil
	}
	return false, commitErr
}

// txDone passes the outcome of the transaction to the scheduler, and returns whether the job has ended.
func (j *job) txDone(end scheduler.TxEnd, rev int64, journal, item schema.KV) (ended bool) {
	j.member.mailbox.call(func() { ended = j.claim.TxDone(end, rev, journal, item) })
	return ended
}

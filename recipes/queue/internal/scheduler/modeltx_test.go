package scheduler

import (
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// frozenKey must be missing for a handler's transaction. It comes and goes, so a condition that has failed can hold again.
const frozenKey = "frozen"

func (x *sim) setFrozen(frozen bool) {
	op := schema.Delete(frozenKey)
	if frozen {
		op = schema.Put(frozenKey, nil)
	}
	x.txn(schema.Txn{Then: []schema.Op{op}})
}

// hasEffect reports whether a transaction is a handler's.
func hasEffect(t schema.Txn) bool {
	return slices.ContainsFunc(t.Then, func(op schema.Op) bool {
		return strings.HasPrefix(op.Key, effectPrefix) || op.Txn != nil && hasEffect(*op.Txn)
	})
}

// commit tries to end a job in a transaction that has an effect, as package worker does. The handler's own condition is
// nested in the guard.
func (w *simWorker) commit(run *simRun) {
	guard, ops, ok := run.j.TxGuard()
	if !ok {
		return
	}
	w.seen.Txs++
	run.busy = true
	t := schema.Txn{If: guard, Then: append(ops, schema.Put(effectPrefix+run.it.Job, nil), *pageOf(run.it, schema.Succeeded))}
	w.planted.tamperWithTxn(&t)
	t.Then = []schema.Op{schema.Nest(schema.Txn{If: []schema.Compare{schema.Missing(frozenKey)}, Then: t.Then})}
	resent := false
	w.send(t, func() { resent = true }, func(a *schema.Response) {
		switch {
		case !w.up:
		case a.Succeeded && a.Results[0].Txn.Succeeded:
			w.afterTx(run, run.j.TxDone(Committed, a.Revision, schema.KV{}, schema.KV{}))
		case a.Succeeded && !resent:
			w.seen.Conflicts++
			w.afterTx(run, run.j.TxDone(Refused, 0, schema.KV{}, schema.KV{}))
		default:
			w.resolveTx(run, resent)
		}
	})
}

// resolveTx reads why the guard did not hold, or whether an earlier request was executed.
func (w *simWorker) resolveTx(run *simRun, resent bool) {
	if resent && w.planted != forgottenTx {
		run.j.MarkTxResent()
	}
	reads := schema.Txn{Then: []schema.Op{schema.Get(run.j.JournalKey()), schema.Get(run.j.claim.Key)}}
	w.send(reads, nil, func(a *schema.Response) {
		if !w.up {
			return
		}
		ended := run.j.TxDone(Unguarded, a.Revision, a.Results[0].First(), a.Results[1].First())
		if ended || !resent {
			w.afterTx(run, ended)
			return
		}
		run.fencing = true
	})
}

// awaitFence continues a run if its resent transaction is fenced.
func (w *simWorker) awaitFence(run *simRun) {
	if fenced, ended := run.j.TxFenced(); fenced {
		w.seen.Fences++
		run.fencing = false
		w.afterTx(run, ended)
	}
}

// afterTx forgets a job that has ended or is lost. Any other has its handler called again, with any result.
func (w *simWorker) afterTx(run *simRun, ended bool) {
	c := run.j.claim
	if ended && w.effects[run.it.Job] == 0 && !w.cancelled[run.it.Job] && w.m[c.Key].Create == c.Create {
		w.fail("job %s is reported as committed, but has had no effect", run.it.Job)
	}
	run.busy = false
	if ended || run.j.Over() {
		w.forget(run)
	}
	w.collect()
}

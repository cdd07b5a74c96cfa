package lock

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

const (
	// A run may start early by one part in earlyPart of the period. For a day, that covers daylight saving time.
	earlyPart = 10
	// A start that is barely due forgives one part in fadePart of the period; see runRecord.periodEnd.
	fadePart  = 1000
	periodMax = 10 * 365 * 24 * time.Hour
	// skewMax is the largest difference between the hosts' clocks that is not reported.
	skewMax = 10 * time.Second
	// restoreJump is how much a restore raises the revision by default, and what etcd recommends for it.
	restoreJump = 1_000_000_000
)

// OncePer returns the same lock, limited to one acquisition in each period across all processes. Further calls of Do,
// Acquire and TryAcquire return [ErrSkipped], without waiting for the holder. A waiter is skipped as soon as another
// run starts.
//
// The holder records its run in the key "<name>.once" before it starts. The run counts even if it fails or its process
// dies; delete that key to allow another. If the period is not positive, or is longer than ten years, every call
// returns [ErrPeriod].
//
// # When a run is due
//
// A period begins with the call that runs, not when that call gets the lock. It is not tied to a time of day, so there
// is no boundary that two hosts could fall on either side of.
//
// The next run may start a tenth of the period early: 2.4 hours for a daily job. Early starts do not add up, because an
// early run's period begins only when the current one ends. After a start that is 2 hours early, the next is thus due
// in 23.6 hours instead of 21.6; a few punctual starts restore the full tolerance. A caller that tries constantly runs
// about once a period: on average, its gaps are shorter by at most its polling interval plus a thousandth of the
// period.
//
//   - A schedule's gaps vary by more than a tenth: pass the shortest, such as 672 hours for a month.
//   - A run starts late, or by hand: its period begins then. A scheduled start more than a tenth before the end of that
//     period is skipped.
//   - A run outlasts its period: the next period's callers wait for the lock, and one of them runs. The wait does not
//     move later periods.
//   - The period changes: the shorter one applies until the next run.
//
// # Failures and clocks
//
// The time since a run is taken from the hosts' clocks, and corrected to within two seconds by a lease of the cluster.
//
//   - A host's clock is wrong, even by years: no effect, except for a warning in the log and [SkippedError.Skew].
//   - A clock is wrong and the cluster's leader has changed since the run: a host that is ahead of the last runner can
//     run early, once. One that is behind waits at most until a period after that change.
//   - A response is lost: the record is written again until its outcome is known, and the run counts once.
//   - The call fails before the run starts: the record is removed, in the background if necessary, and the client's
//     next call waits for that. If the removal is unconfirmed, the error says that the period may be left without a
//     run.
//   - The cluster is re-created or restored: runs that it does not know of do not count. For the others, a restore acts
//     like a change of leader. If etcd restores it and adds less than 1,000,000,000 to the revision, the period may
//     start again instead.
//
// # With other calls and options
//
//   - TryAcquire returns [ErrHeld] if a run is due but the lock is held, as by the last period's run or by a host that
//     is just starting. The call does not use up the period.
//   - With [WithDelay], a due run waits for the delay. A skipped caller does not.
//   - With [WithReentrant], a nested call with a period is skipped like any other. One without a period shares the
//     lock.
//   - Skipped callers see the [WithOwner] of the run. A restart with the same owner is skipped too.
//   - [WithSession] and [WithInfo] apply to the lock as usual. The record outlives the session.
//   - Callers without OncePer, including etcd's clients, use the same lock, but neither count nor are skipped.
func (l *Lock) OncePer(period time.Duration) *Lock {
	return &Lock{target: l.target, once: &once{target: l.target, key: l.Name() + layout.OnceSuffix, period: period}}
}

// once limits a lock to one acquisition in each period. Immutable.
type once struct {
	target *target
	key    string
	period time.Duration
}

// runRecord is the value of "<name>.once": the last run. The key's own lease lasts for Period, plus Early if that is
// positive.
type runRecord struct {
	Owner  string        `json:"owner"`
	At     time.Time     `json:"at"` // by the owner's clock
	Period time.Duration `json:"period"`
	Early  time.Duration `json:"early,omitempty"` // from At to the beginning of its period; negative after a wait
	Term   uint64        `json:"term"`            // of the cluster's leader that counts the lease down
}

// errStillDue ends an attempt when another caller has recorded the run of an earlier period.
var errStillDue = errors.New("a run is still due")

// onceCall is one acquisition of a lock with a period.
type onceCall struct {
	*once
	called    time.Time
	seen      client.Revision // at which a run was found to be due
	periodEnd time.Time       // of the last run; zero without one
}

// acquire gets the lock with take and records the run, unless the period has had one.
func (o *once) acquire(ctx context.Context, take func(context.Context) (*hold, error)) (*hold, error) {
	call := &onceCall{once: o, called: time.Now()}
	for {
		if h, err := call.attempt(ctx, take); !errors.Is(err, errStillDue) {
			return h, err
		}
	}
}

func (o *onceCall) attempt(ctx context.Context, take func(context.Context) (*hold, error)) (*hold, error) {
	if err := o.target.scope.Settle(ctx); err != nil { // an earlier call may be removing its record
		return nil, o.target.wrap(err)
	}
	if err := retry.Do(ctx, func() error { return o.check(ctx) }); err != nil {
		return nil, o.target.wrap(err)
	}
	h, err := o.await(ctx, take)
	if err != nil {
		return nil, err
	}
	lease, err := o.record(ctx, h)
	if err == nil {
		h.runLease.Store(int64(lease))
		return h, nil
	}
	if !o.undo(ctx, h, lease) && errors.Is(err, client.ErrUncertain) {
		err = fmt.Errorf("%w; if the run's record cannot be removed in the background, the run may count although it has not started: "+
			"delete key %q to allow another", err, o.key)
	}
	return nil, o.target.wrap(retry.NotApplied(err))
}

// undo removes the record of a run that does not start, and releases the lock. It reports whether the record is known to
// be gone. It waits as a request does, and continues in the background, also beyond the session.
func (o *once) undo(ctx context.Context, h *hold, lease client.LeaseID) (removed bool) {
	handle := h.handle(ctx, o.target)
	last := handle.end == nil || handle.last() // a reentrant call may share the lock with its caller
	var revoked error
	task := o.target.scope.Start(func(life context.Context) {
		if lease != 0 {
			revoked = o.revoke(life, lease)
		}
		if last {
			h.claim.Discard()
		}
	})
	if task.Wait(ctx) != nil {
		return lease == 0
	}
	return revoked == nil || errors.Is(revoked, client.ErrLeaseNotFound)
}

// forget removes the record of the run under h, for a Do that could not call its function.
func (o *once) forget(ctx context.Context, h *hold) {
	lease := client.LeaseID(h.runLease.Load())
	_ = o.target.scope.Start(func(life context.Context) { _ = o.revoke(life, lease) }).Wait(ctx) // Do reports the loss
}

// revoke deletes a record by revoking its lease, which also stops a write that is still in transit.
func (o *once) revoke(ctx context.Context, lease client.LeaseID) error {
	return retry.Do(ctx, func() error { return o.target.client.Revoke(ctx, lease) })
}

// check returns a [*SkippedError] if no run is due. Otherwise it sets seen and periodEnd.
func (o *onceCall) check(ctx context.Context) error {
	if o.target.err != nil {
		return o.target.err
	}
	if o.period <= 0 || o.period > periodMax {
		return fmt.Errorf("%w: %v; it must be positive and at most ten years", ErrPeriod, o.period)
	}
	res, err := o.target.client.Get(ctx, o.key)
	if err != nil {
		return err
	}
	o.seen = res.Revision
	o.periodEnd = time.Time{}
	if len(res.KVs) == 0 {
		return nil
	}
	last, err := o.decode(res.KVs[0])
	if err != nil {
		return err
	}
	// A lease that is not found has just expired, or is new to a lagging etcd. The wall clock tells which.
	lease, err := o.target.client.TimeToLive(ctx, res.KVs[0].Lease)
	if err != nil && !errors.Is(err, client.ErrLeaseNotFound) {
		return err
	}
	if res.Revision-res.KVs[0].ModRevision >= restoreJump {
		lease.Term = 0 // a restored cluster starts its leases and its terms again, so an equal term is another leader's
	}
	now := time.Now()
	elapsed := last.elapsed(now, lease)
	skipped := o.skipped(last, elapsed)
	if skew := last.At.Sub(now.Add(-elapsed)); skew.Abs() > skewMax {
		skipped.Skew = skew.Round(time.Second)
		log := lockRecipe.For(o.target.client, o.target.title()).Log
		log.Warn("the time of a lock's last run is wrong; check the hosts' clocks", "owner", last.Owner, "at", last.At, "skew", skipped.Skew)
	}
	if skipped.Remaining > 0 {
		return skipped
	}
	o.periodEnd = now.Add(last.periodEnd(elapsed) - elapsed)
	return nil
}

// decode returns the record in kv. If the period has changed, the shorter one applies.
func (o *once) decode(kv client.KV) (runRecord, error) {
	var r runRecord
	if json.Unmarshal(kv.Value, &r) != nil || r.Period <= 0 || kv.Lease == 0 {
		return r, fmt.Errorf("%w: key %q is not a leased record of a run; delete it, or use another name", ErrConflict, kv.Key)
	}
	r.Period = min(r.Period, o.period)
	r.Early = min(r.Early, r.Period/earlyPart)
	return r, nil
}

// elapsed returns the time since the run: that of the wall clocks, corrected to what the record's lease allows. A lease
// is counted in whole seconds, and starts again under each new leader, so it is an upper bound only within one term.
func (r runRecord) elapsed(now time.Time, lease client.LeaseInfo) time.Duration {
	elapsed, counted := now.Sub(r.At), lease.Granted-lease.TTL
	if lease.Term != 0 && lease.Term == r.Term {
		elapsed = min(elapsed, counted+time.Second)
	}
	return max(elapsed, counted-time.Second, 0)
}

// due returns the time from At until the next run may start.
func (r runRecord) due() time.Duration { return r.Early + r.Period - r.Period/earlyPart }

// periodEnd returns the time from At to the end of the run's period, for a next run that starts after elapsed.
//
// Early keeps a caller that polls from running every nine tenths of a period. Carried forward in full, it would also use up
// the tolerance of punctual starts forever after one late start. So the time by which the next run could have started
// sooner is deducted from it: little for a caller that polls, and twice as much in each period for a punctual one.
func (r runRecord) periodEnd(elapsed time.Duration) time.Duration {
	forgiven := min(max(r.Early, 0), elapsed-r.due()+r.Period/fadePart)
	return r.Early - forgiven + r.Period
}

func (o *once) skipped(last runRecord, elapsed time.Duration) *SkippedError {
	return &SkippedError{Name: o.target.title(), Owner: last.Owner, Started: last.At, Remaining: last.due() - elapsed}
}

// overtaken returns the error for a run that another caller has just recorded in kv: errStillDue if that caller has waited
// so long that this call belongs to the next period.
func (o *onceCall) overtaken(kv client.KV) error {
	last, err := o.decode(kv)
	if err != nil {
		return err
	}
	if last.due()+time.Since(o.called) <= 0 {
		return errStillDue
	}
	skipped := o.skipped(last, 0)
	skipped.Remaining = max(skipped.Remaining, 0)
	return skipped
}

// await calls take, and ends its wait if a run is recorded after the revision seen.
func (o *onceCall) await(ctx context.Context, take func(context.Context) (*hold, error)) (*hold, error) {
	waiting, cancel := context.WithCancel(ctx)
	var overtaken error
	var watcher sync.WaitGroup
	watcher.Go(func() {
		for ev, err := range o.target.client.Watch(waiting, o.key, client.FromRevision(o.seen+1), client.WithoutDeletes()) {
			if err == nil { // without the watch, record finds the run
				overtaken = o.overtaken(ev.KV)
				cancel()
			}
			return
		}
	})
	h, err := take(waiting)
	cancel()
	watcher.Wait()
	if err != nil && overtaken != nil {
		return nil, o.target.wrap(overtaken)
	}
	return h, err
}

// early returns the time from now to the beginning of the run's period. That is the call, or the end of the last period if
// that is later. Periods that have passed entirely during the wait for the lock are not made up.
func (o *onceCall) early(now time.Time) time.Duration {
	begin := o.called
	if o.periodEnd.After(begin) {
		begin = o.periodEnd
	}
	return begin.Sub(now) % o.period
}

// record writes the run of the holder h, unless another was recorded after the revision seen. It returns the lease that
// it has granted, also with an error.
func (o *onceCall) record(ctx context.Context, h *hold) (client.LeaseID, error) {
	ctx, cancel := ctxjoin.WithCancelCause(client.WithReserve(ctx), h.claim.Context())
	defer cancel(nil)
	c, now := o.target.client, time.Now()
	run := runRecord{Owner: h.record.Owner, At: now.UTC(), Period: o.period, Early: o.early(now)}
	var lease, counter client.LeaseInfo
	err := retry.Do(ctx, func() (err error) {
		lease, err = c.Grant(ctx, max(run.Early, 0)+run.Period)
		return err
	})
	if err != nil {
		return 0, err
	}
	err = retry.Do(ctx, func() (err error) {
		counter, err = c.TimeToLive(ctx, lease.ID)
		return err
	})
	if err != nil {
		return lease.ID, err
	}
	run.Term = counter.Term
	value, err := json.Marshal(run)
	if err != nil {
		return lease.ID, err
	}
	var res *client.TxnResult
	err = retry.Do(ctx, func() (err error) { // a repeat finds the first attempt's record, and knows it by its lease
		res, err = h.claim.Txn().If(client.ModRevision(o.key).Less(o.seen+1)).
			Then(client.OpGet(o.key), client.OpPut(o.key, value, client.WithLease(lease.ID))).
			Else(client.OpGet(o.key)).Commit(ctx)
		return err
	})
	if err != nil {
		return lease.ID, err
	}
	for _, kv := range res.Results[0].Get.KVs {
		if res.Succeeded { // kv's lease is empty now, and would never expire if leaders change more often than the period
			_ = c.Go(func(ctx context.Context) { _ = c.Revoke(ctx, kv.Lease) })
		} else if kv.Lease != lease.ID {
			return lease.ID, o.overtaken(kv)
		}
	}
	return lease.ID, nil
}

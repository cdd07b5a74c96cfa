package barrier

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/giveup"
	"github.com/latchkey-go/latchkey/recipes/internal/holder"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/naming"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// exit is the work that the first call of Leave or Fail starts. Later calls wait for the same work.
type exit struct {
	once sync.Once
	task *lifecycle.Task // the writes; set in once
	done chan struct{}   // closed after the writes and, if the member has finished, the end of the phase
	err  error           // of finishing or failing; readable when done is closed
}

// beginExit ends the membership unless an earlier call has, and returns the state after that.
func (m *member) beginExit(e exitRequested) memberState {
	m.exit.once.Do(func() {
		s := m.apply(e)
		m.exit.task = m.scope.Start(func(context.Context) { m.writeExit(s) })
		m.releaseHold() // after Start, so that Close does not pass between the two
	})
	return m.snapshot()
}

// writeExit tells the other members of the exit in s.
func (m *member) writeExit(s memberState) {
	if s.exit == finished {
		m.writeFinish(s.wait.phase)
		return
	}
	defer close(m.exit.done)
	if own := new(BrokenError); s.exit == failed && errors.As(s.ended, &own) {
		m.exit.err = m.writeFailure(own.Reason)
	}
	returned := m.runningAction()
	if returned == nil {
		m.removeAfter(s.exit)
		return
	}
	m.scope.Abandon(func(context.Context) { // the caller may be the action, so it must not wait for this
		m.awaitAction(returned, s.exit)
		m.removeAfter(s.exit)
	})
}

// removeAfter removes a member that has not finished.
func (m *member) removeAfter(kind exitKind) {
	if kind == left {
		m.remove(m.watch.keys.left)
		return
	}
	m.removeAsLost() // inside a double barrier, an orderly exit would tell the others that the work is done
}

// requestExit is beginExit as a request, which waits for the writes.
func (m *member) requestExit(ctx context.Context, e exitRequested) (memberState, error) {
	ctx, cancel := lifecycle.GivingUp(ctx, m.ctx, m.watch.client)
	defer cancel()
	s := m.beginExit(e)
	return s, m.exit.task.Wait(ctx)
}

// leave removes the member, and returns why it had ended before, if it had.
func (m *member) leave(ctx context.Context) error {
	if err := m.failIfPanicking(ctx); err != nil {
		return err
	}
	s, err := m.requestExit(ctx, exitRequested{kind: left, reason: ErrLeft})
	if err == nil && s.exit != left {
		err = s.ended
	}
	if err != nil {
		return fmt.Errorf("leave barrier %q: %w", m.watch.name, err)
	}
	return nil
}

// finish arrives inside a double barrier, and waits for the other members.
func (m *member) finish(ctx context.Context) error {
	if err := m.failIfPanicking(ctx); err != nil {
		return err
	}
	if holder.EndsWith(ctx, m.ctx) {
		m.keepContext()
	}
	ctx, cancel := giveup.Beyond(ctx, m.ctx)
	defer cancel()
	s := m.beginExit(exitRequested{kind: finished, reason: ErrLeft})
	select {
	case <-m.exit.done:
	case <-ctx.Done():
		m.exit.task.Abandon()
		return markUncertain(retry.GaveUp(ctx, m.watch.client))
	}
	if s.exit != finished {
		return s.ended
	}
	return m.exit.err
}

// keepContext keeps the context of a member that leaves until its phase is over. A context that derives from it would
// otherwise end at once, and could no longer pass on a signal to the wait.
func (m *member) keepContext() {
	m.watch.mu.Lock()
	defer m.watch.mu.Unlock()
	m.keepsContext = true
}

// writeFinish writes the arrival of a finished member. The wait for the others is no cleanup, which later calls and
// Client.Close would wait for, so it has a goroutine of its own.
func (m *member) writeFinish(phase uint64) {
	a := pendingArrival{phase: phase}
	_, err := m.arrive(m.watch.session.Context(), &a)
	conclude := func() {
		defer close(m.exit.done)
		m.exit.err = m.awaitOthers(a, err)
		m.cancel(ErrLeft) // after keepContext
	}
	if m.watch.spawn(conclude) != nil {
		conclude() // the session has ended, so this returns at once
	}
}

// awaitOthers returns how the phase ends for a finished member whose arrival has returned err.
func (m *member) awaitOthers(a pendingArrival, err error) error {
	sw := m.watch
	var w phaseWait
	if err == nil {
		w, err = m.await(sw.session.Context())
	}
	if err == nil {
		err = sw.verdict(w.next.rec, w.phase) // this process may have missed the record that broke it
	}
	if err == nil {
		m.detach() // the end of the phase has deleted its keys
		return nil
	}
	if ended := sw.session.Err(); ended != nil {
		err = sw.lost(ended)
	}
	if a.sent && errors.Is(err, ErrLost) {
		err = markUncertain(err)
	}
	m.remove(sw.keys.left)
	return err
}

// fail breaks the phase and removes the member.
func (m *member) fail(ctx context.Context, cause error) error {
	reason := fmt.Sprintf("member %q failed", m.name)
	if cause != nil {
		reason = fmt.Sprintf("%s: %v", reason, cause)
	}
	own := &BrokenError{Name: m.watch.name, Reason: naming.Truncate(reason, reasonBytesMax)}
	if v, _ := m.watch.current(); v.rec != nil {
		own.Generation = v.rec.generation()
	}
	s, err := m.requestExit(ctx, exitRequested{kind: failed, reason: own})
	switch {
	case err != nil:
	case s.exit == failed:
		err = m.exit.err
	default:
		err = s.ended
	}
	if err != nil {
		return fmt.Errorf("fail barrier %q: %w", m.watch.name, err)
	}
	return nil
}

// writeFailure breaks the current phase, provided that the member still has its key. The other members wait for this, so
// it is repeated after any error until the session ends.
func (m *member) writeFailure(reason string) error {
	sw := m.watch
	ctx := sw.session.Context()
	var result error
	uncertain := false
	err := retry.Always(ctx, nil, func() error {
		for {
			rec, rev, exists, err := m.readOwn(ctx)
			switch {
			case err != nil:
				return err
			case rec != nil && rec.Broken != nil && rec.Broken.Reason == reason:
				return nil
			case !exists:
				result = sw.deleted()
				return nil
			case rec == nil:
				result = &BrokenError{Name: sw.name, Reason: reasonDeleted}
				return nil
			case rec.Broken != nil:
				result = &BrokenError{Name: sw.name, Generation: rec.generation(), Reason: rec.Broken.Reason, Action: rec.Broken.Action}
				return nil
			}
			rec.Acting = nil
			rec.Broken = &broken{Reason: reason}
			done, err := sw.decide(ctx, &view{rev: rev}, rec, []client.Compare{m.keyExists()})
			uncertain = uncertain || errors.Is(err, client.ErrUncertain)
			if done || err != nil {
				return err
			}
		}
	})
	if ended := sw.session.Err(); err != nil && ended != nil {
		result = sw.lost(ended)
	} else if err != nil {
		result = err
	}
	if uncertain {
		return markUncertain(result)
	}
	return result
}

// readOwn reads the record, its revision, and whether the member's key exists. rec is nil if there is no valid record.
func (m *member) readOwn(ctx context.Context) (rec *record, rev client.Revision, exists bool, err error) {
	sw := m.watch
	get := client.OpGet(sw.keys.record)
	res, err := sw.txn().If(m.keyExists()).Then(get).Else(get).Commit(ctx)
	if err != nil {
		return nil, 0, false, err
	}
	for _, kv := range res.Results[0].Get.KVs {
		rec, _ = recordOf(sw.name, kv) // the watch reports an invalid one
		rev = kv.ModRevision
	}
	return rec, rev, res.Succeeded, nil
}

// undoJoin removes a member that its caller never got. If a double barrier has started with it, the others rely on it to do
// its share of the work, so it is reserved for a repeated call.
func (m *member) undoJoin() {
	m.releaseHold()
	if m.watch.id.terms.Recipe != double {
		m.apply(exitRequested{kind: left, reason: ErrLeft}) // so that it is not chosen to run the action
	}
	if !m.withdraw() && !m.reserve() {
		m.removeAsLost()
	}
}

// removeAsLost removes the member so that the loss policy applies.
func (m *member) removeAsLost() {
	if m.watch.id.terms.OnLoss == Wait { // which treats a loss like an orderly exit
		m.remove(m.watch.keys.left)
		return
	}
	m.remove(m.watch.keys.gaveUp)
}

// withdraw removes a joining member without any effect on the others. It returns false, and removes nothing, if a double
// barrier has started with that member.
func (m *member) withdraw() bool {
	sw := m.watch
	counters := []string{sw.keys.left}
	if sw.id.terms.countsWithdrawals() {
		counters = append(counters, sw.keys.withdrawn)
	}
	if sw.id.terms.Recipe != double || m.snapshot().created == 0 {
		m.remove(counters...)
		return true
	}
	ctx := sw.session.Context()
	v, _ := sw.current()
	rec, rev := v.rec, v.rev
	started := false
	err := retry.Always(ctx, nil, func() error { // fails only with the session
		for {
			started = rec != nil && rec.inside() && rec.Trip != nil && m.index(rec.Trip) >= 0
			if started {
				return nil
			}
			res, err := sw.txn().If(m.keyExists(), client.ModRevision(sw.keys.record).Equal(rev)).Then(m.removal(counters)...).Commit(ctx)
			if err != nil || res.Succeeded {
				return err
			}
			var exists bool
			if rec, rev, exists, err = m.readOwn(ctx); err != nil || !exists {
				return err
			}
		}
	})
	if err != nil {
		m.deleteFinished()
	}
	if !started {
		m.detach()
	}
	return !started
}

// remove deletes the member's keys and increments the counters. The other members would wait for it forever, so it is
// repeated after any error until the session ends.
func (m *member) remove(counters ...string) {
	defer m.detach()
	if m.snapshot().created == 0 {
		return
	}
	ctx := m.watch.session.LeaseContext()
	err := retry.Always(ctx, nil, func() error { // fails only with the session
		_, err := m.watch.txn().If(m.keyExists()).Then(m.removal(counters)...).Commit(ctx)
		return err
	})
	if err != nil {
		m.deleteFinished()
	}
}

// deleteFinished deletes the leased keys of a member whose session has ended, once its action has returned. The other members
// see a loss.
func (m *member) deleteFinished() {
	sw := m.watch
	_ = sw.client.Go(func(life context.Context) { // fails only after Close
		if returned := m.runningAction(); returned != nil {
			select {
			case <-returned:
			case <-life.Done():
				return
			}
		}
		lifecycle.DeleteFinished(sw.client, sw.session, client.OpDelete(m.key), client.OpDelete(m.arrivalKey))
	})
}

// removal returns the writes of remove.
func (m *member) removal(counters []string) []client.Op {
	ops := []client.Op{client.OpDelete(m.key), client.OpDelete(m.arrivalKey), client.OpDelete(m.watch.keys.finished + m.id)}
	for _, key := range counters {
		ops = append(ops, client.OpPut(key, []byte(m.id)))
	}
	return ops
}

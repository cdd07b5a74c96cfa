package barrier

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/forever"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// member is one member of a barrier in this process, from before its key is created until the key is known to be gone. It
// sends the requests, and turns their results into events for its memberState.
type member struct {
	watch      *sharedWatch
	scope      lifecycle.Scope
	id         string // "<lease>.<n>"; never used for another member
	key        string
	arrivalKey string
	name       string
	act        Action // nil if the barrier has none

	ctx    context.Context // its cause is state.ended
	cancel context.CancelCauseFunc
	exit   exit

	// Protected by watch.mu.
	state          memberState
	waitOver       chan struct{}   // closed when the open wait ends; nil while no goroutine needs it
	actionReturned <-chan struct{} // closed when its latest action has returned; nil before the first
	reservation    *time.Timer     // runs while the member is reserved; nil if it never was
	release        func()          // of Session.Hold; set while the program has the handle and the key exists
	keepsContext   bool            // ErrLeft does not end ctx yet; see keepContext
}

// newMember returns a member that has no key yet, and waits for the end of a phase.
func (sw *sharedWatch) newMember(ctx context.Context, b *base, phase uint64) *member {
	id := layout.NumberedID(int64(sw.session.ID()), lastID.Add(1))
	m := &member{
		watch: sw.retain(), scope: b.scope(), id: id, key: sw.keys.members + id, arrivalKey: sw.keys.arrivals + id,
		name: b.opts.name, act: b.opts.action, exit: exit{done: make(chan struct{})},
	}
	m.ctx, m.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	sw.mu.Lock()
	defer sw.mu.Unlock()
	sw.members[id] = m
	m.state = memberState{barrier: sw.name, seen: sw.seen, due: phase}
	if err := context.Cause(sw.ctx); err != nil {
		m.applyLocked(watchFailed{err})
	}
	m.applyLocked(waitBegan{phase})
	return m
}

// hold makes Close give the member its stop time, until the program gives it up or its key is gone. A member of a broken
// barrier still counts, because the next generation waits only for its key.
func (m *member) hold() error {
	sw := m.watch
	sw.mu.Lock()
	defer sw.mu.Unlock()
	if m.state.keyGone {
		return nil
	}
	release, err := sw.session.Hold()
	if err != nil {
		return sw.lost(err)
	}
	m.release = release
	return nil
}

// releaseHold undoes hold. It may be called again.
func (m *member) releaseHold() {
	m.watch.mu.Lock()
	defer m.watch.mu.Unlock()
	if m.release != nil {
		m.release()
		m.release = nil
	}
}

// detach removes the member from the shared watch, so that it gets no more events. It may be called again.
func (m *member) detach() {
	m.releaseHold()
	sw := m.watch
	sw.mu.Lock()
	_, attached := sw.members[m.id]
	delete(sw.members, m.id)
	sw.mu.Unlock()
	if attached {
		sw.release()
	}
}

// apply applies an event, and returns the new state.
func (m *member) apply(e event) memberState {
	m.watch.mu.Lock()
	defer m.watch.mu.Unlock()
	m.applyLocked(e)
	return m.state
}

// applyLocked applies an event, and passes the result on to the member's context and to the goroutines in await.
func (m *member) applyLocked(e event) {
	m.state = apply(m.state, e)
	postponed := m.keepsContext && errors.Is(m.state.ended, ErrLeft)
	if m.state.ended != nil && !postponed {
		m.cancel(m.state.ended)
	}
	if m.waitOver != nil && !m.state.wait.open() {
		close(m.waitOver)
		m.waitOver = nil
	}
}

func (m *member) snapshot() memberState {
	m.watch.mu.Lock()
	defer m.watch.mu.Unlock()
	return m.state
}

// await returns the member's wait when it is over. One goroutine at a time may begin a wait and call await.
func (m *member) await(ctx context.Context) (phaseWait, error) {
	m.watch.mu.Lock()
	if m.waitOver == nil && m.state.wait.open() {
		m.waitOver = make(chan struct{})
	}
	over := m.waitOver
	m.watch.mu.Unlock()
	if over != nil {
		select {
		case <-over:
		case <-ctx.Done():
			return phaseWait{}, retry.GaveUp(ctx, m.watch.client)
		}
	}
	w := m.snapshot().wait
	return w, w.err
}

// errMoved means that the record has changed since it was read, or has to change first.
var errMoved = errors.New("barrier has moved on")

// create creates the member's key and returns the view at that revision. It returns errMoved if the record is no longer
// that of v, or if the counters are those of a run whose members are all gone.
//
// The request lasts as long as the session, because a caller that gives up still needs its outcome to undo it.
// [client.ExactlyOnce] resolves a lost response, and keeps a late request from creating a member that no process has.
func (m *member) create(v view) (view, error) {
	sw := m.watch
	ctx, cancel := context.WithTimeout(sw.session.Context(), forever.Duration) // without a deadline, RequestTimeout applies
	defer cancel()
	runs := 0
	var creation *client.Staged
	var staged []*client.Staged
	var created client.Revision
	err := sw.client.Update(ctx, func(tx *client.Tx) error {
		runs++
		if runs > 1 {
			return errMoved
		}
		if sw.client.Epoch() != sw.epoch {
			return client.ErrClusterChanged
		}
		tx.If(client.ModRevision(sw.keys.record).Equal(v.rev))
		creation = tx.Stage(m.creation())
		for _, op := range sw.counts() {
			staged = append(staged, tx.Stage(op))
		}
		tx.AfterCommit(func(rev client.Revision) { created = rev })
		return nil
	}, client.ExactlyOnce())
	switch {
	case errors.Is(err, client.ErrUncertain):
		created, err = m.findKey(ctx, err)
	case err != nil:
	case creation.Result().Txn == nil: // the response was lost
		created, err = m.findKey(ctx, errMoved)
	case creation.Result().Txn.Succeeded:
		err = errMoved
	}
	if err != nil {
		return view{}, err
	}
	m.apply(keyCreated{at: created, reason: sw.deleted()})
	results := make([]client.OpResult, len(staged))
	for i, s := range staged {
		results[i] = s.Result()
		if results[i].Get == nil {
			return sw.read(sw.ctx, countsOnly) // the write succeeded but its response was lost; read the counts again
		}
	}
	after := view{rec: v.rec, rev: v.rev, at: created}
	sw.count(&after, results)
	return after, nil
}

// creation returns the writes of create. They are skipped after the end of a run, until its counters are deleted.
func (m *member) creation() client.Op {
	sw := m.watch
	runHasEnded := []client.Compare{client.Exists(sw.keys.joined), client.Missing(sw.keys.members, client.Prefix())}
	return client.OpTxn(runHasEnded, nil, []client.Op{
		client.OpPut(m.key, m.value(), client.WithLease(sw.session.ID())),
		client.OpPut(sw.keys.joined, []byte(m.id)),
	})
}

// findKey returns the create revision of the member's key, or missing if there is none. The other members would wait for a
// key that no process has, so the read is repeated after any error until ctx ends.
//
// The marker of ExactlyOnce belongs to the client's default session. If that is lost, the request can no longer be applied,
// but a key that it has created lives on with the member's session, which may be another.
func (m *member) findKey(ctx context.Context, missing error) (client.Revision, error) {
	var res *client.GetResult
	err := retry.Always(ctx, nil, func() (err error) {
		res, err = m.watch.client.Get(ctx, m.key)
		return err
	})
	if err != nil {
		return 0, markUncertain(err)
	}
	if len(res.KVs) == 0 {
		return 0, missing
	}
	return res.KVs[0].CreateRevision, nil
}

// pendingArrival is an arrival that has not been reported to the caller. It belongs to the goroutine that arrives.
type pendingArrival struct {
	phase uint64
	sent  bool // it was or may have been written
}

// arrive writes the member's arrival, and completes the phase if it is the last. It returns false if the phase is over or
// broken. A repeated or late request does no harm: it compares the record's revision and the member's key.
func (m *member) arrive(ctx context.Context, a *pendingArrival) (arrived bool, err error) {
	ctx, cancel := m.watch.bind(ctx)
	defer cancel()
	var lost error
	err = retry.Loop(ctx, m.watch.logNoSpace, func() (err error) {
		for arrived, err = m.tryArrive(ctx, a); errors.Is(err, errMoved); {
			arrived, err = m.tryArrive(ctx, a)
		}
		if errors.Is(err, ErrLost) {
			lost = err
			return nil // however transient its reason
		}
		return err
	})
	if err != nil && ctx.Err() != nil {
		m.watch.settleLater() // the arrival may have been applied, and completed the phase
	}
	if err != nil && m.watch.ctx.Err() != nil {
		lost = context.Cause(m.watch.ctx)
	}
	return arrived, cmp.Or(lost, err)
}

// tryArrive is one attempt of arrive. It returns errMoved if the record has changed.
func (m *member) tryArrive(ctx context.Context, a *pendingArrival) (bool, error) {
	sw := m.watch
	v, _ := sw.current()
	if v.rec == nil || v.rec.Phase != a.phase || v.rec.Broken != nil {
		return false, nil // the watch has ended the wait, or is about to
	}
	writes := []client.Op{client.OpPut(m.arrivalKey, m.value(), client.WithLease(sw.session.ID()))}
	if v.rec.inside() && v.rec.OnLoss == Break {
		writes = append(writes, client.OpPut(sw.keys.finished+m.id, nil))
	}
	res, err := sw.txn().
		If(client.ModRevision(sw.keys.record).Equal(v.rev), m.keyExists()).
		Then(writes...).Then(sw.counts()...).
		Else(client.OpGet(m.key, client.CountOnly())).
		Commit(ctx)
	a.sent = a.sent || errors.Is(err, client.ErrUncertain) || err == nil && res.Succeeded
	switch {
	case errors.Is(err, client.ErrLeaseNotFound):
		sw.session.Doubt() // so that the next call gets a new session
		return false, sw.lost(client.ErrSessionRevoked)
	case err != nil:
		return false, err
	case res.Succeeded:
		after := view{rec: v.rec, rev: v.rev, at: res.Revision}
		sw.count(&after, res.Results[len(writes):])
		if sw.settleWithin(ctx, &after) != nil {
			sw.settleLater() // the other members wait for the step
		}
		return true, nil
	}
	// If the phase is over, a missing key is no loss: an earlier attempt was applied, and the phase's end deleted the key.
	now, err := sw.read(ctx, countsOnly)
	switch {
	case err != nil:
		return false, err
	case sw.session.Err() != nil: // as after a restore, when the revisions of views mean nothing
		return false, sw.lost(sw.session.Err())
	case res.Results[0].Get.Count == 0 && now.rec != nil && now.rec.Phase == a.phase:
		return false, sw.deleted()
	}
	return false, errMoved
}

// value returns the value of the member's keys.
func (m *member) value() []byte {
	b, err := json.Marshal(memberValue{Name: m.name})
	if err != nil {
		panic(fmt.Sprintf("barrier: encode name %q: %v", m.name, err)) // a string
	}
	return b
}

// phase returns the phase of the newest known record. If that is deleted or broken, it waits for the watch to end the member.
func (m *member) phase(ctx context.Context) (uint64, error) {
	for {
		v, changed := m.watch.current()
		switch {
		case m.ctx.Err() != nil:
			return 0, context.Cause(m.ctx)
		case v.rec != nil && v.rec.Broken == nil:
			return v.rec.Phase, nil
		}
		select {
		case <-changed:
		case <-m.ctx.Done():
		case <-ctx.Done():
			return 0, retry.Why(ctx)
		}
	}
}

// roster is the member list of a trip, indexed once for all members of a process.
type roster struct {
	trip  *trip
	names []string
	index map[string]int // by id
}

func (sw *sharedWatch) rosterOf(t *trip) roster {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	if sw.roster.trip != t {
		sw.roster = roster{trip: t, names: make([]string, len(t.Members)), index: make(map[string]int, len(t.Members))}
		for i, p := range t.Members {
			sw.roster.names[i] = p.Name
			sw.roster.index[p.ID] = i
		}
	}
	return sw.roster
}

// index returns the member's position in a trip, or -1.
func (m *member) index(t *trip) int {
	if i, ok := m.watch.rosterOf(t).index[m.id]; ok {
		return i
	}
	return -1
}

// keyExists returns the condition that the member's key has not been deleted.
func (m *member) keyExists() client.Compare {
	return client.CreateRevision(m.key).Equal(m.snapshot().created)
}

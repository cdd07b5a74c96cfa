package barrier

import (
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/fence"
)

// tracker is what one session knows of a barrier: the record, its own members, and the action that one of them runs. It
// sends no requests, and waits for nothing but its lock.
//
// It gets records in two ways:
//
//	a response ──► learn ───► latest
//	the watch ───► observe ─► latest, seen, the action, each member, changed
//
// Invariants:
//
//  1. latest is replaced only by a view of a later revision. It can be ahead of seen.
//  2. Members get records only from observe, in the watch's order, because responses can skip the end of a phase. learn
//     tells no member, and does not close changed.
//  3. An event reaches all its members in one critical section, so a goroutine that one member wakes finds the state
//     of the others changed too. That is why the members share mu.
//  4. A new member misses nothing: it starts with seen, and has ended already if the watch has.
//  5. changed is closed by observe, fail, tell and noteDeletions. current returns it together with latest, so a caller
//     that waits on it misses none of those calls.
//  6. An action starts at most once for a record, and never for one older than that of the last run. Its context ends
//     with its member's, or with ErrBroken when observe gets a later record or deletion. An earlier record, or the
//     same one again, does not end it.
type tracker struct {
	name string // of the barrier

	mu        sync.Mutex         // protects what follows and, as member.mu, each member's state; see sharedWatch for the order
	latest    view               // the newest record from a response or an event; only rec, rev and at are set
	seen      view               // the newest record that the members were given; likewise
	members   map[string]*member // by id; one that has ended stays until remove
	changed   chan struct{}      // replaced when it is closed
	actionRun *actionRun         // the latest; nil before the first
}

func newTracker(name string) *tracker {
	return &tracker{name: name, members: make(map[string]*member), changed: make(chan struct{})}
}

// actionRun is an action that runs, or has run.
type actionRun struct {
	rev client.Revision // of the record that says so: the fencing token
	end context.CancelCauseFunc
}

// isSupersededBy reports whether v has another record than the run's, and is not from before the run began.
func (r *actionRun) isSupersededBy(v view) bool { return r.rev != v.rev && r.rev < v.at }

// current returns the newest known record, and a channel that is closed when the record changes or a member key is
// deleted.
func (t *tracker) current() (view, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.latest, t.changed
}

// learn remembers a record from a response. Members get records only from the watch, which skips none.
func (t *tracker) learn(v view) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if v.at > t.latest.at {
		t.latest = view{rec: v.rec, rev: v.rev, at: v.at}
	}
}

// observe tells the members of a change of the record at rev, which was seen at the
// revision at; rec is nil when there is none.
func (t *tracker) observe(rec *record, rev, at client.Revision) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if rec == nil {
		rev = 0
	}
	if at > t.latest.at {
		t.latest = view{rec: rec, rev: rev, at: at}
	}
	t.seen = view{rec: rec, rev: rev, at: at}
	if t.actionRun != nil && t.actionRun.isSupersededBy(t.seen) {
		t.actionRun.end(ErrBroken)
	}
	for _, m := range t.members {
		m.applyLocked(recordSeen{t.seen})
	}
	t.announceLocked()
}

// announceLocked wakes all that wait for a change.
func (t *tracker) announceLocked() {
	close(t.changed)
	t.changed = make(chan struct{})
}

// add adds a new member, which waits for the end of a phase. watchCtx ends before fail is called, and is checked under
// the lock, so one of the two calls ends the member of a failed watch.
func (t *tracker) add(watchCtx context.Context, m *member, phase uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.members[m.id] = m
	m.mu = &t.mu
	m.state = memberState{barrier: t.name, seen: t.seen, due: phase}
	if err := context.Cause(watchCtx); err != nil {
		m.applyLocked(watchFailed{err})
	}
	m.applyLocked(waitBegan{phase})
}

// remove removes a member, and reports whether it was there.
func (t *tracker) remove(m *member) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, found := t.members[m.id]
	delete(t.members, m.id)
	return found
}

// fail ends all members with the reason.
func (t *tracker) fail(reason error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range t.members {
		m.applyLocked(watchFailed{reason})
	}
	t.announceLocked()
}

// tell gives members an event about their keys, and returns those whose keys are gone.
func (t *tracker) tell(members []*member, e event) (gone []*member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range members {
		m.applyLocked(e)
		if m.state.keyGone {
			gone = append(gone, m)
		}
	}
	t.announceLocked()
	return gone
}

// noteDeletions takes deletions of member keys, which have the prefix. It returns the members that lost their key and
// had not finished, without telling them, and whether a step may be due. None is if the deletions are known to be part
// of the transaction that ended a phase: its record was seen already, or it has deleted a finished member of this process.
func (t *tracker) noteDeletions(events []client.Event, prefix string) (lost []*member, due bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var phaseEnd client.Revision
	for _, ev := range events {
		m := t.members[strings.TrimPrefix(ev.KV.Key, prefix)]
		switch {
		case m == nil:
		case m.state.exit == finished:
			phaseEnd = ev.KV.ModRevision
		default:
			lost = append(lost, m)
		}
	}
	t.announceLocked()
	due = slices.ContainsFunc(events, func(ev client.Event) bool {
		return ev.KV.ModRevision != phaseEnd && ev.KV.ModRevision != t.seen.rev
	})
	return lost, due
}

// withoutKey returns the members whose keys are not in the set.
func (t *tracker) withoutKey(exists map[string]bool) (missing []*member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range t.members {
		if !exists[m.key] {
			missing = append(missing, m)
		}
	}
	return missing
}

// blockingMember returns a member whose handle the program has, and for which a joiner with the name waits, or nil.
// That is any such member of a broken barrier, or one with that name in a full barrier. isFull runs under the lock.
func (t *tracker) blockingMember(name string, isFull func() bool) *member {
	t.mu.Lock()
	defer t.mu.Unlock()
	isBroken := t.latest.rec == nil || t.latest.rec.Broken != nil
	if !isBroken && !isFull() {
		return nil
	}
	for _, m := range t.members {
		if m.release != nil && (isBroken || m.name == name) {
			return m
		}
	}
	return nil
}

// resume takes a reserved member that matches, and gives it the values of ctx. It returns nil if there is none.
func (t *tracker) resume(ctx context.Context, matches func(*member) bool) *member {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range t.members {
		if m.reservation == nil || !matches(m) || !m.state.active() {
			continue
		}
		stopped := m.reservation.Stop() // succeeds for one caller, and only before the removal has begun
		if stopped {
			m.ctx, m.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
			return m
		}
	}
	return nil
}

// candidate returns the first member of the trip that belongs to this process and is still active.
func (t *tracker) candidate(tripMembers []tripMember) *member {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range tripMembers {
		if m := t.members[p.ID]; m != nil && m.state.active() {
			return m
		}
	}
	return nil
}

// startAction calls start if the record assigns the action to one of the members, that member has not ended, and the
// run has not started yet. start runs under the lock, so a member that leaves either prevents the run or finds it.
// start must not block. Unless it fails, returned must be closed when the action has returned.
func (t *tracker) startAction(v *view, start func(ctx context.Context, m *member, returned chan<- struct{}) error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	isAssigned := v.rec != nil && v.rec.Acting != nil
	hasStarted := t.actionRun != nil && t.actionRun.rev >= v.rev
	if !isAssigned || hasStarted {
		return
	}
	m := t.members[v.rec.Acting.By]
	if m == nil || m.state.ended != nil {
		return
	}
	ctx, end := context.WithCancelCause(fence.NewContext(m.ctx, t.name, fence.Token(v.rev)))
	t.actionRun = &actionRun{rev: v.rev, end: end}
	returned := make(chan struct{})
	if err := start(ctx, m, returned); err != nil {
		end(err)
		return
	}
	m.actionReturned = returned
}

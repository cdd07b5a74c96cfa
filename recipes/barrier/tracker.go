package barrier

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
)

// actionRun is an action that runs, or has run.
type actionRun struct {
	rev client.Revision // of the record that says so: the fencing token
	end context.CancelCauseFunc
}

// current returns the newest known record, and a channel that is closed when the record changes or a member key is deleted.
func (sw *sharedWatch) current() (view, <-chan struct{}) {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	return sw.latest, sw.changed
}

// learn remembers a record from a response. Members get records only from the watch, which skips none.
func (sw *sharedWatch) learn(v view) {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	if v.at > sw.latest.at {
		sw.latest = view{rec: v.rec, rev: v.rev, at: v.at}
	}
}

// observe tells the members of a change of the record at rev, which was seen at the
// revision at; rec is nil when there is none.
func (sw *sharedWatch) observe(rec *record, rev, at client.Revision) {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	if rec == nil {
		rev = 0
	}
	if at > sw.latest.at {
		sw.latest = view{rec: rec, rev: rev, at: at}
	}
	sw.seen = view{rec: rec, rev: rev, at: at}
	if sw.actionRun != nil && sw.actionRun.rev != rev && sw.actionRun.rev < at { // this may be from before the action began
		sw.actionRun.end(ErrBroken)
	}
	for _, m := range sw.members {
		m.applyLocked(recordSeen{sw.seen})
	}
	sw.announceLocked()
}

// announceLocked wakes all that wait for a change.
func (sw *sharedWatch) announceLocked() {
	close(sw.changed)
	sw.changed = make(chan struct{})
}

// resume takes a reserved member with the name, and gives it the values of ctx. It returns nil if there is none.
func (sw *sharedWatch) resume(ctx context.Context, name string) *member {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	for _, m := range sw.members {
		if m.reservation == nil || m.name != name || !m.state.active() {
			continue
		}
		if m.reservation.Stop() { // succeeds for one caller, and only before the removal has begun
			m.ctx, m.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
			return m
		}
	}
	return nil
}

// candidate returns the first member of the trip that belongs to this process and is still active.
func (sw *sharedWatch) candidate(tripMembers []tripMember) *member {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	for _, p := range tripMembers {
		if m := sw.members[p.ID]; m != nil && m.state.active() {
			return m
		}
	}
	return nil
}

package lease

import (
	"time"

	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
)

const (
	// applyGrace is how long a renewal waits for the applier before it is answered from the clock alone. The wait makes a
	// renewal see a revocation that another member has already acknowledged.
	applyGrace = 100 * time.Millisecond
	// renewalInterval is how often the renewals that wait are checked while nothing is applied.
	renewalInterval = applyGrace / 4
)

// renewal is one call of StartRenewal.
type renewal struct {
	ids       []int64
	ttls      []time.Duration
	term      uint64    // in which it arrived
	index     uint64    // the commit index that a quorum confirmed
	confirmed time.Time // when it did
	done      func([]time.Duration, error)
}

// StartRenewal gives leases their full TTL again if this member leads and a quorum confirms that after the call. done,
// which must not block, gets the TTLs: 0 for a lease that is gone.
func (l *Lessor) StartRenewal(ids []int64, done func(ttls []time.Duration, err error)) {
	r := &renewal{ids: ids, ttls: make([]time.Duration, len(ids)), done: done}
	var err error
	// The leases are extended at once, so that none expires while the quorum is asked.
	if r.term, err = l.withClock(0, func(now time.Time) { l.extend(r, now) }); err != nil {
		done(nil, err)
		return
	}
	l.cfg.Node.ConfirmQuorum(func(index uint64, err error) {
		if r.index, r.confirmed = index, l.cfg.Scheduler.Now(); err != nil {
			done(nil, err)
		} else {
			l.complete(r)
		}
	})
}

// extend renews the leases and reports whether the clock knows all of them. The caller holds mu.
func (l *Lessor) extend(r *renewal, now time.Time) (known bool) {
	known = true
	for i, id := range r.ids {
		var ok bool
		if r.ttls[i], ok = l.clock.Renew(id, now); !ok {
			_, expiring := l.clock.Remaining(id, now)
			known = known && expiring
		}
	}
	return known
}

// complete answers a confirmed renewal, or queues it until more is applied. Beyond applyGrace it waits only for an
// unknown lease, whose grant may be among the entries that are not applied.
func (l *Lessor) complete(r *renewal) {
	var answered, late bool
	_, err := l.withClock(r.term, func(now time.Time) {
		applied, waited := l.seen >= r.index, now.Sub(r.confirmed)
		answered = (applied || waited >= applyGrace) && (l.extend(r, now) || applied)
		if late = waited >= l.cfg.RequestTimeout; !answered && !late {
			if l.renewals = append(l.renewals, r); len(l.renewals) == 1 {
				l.renewalTask.WakeAfter(renewalInterval)
			}
		}
	})
	switch {
	case err != nil:
		r.done(nil, err)
	case answered:
		for _, ttl := range r.ttls {
			if ttl > 0 {
				l.renewed.Add(1)
			}
		}
		r.done(r.ttls, nil)
	case late:
		r.done(nil, rpcresult.ErrTimeout)
	}
}

// completeQueued is the renewal task's step.
func (l *Lessor) completeQueued() {
	l.mu.Lock()
	queued := l.renewals
	l.renewals = nil
	l.mu.Unlock()
	for _, r := range queued {
		l.complete(r)
	}
}

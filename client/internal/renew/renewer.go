package renew

import (
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/wakeup"
)

const (
	// LeasesMax limits the leases of one Renewer that are not Lost.
	LeasesMax = 1000
	// ClockInterval is how soon a suspension is noticed after the machine wakes.
	ClockInterval = 250 * time.Millisecond

	// A lease is renewed six times in a TTL. Jitter keeps a fleet from renewing in step. It only shortens the interval,
	// because the longest interval decides which outage a lease always survives.
	renewPart          = 6
	renewJitterPercent = 10

	// AckTimeoutMin and ackTimeoutMax bound the wait for a response, which is an eighth of the TTL. The renewal then
	// goes to another member, soon enough that the loss of one does not make a lease Suspect.
	AckTimeoutMin       = 200 * time.Millisecond
	ackTimeoutMax       = time.Second
	ackTimeoutPart      = 8
	ackTimeoutDoublings = 2
)

// Renewer renews leases. It is safe for concurrent use.
type Renewer struct {
	cfg  Config
	wake wakeup.Signal // something has changed

	mu       sync.Mutex // protects what follows, and the renewal state of each lease
	leases   map[int64]*Lease
	lost     int // how many of them are Lost
	running  bool
	closed   bool
	attempt  *attempt      // nil between two
	failures int           // attempts that failed since the last response
	failure  error         // of the last of them whose error is known
	retryAt  time.Duration // monotonic: no new attempt before
}

// New returns a Renewer. It has no goroutine and no stream while it has no leases.
func New(cfg Config) *Renewer {
	return &Renewer{cfg: cfg, wake: wakeup.New(), leases: make(map[int64]*Lease)}
}

// Add starts renewing a lease that has just been granted. The owner may be called before Add returns.
func (r *Renewer) Add(id int64, d Deadline, owner Owner) (*Lease, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.closed:
		return nil, ErrClosed
	case len(r.leases)-r.lost >= LeasesMax:
		return nil, ErrLimit
	case !r.running && !r.cfg.Go(r.run):
		return nil, ErrClosed
	}
	l := &Lease{renewer: r, id: id, owner: owner, dueAt: d.SentAt.Mono + renewalInterval(d.TTL)}
	l.deadline.Store(&d)
	r.running, r.leases[id] = true, l
	r.retryAt = 0 // the pause that suits longer TTLs may outlast this one
	r.wake.Notify()
	return l, nil
}

// AnyID returns the id of a lease that is not Lost, or 0 if there is none.
func (r *Renewer) AnyID() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.cfg.Now()
	for id, l := range r.leases {
		if !l.lost.Load() && l.deadline.Load().State(now) != Lost {
			return id
		}
	}
	return 0
}

// EndAll ends all leases.
func (r *Renewer) EndAll(reason, cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range r.leases {
		r.endLocked(l, reason, cause)
	}
}

// Seal refuses new leases, and returns those that it goes on renewing.
func (r *Renewer) Seal() []*Lease {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	return slices.Collect(maps.Values(r.leases))
}

// Sealed reports whether Seal or Close was called.
func (r *Renewer) Sealed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.closed
}

// Close ends all leases, refuses new ones, and returns the ids for the caller to revoke.
func (r *Renewer) Close(reason error) []int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	ids := make([]int64, 0, len(r.leases))
	for id, l := range r.leases {
		ids = append(ids, id)
		r.endLocked(l, reason, nil)
	}
	return ids
}

// endLocked stops renewing the lease. reason and cause apply unless it is Lost already.
func (r *Renewer) endLocked(l *Lease, reason, cause error) {
	if l.ended {
		return
	}
	if !l.lost.Load() {
		r.loseLocked(l, reason, cause)
	}
	l.ended = true
	delete(r.leases, l.id)
	r.lost--
	l.owner.Ended()
	r.wake.Notify()
}

// loseLocked makes the lease Lost, and returns whether its owner wants to keep it.
func (r *Renewer) loseLocked(l *Lease, reason, cause error) (keep bool) {
	d, now := l.deadline.Load(), r.cfg.Now()
	elapsed, _ := now.since(d.SentAt)
	keep = l.owner.Lost(End{Reason: reason, Cause: cause, TTL: d.TTL, Elapsed: elapsed, Suspended: d.suspended(now), StopTime: d.stopTime()})
	l.lost.Store(true)
	r.lost++
	return keep
}

// updateLocked reports a change of the lease's state. It ends a lease that becomes Lost, unless the owner keeps it.
func (r *Renewer) updateLocked(l *Lease, now Instant) {
	d := l.deadline.Load()
	if d.suspended(now) > 0 && !l.outstanding {
		l.dueAt = now.Mono // only a new renewal tells what has happened meanwhile
	}
	switch state := d.State(now); {
	case l.lost.Load(): // invariant 4
	case state == Lost:
		keep := r.loseLocked(l, ErrExpired, r.failure)
		if !keep {
			r.endLocked(l, ErrExpired, r.failure)
		}
	case state != l.reported:
		l.reported = state
		l.owner.StateChanged()
	}
}

// run renews until no lease is left.
func (r *Renewer) run() {
	timer := time.NewTimer(ClockInterval)
	defer timer.Stop()
	for {
		p, ok := r.plan(r.cfg.Now())
		if !ok {
			return
		}
		for _, id := range p.due {
			// A small message does not block, unless the member has stopped reading. The receiver gets any error.
			giveUp := time.AfterFunc(p.sendLimit, p.attempt.cancel)
			_ = p.attempt.stream.Send(&pb.LeaseKeepAliveRequest{ID: id})
			giveUp.Stop()
		}
		timer.Reset(p.wait)
		select {
		case <-timer.C:
		case <-r.wake:
		}
	}
}

// plan is the work of one iteration of run.
type plan struct {
	due       []int64       // the leases to renew now
	attempt   *attempt      // has an open stream if any are due
	sendLimit time.Duration // for each of them
	wait      time.Duration
}

// plan updates the leases' states and replaces a failed stream. It returns false, and stops the Renewer, if no lease is left.
func (r *Renewer) plan(now Instant) (plan, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range r.leases {
		r.updateLocked(l, now)
	}
	if len(r.leases) == 0 {
		if r.attempt != nil {
			r.attempt.cancel()
		}
		r.attempt, r.running = nil, false
		return plan{}, false
	}
	if r.attempt != nil && (r.attempt.failed || r.overdueLocked(now)) {
		r.abandonLocked(now)
	}
	if r.attempt == nil && now.Mono >= r.retryAt {
		r.connectLocked()
	}
	due := r.takeDueLocked(now)
	return plan{due: due, attempt: r.attempt, sendLimit: r.sendLimitLocked(now), wait: r.waitLocked(now)}, true
}

// sendLimitLocked returns how long a send may block; see invariant 3.
func (r *Renewer) sendLimitLocked(now Instant) time.Duration {
	limit := AckTimeoutMin
	for _, l := range r.leases {
		if !l.lost.Load() {
			limit = min(limit, l.deadline.Load().remaining(now))
		}
	}
	return limit
}

// overdueLocked reports whether a renewal has waited too long for its response.
func (r *Renewer) overdueLocked(now Instant) bool {
	for _, l := range r.leases {
		if l.outstanding && now.Mono >= r.ackDeadlineLocked(l) {
			return true
		}
	}
	return false
}

// takeDueLocked marks the renewals that are due as outstanding and returns their ids, if a stream is open.
func (r *Renewer) takeDueLocked(now Instant) (ids []int64) {
	if !r.attempt.open() {
		return nil
	}
	for _, l := range r.leases {
		if !l.outstanding && now.Mono >= l.dueAt {
			l.outstanding, l.sentAt = true, now
			ids = append(ids, l.id)
		}
	}
	return ids
}

// waitLocked returns the time until the next iteration.
func (r *Renewer) waitLocked(now Instant) time.Duration {
	wait := ClockInterval
	if r.attempt == nil {
		wait = min(wait, r.retryAt-now.Mono)
	}
	for _, l := range r.leases {
		d := l.deadline.Load()
		if !l.lost.Load() {
			wait = min(wait, d.remaining(now))
		}
		if untilSuspect := d.suspectAfter() - (now.Mono - d.SentAt.Mono); untilSuspect > 0 {
			wait = min(wait, untilSuspect)
		}
		switch {
		case l.outstanding:
			wait = min(wait, r.ackDeadlineLocked(l)-now.Mono)
		case r.attempt.open():
			wait = min(wait, l.dueAt-now.Mono)
		}
	}
	return max(0, wait)
}

// acknowledge handles the response to a renewal.
func (r *Renewer) acknowledge(a *attempt, resp *pb.LeaseKeepAliveResponse) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.leases[resp.ID]
	if a != r.attempt || l == nil || !l.outstanding {
		return
	}
	now := r.cfg.Now()
	r.updateLocked(l, now)
	if l.ended {
		return
	}
	l.outstanding = false
	r.failures, r.failure = 0, nil
	if resp.TTL <= 0 {
		r.endLocked(l, ErrRevoked, nil)
		return
	}
	d := &Deadline{SentAt: l.sentAt, TTL: time.Duration(resp.TTL) * time.Second, StopTime: l.deadline.Load().StopTime}
	l.deadline.Store(d)
	l.dueAt = l.sentAt.Mono + renewalInterval(d.TTL)
	r.updateLocked(l, now)
	r.wake.Notify()
}

// ackDeadlineLocked is when an outstanding renewal is given up, on the monotonic clock. Each failure doubles the timeout,
// so that leases survive a cluster whose members are all slow.
func (r *Renewer) ackDeadlineLocked(l *Lease) time.Duration {
	timeout := min(ackTimeoutMax, max(AckTimeoutMin, l.TTL()/ackTimeoutPart))
	return l.sentAt.Mono + timeout<<min(r.failures, ackTimeoutDoublings)
}

// renewalInterval draws the time from one renewal to the next.
func renewalInterval(ttl time.Duration) time.Duration {
	spread := ttl / renewPart / 100 * renewJitterPercent // in this order, because a TTL can be 285 years
	return ttl/renewPart - rand.N(spread+1)
}

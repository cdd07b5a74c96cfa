package lease

import (
	"math"
	"time"

	"github.com/tidwall/btree"
)

// stepsMax bounds the leases that one call of Due looks at, at about 0.3 us each. After a promotion, and one time to live
// later, all of them want that at once, and a million would hold up the caller for a large part of a second.
const stepsMax = 4096

// Inherited are the leases that existed when a leadership began, and that the clock has not taken over yet.
type Inherited interface {
	Len() int
	// First returns the id of one of them.
	First() (id int64, ok bool)
	// Take removes one and returns its time to live in seconds.
	Take(id int64) (seconds int64, ok bool)
}

// Clock tells which leases have run out. It ignores everything until it is promoted. It is not safe for concurrent use.
//
// Invariants:
//   - A lease is inherited, running or expiring, and never two of them.
//   - An inherited lease has its time to live from base on.
//   - A running lease stands in a slot of the wheel that begins no later than its deadline. Whatever else stands in the
//     wheel is left over from revoked leases and means nothing.
type Clock struct {
	base      time.Time // deadlines are nanoseconds since base, which keeps its monotonic reading
	latest    int64     // of the times at which a lease was put into the wheel
	inherited Inherited // nil unless promoted
	running   btree.Map[int64, timer]
	expiring  btree.Map[int64, timer]
	wheel     wheel
}

type timer struct {
	ttl      time.Duration
	deadline int64
}

// New returns an empty clock.
func New() *Clock { return &Clock{} }

// Promote begins a leadership at the time now: the clock holds exactly the given leases, and each gets its full time
// to live from now on, because the renewals that the previous leader acknowledged are not known here. It takes constant
// time: leases belongs to the clock, which takes one over when it is asked about it, and the others in calls of Due.
func (c *Clock) Promote(leases Inherited, now time.Time) { *c = Clock{base: now, inherited: leases} }

// Demote ends a leadership: the clock forgets all leases and ignores everything until the next Promote.
func (c *Clock) Demote() { *c = Clock{} }

// Len returns the number of leases, those that are expiring included.
func (c *Clock) Len() int {
	if c.inherited == nil {
		return 0
	}
	return c.inherited.Len() + c.running.Len() + c.expiring.Len()
}

// Grant starts a lease at the time now. A lease of that id that exists already is replaced.
func (c *Clock) Grant(id int64, ttl time.Duration, now time.Time) {
	if c.inherited == nil {
		return
	}
	c.Revoke(id)
	c.latest = max(c.latest, c.since(now))
	c.start(id, timer{ttl, later(c.since(now), ttl)})
}

func (c *Clock) start(id int64, t timer) {
	c.running.Set(id, t)
	c.wheel.add(id, t.deadline, c.latest)
}

// Revoke forgets a lease, because it was revoked or because its expiry was applied. Unknown ids are ignored.
func (c *Clock) Revoke(id int64) {
	if c.inherited == nil {
		return
	}
	c.inherited.Take(id)
	c.expiring.Delete(id)
	if _, ok := c.running.Delete(id); ok && c.wheel.size > 2*c.running.Len() {
		c.rebuild()
	}
}

// rebuild makes a wheel without leftovers. It is linear and runs when they are more than half, so a revocation pays a
// constant share of it.
func (c *Clock) rebuild() {
	c.wheel = wheel{}
	c.running.Scan(func(id int64, t timer) bool {
		c.wheel.add(id, t.deadline, c.latest)
		return true
	})
}

// find returns the timer of a lease that is not expiring. One that is inherited runs from then on.
func (c *Clock) find(id int64) (timer, bool) {
	t, ok := c.running.Get(id)
	if ok || c.inherited == nil {
		return t, ok
	}
	seconds, ok := c.inherited.Take(id)
	if ok {
		t.ttl = time.Duration(seconds) * time.Second
		t.deadline = later(0, t.ttl)
		c.start(id, t)
	}
	return t, ok
}

// Renew gives a lease its full time to live from now on and returns that time to live. It returns false when the
// lease is unknown or was named by Due already: its end may be in the log, so the renewal must not be acknowledged.
func (c *Clock) Renew(id int64, now time.Time) (ttl time.Duration, ok bool) {
	t, ok := c.find(id)
	if ok {
		c.running.Set(id, timer{t.ttl, max(t.deadline, later(c.since(now), t.ttl))})
	}
	return t.ttl, ok
}

// Remaining returns how long a lease has still to run at the time now: zero when its deadline has passed or its end
// was named by Due. It returns false when the lease is unknown.
func (c *Clock) Remaining(id int64, now time.Time) (time.Duration, bool) {
	if t, ok := c.find(id); ok {
		return time.Duration(max(0, t.deadline-c.since(now))), true
	}
	_, ok := c.expiring.Get(id)
	return 0, ok
}

// Due returns at most limit ids of leases whose deadline is not after now, and marks them as expiring. It may return
// fewer than are due, to bound its work; then Next is not after now.
func (c *Clock) Due(now time.Time, limit int) (ids []int64) {
	if c.inherited == nil {
		return nil
	}
	at := c.since(now)
	c.latest = max(c.latest, at)
	for steps := 0; steps < stepsMax && len(ids) < limit; steps++ {
		if id, ok := c.wheel.take(at); ok {
			if c.expire(id, at) {
				ids = append(ids, id)
			}
		} else if id, ok := c.inherited.First(); ok {
			c.find(id)
		} else {
			break
		}
	}
	return ids
}

// expire deals with an id whose slot has begun, and reports whether its lease has run out.
func (c *Clock) expire(id, now int64) bool {
	t, ok := c.running.Get(id)
	switch {
	case !ok:
		return false
	case t.deadline > now: // it was renewed, or its slot is wide
		c.wheel.add(id, t.deadline, now)
		return false
	}
	c.running.Delete(id)
	c.expiring.Set(id, t)
	return true
}

// Restore makes leases run again that Due named, with the deadlines that they had, because the entry that named them
// will never be applied. Due names them again at once unless they are renewed first. Other ids are ignored.
func (c *Clock) Restore(ids []int64) {
	for _, id := range ids {
		if t, ok := c.expiring.Delete(id); ok {
			c.start(id, t)
		}
	}
}

// Expiring returns those of the leases that Due named and that were neither restored nor revoked since, in the order
// given.
func (c *Clock) Expiring(ids []int64) []int64 {
	var out []int64
	for _, id := range ids {
		if _, ok := c.expiring.Get(id); ok {
			out = append(out, id)
		}
	}
	return out
}

// Next returns a time before which Due has nothing to do; Due may return nothing at that time too, because renewals do
// not move it. It returns false when there is no such time.
func (c *Clock) Next() (time.Time, bool) {
	if c.inherited != nil && c.inherited.Len() > 0 {
		return c.base, true
	}
	begin, ok := c.wheel.next()
	return c.base.Add(time.Duration(begin)), ok
}

// since returns t in nanoseconds since the base. A time before the base counts as the base.
func (c *Clock) since(t time.Time) int64 {
	return max(0, int64(t.Sub(c.base)))
}

// later returns at+ttl, or the end of time when that overflows.
func later(at int64, ttl time.Duration) int64 {
	if int64(ttl) > math.MaxInt64-at {
		return math.MaxInt64
	}
	return at + int64(ttl)
}

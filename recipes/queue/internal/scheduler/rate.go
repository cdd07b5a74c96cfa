package scheduler

import (
	"math"
	"strconv"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// Times in ms.
const (
	drawFor    = 10        // a worker may draw the fleet's starts of this period at once, which bounds the writes of RateKey
	permitsFor = 250       // and must use them within this period
	skewMax    = 3_600_000 // a time in RateTimeKey that is further ahead is ignored
)

// rates limits the starts of a worker and of the fleet.
//
// The fleet's bucket is RateKey, which has the tokens that its last writer left. A worker refills its copy from the moment
// at which it saw that write, so clocks need not agree. Only a worker that joins cannot see the moment, and reads it from
// RateTimeKey. Writers keep that key in step with the fastest clock, so a fast clock gains a burst once, not at each join.
type rates struct {
	clock      *clock
	out        *outbox
	own, fleet Bucket // their time is clock.elapsed

	mod      int64     // of RateKey
	changed  bool      // RateKey has changed since the last step
	stamp    schema.KV // RateTimeKey; valid if it has the same mod revision
	skew     int64     // ms by which the fastest clock is ahead of this worker's
	joinedAt int64     // the revision of the first listing: the worker has seen later writes as they happened

	drawing bool
	permits int   // drawn from the fleet's bucket and not used yet
	drawnAt int64 // see clock.elapsed; -1 for since the last step
}

func newRates(own, fleet Rate, c *clock, out *outbox) rates {
	return rates{clock: c, out: out, own: NewBucket(own), fleet: NewBucket(fleet)}
}

func (r *rates) refill() {
	elapsed := r.clock.elapsed
	if r.changed {
		r.fleet.at = float64(elapsed)
		r.changed = false
		if written, err := strconv.ParseInt(string(r.stamp.Value), 10, 64); err == nil && r.stamp.Mod == r.mod {
			r.skew = max(0, written-r.clock.now)
			if r.skew > skewMax {
				r.skew = 0
			}
			if r.stamp.Mod <= r.joinedAt {
				r.fleet.at -= float64(max(0, r.clock.now-written))
			}
		}
	}
	r.own.Refill(float64(elapsed))
	r.fleet.Refill(float64(elapsed))
	if r.drawnAt < 0 {
		r.drawnAt = elapsed
	}
	if elapsed-r.drawnAt > permitsFor {
		r.permits = 0
	}
}

// allow reports whether a handler may be called now, and counts the call.
func (r *rates) allow() bool {
	if r.own.empty() || r.fleet.limited() && r.permits < 1 {
		return false
	}
	if r.own.limited() {
		r.own.Take(1)
	}
	r.permits = max(0, r.permits-1)
	return true
}

// limitStarts returns how many of n jobs could start now, after the restarts that wait.
func (r *rates) limitStarts(n, restarts int) int {
	if r.own.limited() {
		n = min(n, int(r.own.tokens)-restarts)
	}
	if r.fleet.limited() {
		n = min(n, r.permits+r.drawable()-restarts)
	}
	return max(0, n)
}

// limitToHeld is limitStarts without the fleet's starts that would have to be drawn first.
func (r *rates) limitToHeld(n, restarts int) int {
	if r.fleet.limited() {
		n = min(n, r.permits-restarts)
	}
	return r.limitStarts(n, restarts)
}

// limitAhead returns how many of n jobs may be prefetched.
func (r *rates) limitAhead(n int) int {
	if r.own.limited() {
		n = int(min(float64(n), r.own.over(prefetchLongFor)))
	}
	if r.fleet.limited() {
		n = int(min(float64(n), r.fleet.over(drawFor)))
	}
	return n
}

func (r *rates) wake(a *alarm) {
	r.own.wake(a)
	r.fleet.wake(a)
}

// drawable returns how many starts can be drawn from the fleet's bucket now.
func (r *rates) drawable() int {
	if r.fleet.tokens < 1 {
		return 0
	}
	return int(max(r.fleet.tokens, min(prefetchMax, r.fleet.over(drawFor))))
}

// needsPermits reports whether only the fleet's limit prevents a start, and no request for permits is in flight.
func (r *rates) needsPermits() bool {
	if !r.fleet.limited() || r.drawing {
		return false
	}
	return r.permits == 0 && !r.own.empty()
}

// draw asks for up to n of the fleet's starts. If the response is lost, the resent request fails and they go unused.
func (r *rates) draw(n int) {
	n = min(n, r.drawable())
	if n < 1 || !r.needsPermits() {
		return
	}
	r.drawing = true
	left := r.fleet.tokens - float64(n)
	sent := r.clock.elapsed
	t := schema.Txn{
		If: []schema.Compare{schema.ModIs(schema.RateKey, r.mod)},
		Then: []schema.Op{
			schema.Put(schema.RateKey, strconv.AppendFloat(nil, left, 'f', 3, 64)),
			schema.Put(schema.RateTimeKey, strconv.AppendInt(nil, r.clock.now+r.skew, 10)),
		},
		Else: []schema.Op{schema.Get(schema.RateKey)},
	}
	r.out.send(&Request{Txn: t, done: func(resp *schema.Response) {
		r.drawing = false
		if !resp.Succeeded {
			kv := resp.Results[0].First()
			if kv.Create == 0 {
				r.mod = 0
			}
			r.noteBucket(kv)
			return
		}
		r.permits = n
		r.drawnAt = -1
		if resp.Revision >= r.mod {
			r.mod = resp.Revision
			r.fleet.tokens = left
			r.fleet.at = float64(sent)
			r.changed = false
		}
	}})
}

// noteBucket takes RateKey.
func (r *rates) noteBucket(kv schema.KV) {
	if kv.Create == 0 || kv.Mod <= r.mod {
		return
	}
	tokens, err := strconv.ParseFloat(string(kv.Value), 64)
	if err != nil || math.IsNaN(tokens) {
		tokens = 0
	}
	// The debt of a worker with a higher limit stops this one for at most a second.
	r.fleet.tokens = max(tokens, -r.fleet.rate.PerSecond)
	r.mod = kv.Mod
	r.changed = true
}

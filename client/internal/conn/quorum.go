package conn

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/symptom"
)

const (
	// A confirmation is overdue after two round trips, within these limits.
	overdueMin = 75 * time.Millisecond
	overdueMax = 750 * time.Millisecond
	// A confirmation is requested three round trips before it is needed, and at least leadMin before.
	leadMin = 300 * time.Millisecond
	// LeadMax limits that time on a distant cluster.
	LeadMax = 900 * time.Millisecond
	// ConfirmPause is the shortest time between two requests for a confirmation.
	ConfirmPause = 20 * time.Millisecond
)

// Quorum records when a majority of the members last confirmed that it serves the client. The response to any write or
// linearizable read is such a confirmation, for the moment at which the request was sent. If a caller needs a later one,
// Quorum sends a read of its own: one at a time, for all callers together. It is safe for concurrent use.
type Quorum struct {
	pool    *Pool
	created time.Time // the times below are nanoseconds after it

	confirmed  atomic.Int64    // when the latest confirmed request was sent
	progressed atomic.Int64    // when the latest response arrived, also of a check
	trips      [3]atomic.Int64 // the durations of the latest requests
	tripCount  atomic.Uint64

	mu      sync.Mutex // protects what follows
	wanted  time.Time  // a request that is sent at this time or later must be confirmed
	running bool       // a goroutine is in run
	silent  time.Time  // since when run has had no response; zero if it expects none
	gaveUp  time.Time  // when run last stopped without a response
}

func newQuorum(p *Pool) *Quorum {
	q := &Quorum{pool: p, created: time.Now()}
	q.confirmed.Store(-1)
	return q
}

// Quorum returns the pool's record of confirmations.
func (p *Pool) Quorum() *Quorum { return p.quorum }

// needsQuorum reports whether a member responds to r only after it has heard from a majority.
func (r Request) needsQuorum() bool {
	switch body := r.Body.(type) {
	case *pb.RangeRequest:
		return !body.Serializable
	case *pb.MemberListRequest:
		return body.Linearizable
	}
	return r.Write
}

// measure records the duration of a request that needed a quorum, and whose response has just arrived.
func (q *Quorum) measure(sent time.Time) {
	now := time.Now()
	q.progressed.Store(int64(now.Sub(q.created)))
	trip := int64(now.Sub(sent))
	n := q.tripCount.Add(1)
	q.trips[n%uint64(len(q.trips))].Store(trip)
	if n == 1 { // so that the median is this trip
		q.trips[0].Store(trip)
	}
}

// confirm records that the cluster has served a request that was sent at a time.
func (q *Quorum) confirm(sent time.Time) {
	at := int64(sent.Sub(q.created))
	for {
		old := q.confirmed.Load()
		if at <= old || q.confirmed.CompareAndSwap(old, at) {
			return
		}
	}
}

// roundTrip returns the median of the latest durations, which one request that has waited out an outage does not move.
func (q *Quorum) roundTrip() time.Duration {
	trips := []int64{q.trips[0].Load(), q.trips[1].Load(), q.trips[2].Load()}
	slices.Sort(trips)
	return time.Duration(trips[1])
}

// Lead returns how long before its use a confirmation must be requested. A missing one is overdue by then.
func (q *Quorum) Lead() time.Duration { return min(max(3*q.roundTrip(), leadMin), LeadMax) }

// Confirmed reports whether the cluster has served a request that was sent at since or later.
func (q *Quorum) Confirmed(since time.Time) bool {
	return q.confirmed.Load() >= int64(since.Sub(q.created))
}

// Request has a read sent in the background, unless Confirmed(since) holds. since must not be in the future.
func (q *Quorum) Request(since time.Time) {
	if q.Confirmed(since) {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if since.After(q.wanted) {
		q.wanted = since
	}
	if !q.running {
		q.running = q.pool.start(q.run)
	}
}

// Absence returns why the cluster counts as unavailable to a caller that needs Confirmed(since), or nil. If it is nil and
// there is no confirmation, the cluster has not had the time to respond. The error matches only symptoms.
func (q *Quorum) Absence(since time.Time) error {
	why := q.pool.Why()
	disconnected := why != nil && q.pool.Ready(false) == nil
	switch {
	case q.Confirmed(since) && !disconnected:
		return nil
	case why != nil:
		return why
	case q.overdue(since):
		return symptom.New("no response from a majority of the members")
	}
	return nil
}

// overdue reports whether run's read has had no response for too long, at since or later.
func (q *Quorum) overdue(since time.Time) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.gaveUp.Before(since) {
		return true
	}
	if q.silent.IsZero() {
		return false
	}
	// A new connection is checked before it carries the read, which takes several round trips.
	silence := min(time.Since(q.silent), time.Since(q.created)-time.Duration(q.progressed.Load()))
	return silence >= min(max(2*q.roundTrip(), overdueMin), overdueMax)
}

// run sends reads while a confirmation is wanted.
func (q *Quorum) run() {
	for q.beginRead() {
		began := time.Now()
		ctx, cancel := context.WithTimeout(q.pool.ctx, 2*q.Lead())
		responded := q.read(ctx)
		cancel()
		q.endRead(began, responded)
		backoff.Sleep(q.pool.ctx, ConfirmPause)
	}
}

// beginRead reports whether another read is needed. If not, run must return.
func (q *Quorum) beginRead() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.running = !q.wanted.IsZero() && !q.Confirmed(q.wanted) && q.pool.ctx.Err() == nil
	if !q.running {
		q.silent = time.Time{}
	} else if q.silent.IsZero() {
		q.silent = time.Now()
	}
	return q.running
}

// endRead records the result of a read. After a failure, only a caller that has asked in the meantime gets another.
func (q *Quorum) endRead(began time.Time, responded bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case responded:
		q.silent = time.Time{}
	case !q.wanted.After(began):
		q.wanted = time.Time{}
		q.gaveUp = time.Now()
	}
}

// read tries one endpoint after the other, and reports whether one has responded before ctx ended. A refusal, as of wrong
// credentials, is a response too.
func (q *Quorum) read(ctx context.Context) bool {
	for {
		ep, err := q.pool.Pick(ctx)
		if err != nil {
			return false
		}
		sent := time.Now()
		err = q.readAt(Probe(ctx), ep)
		if err == nil || q.pool.cfg.Errors.Classify(err) != Failed {
			q.confirm(sent)
			return true
		}
		if ctx.Err() != nil {
			return false
		}
		q.pool.Leave(ep)
		backoff.Sleep(ctx, ConfirmPause)
	}
}

// readAt makes a read that needs no permission.
func (q *Quorum) readAt(ctx context.Context, ep *Endpoint) error {
	if ep.current().etcdProxy { // it responds to MemberList itself
		_, err := q.pool.Unary(ctx, ep, RevisionRequest(), &pb.TxnResponse{})
		return err
	}
	r := Request{Method: pb.Cluster_MemberList_FullMethodName, Body: &pb.MemberListRequest{Linearizable: true}, Leader: true}
	_, err := q.pool.Unary(ctx, ep, r, &pb.MemberListResponse{})
	return err
}

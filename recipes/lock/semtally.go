package lock

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/leasedkey"
)

// A contender must know the sum of the older keys' permits. If they are more than one page, it gets that sum, its tally,
// from one of these sources, and reads the keys only if it has none:
//
//	the count of the keys at its creation, if all want as many permits as it does
//	the key of its predecessor, which stores its own tally when it stops waiting
//
// The head of the queue keeps its tally up to date by the events of the older keys.
//
// Invariants:
//
//  1. A tally is the sum for all keys that are older than its owner's, at a revision at which that key exists. No older key
//     can appear or grow afterwards, so the tally is an upper bound for good, and the events after it give the exact sum.
//  2. A count is a tally only if the same transaction finds that each value begins with the same number of permits.
//  3. A predecessor's tally is adopted only if no key was between the two at its revision. Such a key is not in the sum,
//     and its deletion would be subtracted.
//  4. A tally decides only if the limit is older than the owner's key. Otherwise newer keys can count too.

// tally is a sum of permits at a revision.
type tally struct {
	Permits int64           `json:"permits"`
	At      client.Revision `json:"at"` // zero if there is no tally
}

// tallyOf returns the tally of all older contenders, which were read at a revision. It returns none for an impossible sum.
func tallyOf(older []ticket, at client.Revision) tally {
	sum := tally{At: at}
	for _, t := range older {
		if t.weight > limitMax {
			return tally{}
		}
		sum.Permits += t.weight
	}
	return sum
}

// leavesRoom reports whether weight more permits fit. It is false without a tally.
func (t tally) leavesRoom(weight, limit int64) bool { return t.At != 0 && t.Permits <= limit-weight }

// with returns the tally with weight more permits.
func (t tally) with(weight int64) tally {
	if t.At != 0 {
		t.Permits += weight
	}
	return t
}

// opAlike succeeds if there are keys below the name, and all their values begin with our number of permits. A key of 0.8.0, of
// another recipe, or with a request or notice of another client fails it.
func (q *semQueue) opAlike() client.Op { return q.opValuesBelow("\xff") }

// opAlikeAndDecided is opAlike, but also fails for a provisional key, whose second field sorts after all others.
func (q *semQueue) opAlikeAndDecided() client.Op { return q.opValuesBelow(`"tries"`) }

// opValuesBelow succeeds if all values begin with our number of permits, and continue with something that sorts before end.
func (q *semQueue) opValuesBelow(end string) client.Op {
	values := client.Value(q.sem.prefix(), client.Prefix())
	start := fmt.Sprintf(`{"permits":%d,`, q.want)
	return client.OpTxn([]client.Compare{values.Greater([]byte(start)), values.Less([]byte(start + end))}, nil, nil)
}

// countedTally returns the tally of the other keys in a view that begins with a page, the limit and opAlike, if that has
// succeeded. The view must be that of a creation, in which no key is newer than ours.
func (q *semQueue) countedTally(v leasedkey.View) tally {
	if len(v.Results) < 3 || !v.Results[2].Txn.Succeeded {
		return tally{}
	}
	others := v.Results[0].Get.Count
	if v.Token != 0 {
		others--
	}
	if others > contendersMax {
		return tally{}
	}
	return tally{Permits: others * q.want, At: v.Revision}
}

// byTally is Blocker for a contender with more than a page of older keys, of which previous is the newest. ok is false if
// it has to read them.
func (q *semQueue) byTally(
	ctx context.Context, v leasedkey.View, previous ticket, limit semLimit,
) (w *leasedkey.Wait, ok bool, err error) {
	older := q.tally
	if limit.changed > v.Token {
		older = tally{}
	}
	// A predecessor that came under this limit, and did not fit when we came, has never fitted and is about to say so.
	if older.At == v.Revision && older.Permits > limit.permits && previous.created > limit.changed {
		q.undecided = previous.key
	}
	switch {
	case older.leavesRoom(q.want, limit.permits):
		return nil, true, q.admit(ctx, limit)
	case !q.waits || q.dirty:
		if older.At == 0 {
			return nil, false, nil
		}
		return nil, true, q.beginWaiting(ctx)
	case previous.waits && !previous.tries:
		if q.predecessorLeft { // the new one may be dead, and then never says that we fit
			return nil, false, nil
		}
		return q.behind(previous, v), true, nil
	case previous.key == q.undecided && previous.stored.ModRevision == previous.created:
		return q.behindUndecided(previous, v), true, nil
	case older.At != 0:
		return q.untilRoom(v, previous, limit), true, nil
	}
	return nil, false, nil
}

// behind returns the wait for a change of the predecessor in the view, which may bring a tally. Ours is kept only near
// the head, because catching up takes as many events as there are waiters ahead.
func (q *semQueue) behind(previous ticket, v leasedkey.View) *leasedkey.Wait {
	if q.tally.Permits > q.limit+pageMax*q.want {
		q.tally = tally{}
	}
	return &leasedkey.Wait{Key: previous.key, Obstacle: contenderObstacle(previous.stored), Ends: func(ev client.Event) bool {
		q.predecessorLeft = ev.Type == client.EventDelete
		if t := recordOf(ev.KV).Broken.Tally; t.Permits > 0 && t.At >= v.Revision && t.At < ev.KV.ModRevision {
			q.tally = t
		}
		return true
	}}
}

// behindUndecided is behind for a predecessor that has yet to say that it waits.
func (q *semQueue) behindUndecided(previous ticket, v leasedkey.View) *leasedkey.Wait {
	q.undecided = ""
	w := q.behind(previous, v)
	w.Timeout = undecidedTimeout
	return w
}

// untilRoom returns the wait for the releases that make room for us, or a change of the limit. If the watch fails, as after a
// compaction, no tally is left.
func (q *semQueue) untilRoom(v leasedkey.View, previous ticket, limit semLimit) *leasedkey.Wait {
	older := q.tally
	q.tally = tally{}
	w := q.change(nil)
	w.Options = append(w.Options, client.PrevKV())
	w.After = older.At
	w.Obstacle = contenderObstacle(previous.stored)
	w.EndsBatch = func(events []client.Event) bool {
		older = q.sem.tallyAfter(older, events, v.Token)
		if older.At != 0 && !older.leavesRoom(q.want, limit.permits) {
			return false
		}
		q.tally = older
		return true
	}
	return w
}

// tallyAfter returns the tally of the keys before token after the events that follow it. It returns none if an event does not show
// how many permits it has freed.
func (s *Semaphore) tallyAfter(t tally, events []client.Event, token client.Revision) tally {
	for _, ev := range events {
		t.At = ev.KV.ModRevision
		if ev.Created() {
			continue
		}
		if ev.Prev == nil {
			return tally{}
		}
		if ev.Prev.CreateRevision >= token {
			continue
		}
		was, ok, _ := s.ticketOf(*ev.Prev) // a read of the keys reports a conflict
		if !ok {
			return tally{}
		}
		t.Permits -= was.weight
		if ev.Type == client.EventPut {
			is, ok, _ := s.ticketOf(ev.KV)
			if !ok || is.weight > was.weight {
				return tally{}
			}
			t.Permits += is.weight
		}
	}
	return t
}

package lock

import (
	"slices"

	"github.com/latchkey-go/latchkey/client"
)

// ticket is a contender of a semaphore, as the rules below see it.
type ticket struct {
	key     string
	weight  int64
	waits   bool            // it has said so; one that has not has permits, or is new and about to say so
	tries   bool            // it is a provisional key of a try, which is about to get its permits or leave
	limit   int64           // that it came with; zero if it takes the stored one, or does not tell
	created client.Revision // the position in the queue
	stored  *client.KV      // for a HeldError
}

// semLimit is the limit at one revision.
type semLimit struct {
	permits int64
	changed client.Revision // zero when it is not stored
}

// uses reports whether one of the contenders relies on the stored limit.
func uses(all []ticket, stored int64) bool {
	return slices.ContainsFunc(all, func(t ticket) bool { return t.limit == 0 || t.limit == stored })
}

// counts says whether other's permits count against a contender that was created
// at me, given when the limit was changed last.
//
// Those older count, whether they have permits or wait: they come first. Of the
// newer ones, those count that may have been let in beside a larger limit. With
// the limit as it is, no newer one is admitted unless me fits as well.
func counts(other ticket, me, limited client.Revision) bool {
	return other.created < me || !other.waits && other.created > me && other.created < limited
}

// fits says whether weight more permits can be given to a contender, given those
// that count. Those never become more, or heavier, while the limit stays: then,
// what fits once fits for good.
func fits(counted []ticket, weight, limit int64) bool {
	for _, t := range counted {
		if t.weight > limit-weight { // so nothing overflows
			return false
		}
		weight += t.weight
	}
	return weight <= limit
}

// ahead returns whom a contender has to watch that does not fit, given those older
// than it, the newest first. It is the one before it if that one waits too: it will
// say when it has got in, or leave. Behind one that does not wait, the contender is
// the head of the queue, and must watch all that count, and the limit.
func ahead(older []ticket) (t ticket, head bool) {
	if len(older) > 0 && older[0].waits {
		return older[0], false
	}
	return ticket{}, true
}

// queued reports whether older, the newest of the contenders before one that wants
// weight permits, prove that it does not fit and that its predecessor waits too,
// or is about to say so: a predecessor that came under the present limit and does
// not fit now has never fitted. The keys before older then make no difference.
func queued(older []ticket, weight int64, limit semLimit) bool {
	if len(older) == 0 || fits(older, weight, limit.permits) {
		return false
	}
	p := older[0]
	return p.waits || p.created > limit.changed && !fits(older[1:], p.weight, limit.permits)
}

// taken reports whether weight more permits exceed the limit even if all provisional keys leave.
func taken(counted []ticket, weight, limit int64) bool {
	return !fits(slices.DeleteFunc(slices.Clone(counted), func(t ticket) bool { return t.tries }), weight, limit)
}

// lastTry returns the provisional key whose outcome a try waits for, given the older keys, oldest first: the last one
// among the fewest that leave no room for weight more permits. It has at least one if the permits are not taken.
func lastTry(older []ticket, weight, limit int64) (last ticket) {
	for _, t := range older {
		if t.tries {
			last = t
		}
		if weight += t.weight; weight > limit && last.tries {
			break
		}
	}
	return last
}

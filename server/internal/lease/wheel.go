package lease

import (
	"math/bits"

	"github.com/tidwall/btree"
)

// levelBits says how fine the wheel is: a slot is at most 2^-6 as wide as it is far away.
const levelBits = 6

// wheel is a hierarchical timing wheel (Varghese and Lauck, SOSP 1987) without its empty slots. An id stands in the slot
// in which its deadline falls. Far slots are wide, so there are some hundred in use however many ids there are; when one
// begins, whoever takes its ids out adds those again that are early, and they fall into narrower ones.
type wheel struct {
	slots btree.Map[int64, []int64] // by the time at which they begin; none is empty
	size  int                       // ids in all
}

// add puts id into a slot that begins no later than deadline, and later than now if deadline is.
func (w *wheel) add(id, deadline, now int64) {
	distance := max(deadline-now, now-deadline)
	width := int64(1) << max(0, bits.Len64(uint64(distance))-1-levelBits)
	begin := deadline - deadline%width
	ids, _ := w.slots.Get(begin)
	w.slots.Set(begin, append(ids, id))
	w.size++
}

// next returns when the first slot begins.
func (w *wheel) next() (begin int64, ok bool) {
	begin, _, ok = w.slots.Min()
	return begin, ok
}

// take removes an id from the first slot, if that has begun.
func (w *wheel) take(now int64) (id int64, ok bool) {
	begin, ids, ok := w.slots.Min()
	switch {
	case !ok || begin > now:
		return 0, false
	case len(ids) == 1:
		w.slots.Delete(begin)
	default:
		w.slots.Set(begin, ids[1:])
	}
	w.size--
	return ids[0], true
}

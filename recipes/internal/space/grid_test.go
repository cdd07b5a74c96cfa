package space

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// The names that begin with "old" are a copy of the rules as they were before the table.

const (
	oldLimitPercent = 90

	oldDrainingPercent = 94

	oldCeilingPercent = 95
	oldFreeDivisor    = 4

	oldHandOffBytes = 256 << 10
)

func (w *write) oldPercent() int64 {
	if w.draining {
		return oldDrainingPercent
	}
	return oldLimitPercent
}

func (w *write) oldWithin(q client.Quota, to contents) bool {
	switch {
	case q.Used+w.size <= oldShare(q, w.oldPercent()):
		return true
	case isStore(q):
		return false
	case strings.HasPrefix(w.job.Key, to.name):
		return true // a job cannot wait for its own queue to drain
	}
	return w.replaces && !w.job.Packed && strings.HasPrefix(w.job.Key, q.Prefix)
}

func (w *write) oldAllowance(q client.Quota) int64 {
	free := (oldShare(q, oldCeilingPercent) - q.Used) / oldFreeDivisor
	switch {
	case isStore(q):
		return free
	case w.draining:
		return max(oldHandOffBytes, w.size) // an empty queue takes a write of any size
	}
	return min(oldHandOffBytes, free)
}

func (w *write) oldRefusal(q client.Quota) error {
	if isStore(q) {
		return fmt.Errorf("%w, and producers stop at %d %% of the quota unless their queue or topic holds less than %d bytes",
			errFull(q), w.oldPercent(), max(0, w.oldAllowance(q)-w.size))
	}
	return fmt.Errorf("no room for %d bytes, as producers stop at %d %% of a quota: %w", w.size, w.oldPercent(), errFull(q))
}

const (
	oldFailurePercent = 92

	oldFewLettersBytes = 32 << 10
	oldSmallQueueBytes = 128 << 10
	oldProgressBytes   = 256 << 10

	oldManyLettersBytes = 2 << 20

	oldReserveShare      = 10
	oldReserveFloorBytes = 4 << 20
)

func oldReserve(q client.Quota) int64 { return max(q.Limit/oldReserveShare, oldReserveFloorBytes) }

func oldLowered(q client.Quota) bool { return q.Used-q.Limit > oldReserve(q) }

func (k Kind) oldFits(q client.Quota, n int64) bool {
	used := q.Used + n
	switch {
	case k == Detail:
		return used <= oldShare(q, oldLimitPercent)
	case k == Retry, k == Letter, k == Blocking && isStore(q):
		return used <= oldShare(q, oldFailurePercent)
	case k == Blocking:
		return used-q.Limit <= oldReserve(q)/4
	default:
		return used-q.Limit <= oldReserve(q)/8*3
	}
}

func (k Kind) oldAllowance(q client.Quota) int64 {
	switch {
	case k == Progress, oldLowered(q):
		return oldProgressBytes
	case k != Retry && isStore(q) && q.Used > oldShare(q, oldDrainingPercent):
		return oldFewLettersBytes
	case k != Retry:
		return min(max(oldFewLettersBytes, (q.Limit-q.Used)/oldFreeDivisor), oldManyLettersBytes)
	case q.Used-q.Limit <= oldReserve(q)/4:
		return oldSmallQueueBytes
	}
	return 0
}

func oldShare(q client.Quota, percent int64) int64 { return q.Limit / 100 * percent }

// around returns the values and their neighbors, without negative numbers and duplicates.
func around(values ...int64) (out []int64) {
	for _, v := range values {
		out = append(out, v-1, v, v+1)
	}
	slices.Sort(out)
	return slices.DeleteFunc(slices.Compact(out), func(v int64) bool { return v < 0 })
}

// usages returns a sweep, and each usage at which a rule changes, with and without a write of some size.
func usages(q client.Quota, size int64) []int64 {
	r := oldReserve(q)
	points := []int64{0, q.Limit, q.Limit + r/4, q.Limit + r/8*2, q.Limit + r/8*3, q.Limit + r*3/8, q.Limit + r/2, q.Limit + r, 10*q.Limit + 2*r,
		q.Limit - 4*oldFewLettersBytes, q.Limit - 4*oldManyLettersBytes, oldShare(q, 95) - 4*oldHandOffBytes}
	for p := int64(88); p <= 112; p++ {
		points = append(points, oldShare(q, p))
	}
	for _, p := range points {
		points = append(points, p-size)
	}
	return around(points...)
}

func TestTableAgreesWithOldRules(t *testing.T) {
	cases := 0
	for _, limit := range around(1, 100, 1000, 1<<20, 4<<20, 40<<20, 40<<20+70, 100<<20, 123456789, 2<<30, 1<<40, math.MaxInt64-1) {
		for _, prefix := range []string{"", "a/"} {
			for _, size := range around(1, 32<<10, 128<<10, 256<<10, 2<<20) {
				q := client.Quota{Prefix: prefix, Limit: limit}
				for _, q.Used = range usages(q, size) {
					m := newMeter(nil)
					m.last = measurement{quotas: []client.Quota{q}, budget: math.MaxInt64}
					m.expires = time.Now().Add(time.Hour)
					cases += compareRecords(t, m, q, size) + compareWrites(t, m, q, size)
				}
			}
		}
	}
	t.Log(cases, "verdicts")
}

var gridKeys = contents{name: "a/k/"}

func compareRecords(t *testing.T, m *meter, q client.Quota, size int64) (cases int) {
	for k := Detail; k <= Progress; k++ {
		allowance := k.oldAllowance(q)
		if rules[k].withinLimit(q, size) != k.oldFits(q, size) || rules[k].allowance(q, size) != allowance {
			t.Fatalf("row %d differs: %+v, size %d", k, q, size)
		}
		for _, held := range around(0, allowance-size) {
			m.written = 0
			m.holdings[gridKeys.name] = &holding{bytes: held, expires: m.expires}
			err := m.admitRecord(t.Context(), Record{Kind: k, Size: size - size/3, Unwritten: size / 3}, gridKeys)
			if (err == nil) != (k.oldFits(q, size) || held <= allowance-size) {
				t.Fatalf("verdict for kind %d differs: %+v, size %d, holding %d", k, q, size, held)
			}
			cases++
		}
	}
	return cases
}

func compareWrites(t *testing.T, m *meter, q client.Quota, size int64) (cases int) {
	m.written = 0
	for _, w := range []*write{
		{},
		{draining: true},
		{draining: true, job: Job{Key: "a/k/job"}},
		{draining: true, job: Job{Key: "a/job"}},
		{draining: true, replaces: true, job: Job{Key: "a/job"}},
		{draining: true, replaces: true, job: Job{Key: "a/job", Packed: true}},
		{draining: true, replaces: true, job: Job{Key: "b/job"}},
	} {
		w.size = size
		row := rules[producer]
		if w.draining {
			row = rules[draining]
		}
		allowance := w.oldAllowance(q)
		if row.withinLimit(q, size) != (q.Used+size <= oldShare(q, w.oldPercent())) || row.allowance(q, size) != allowance {
			t.Fatalf("row differs: %+v, %+v", q, w)
		}
		largest := int64(oldHandOffBytes)
		if isStore(q) {
			largest = oldShare(q, oldCeilingPercent-oldLimitPercent)/oldFreeDivisor + w.size
		}
		if w.largestAllowance(q) != largest {
			t.Fatalf("largest allowance differs: %+v, %+v", q, w)
		}
		if w.refusal(q).Error() != w.oldRefusal(q).Error() {
			t.Fatalf("error differs: %+v, %+v", q, w)
		}
		for _, held := range around(0, allowance-size) {
			m.holdings[gridKeys.name] = &holding{bytes: held, expires: m.expires}
			_, refused := m.refusing(w, gridKeys, 0)
			if refused == (w.oldWithin(q, gridKeys) || held <= allowance-size) {
				t.Fatalf("verdict differs: %+v, %+v, holding %d", q, w, held)
			}
			cases++
		}
	}
	return cases
}

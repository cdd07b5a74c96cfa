package lease

import (
	"fmt"
	"math"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/tidwall/btree"
	"pgregory.net/rapid"
)

var start = time.Unix(1_000_000, 0)

// model is the clock as one would write it without a care for speed.
type model struct {
	running  bool
	now      time.Time
	deadline map[int64]time.Time
	ttl      map[int64]time.Duration
	expiring map[int64]bool
}

func newModel() *model {
	return &model{now: start, deadline: map[int64]time.Time{}, ttl: map[int64]time.Duration{}, expiring: map[int64]bool{}}
}

func (m *model) clear() {
	clear(m.deadline)
	clear(m.ttl)
	clear(m.expiring)
}

func (m *model) grant(id int64, ttl time.Duration) {
	m.ttl[id], m.deadline[id] = ttl, m.now.Add(ttl)
	delete(m.expiring, id)
}

func (m *model) revoke(id int64) {
	delete(m.ttl, id)
	delete(m.deadline, id)
	delete(m.expiring, id)
}

func (m *model) due() []int64 {
	var ids []int64
	for id, d := range m.deadline {
		if !m.expiring[id] && !d.After(m.now) {
			ids = append(ids, id)
		}
	}
	return ids
}

// check compares everything that the clock shows, and its invariants.
func (m *model) check(t require.TestingT, c *Clock) {
	require.Equal(t, len(m.deadline), c.Len())
	first := time.Time{}
	for id, d := range m.deadline {
		if !m.expiring[id] && (first.IsZero() || d.Before(first)) {
			first = d
		}
	}
	next, ok := c.Next()
	if !first.IsZero() {
		require.True(t, ok)
		require.False(t, next.After(first), "Next must not be later than the first deadline")
	}
	require.NoError(t, c.check())
}

// check tells the first invariant of the type's comment that does not hold.
func (c *Clock) check() error {
	first, size := make(map[int64]int64), 0
	c.wheel.slots.Reverse(func(begin int64, ids []int64) bool {
		for _, id := range ids {
			first[id] = begin
		}
		size += len(ids)
		return true
	})
	if size != c.wheel.size {
		return fmt.Errorf("%d ids in the wheel, counted %d", size, c.wheel.size)
	}
	ids, timers := c.running.KeyValues()
	for i, id := range ids {
		if begin, ok := first[id]; !ok || begin > timers[i].deadline {
			return fmt.Errorf("lease %d is in no slot before its deadline", id)
		}
	}
	return nil
}

// estate is Inherited: seconds by id.
type estate struct{ btree.Map[int64, int64] }

func (e *estate) Take(id int64) (int64, bool) { return e.Delete(id) }

func (e *estate) First() (int64, bool) {
	id, _, ok := e.Min()
	return id, ok
}

// promoted returns a clock that has inherited the leases 1 to n.
func promoted(n int, seconds int64) *Clock {
	c, leases := New(), new(estate)
	for id := range int64(n) {
		leases.Set(id+1, seconds)
	}
	c.Promote(leases, start)
	return c
}

// Any sequence of calls shows what a map of deadlines shows.
func TestClockIsAMapOfDeadlines(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c, m := New(), newModel()
		id := rapid.Int64Range(1, 12)
		ttl := rapid.SampledFrom([]time.Duration{0, 1, time.Millisecond, 50 * time.Millisecond, time.Second, 3 * time.Second, 9_000_000_000 * time.Second})
		t.Repeat(map[string]func(*rapid.T){
			"promote": func(t *rapid.T) {
				m.running = true
				m.clear()
				leases := new(estate)
				for _, id := range rapid.SliceOfNDistinct(id, 0, 12, rapid.ID).Draw(t, "ids") {
					seconds := ttl.Draw(t, "ttl") / time.Second
					leases.Set(id, int64(seconds))
					m.grant(id, seconds*time.Second)
				}
				c.Promote(leases, m.now)
			},
			"demote": func(t *rapid.T) {
				if rapid.IntRange(0, 9).Draw(t, "rarely") > 0 {
					return
				}
				m.running = false
				m.clear()
				c.Demote()
			},
			"grant": func(t *rapid.T) {
				id, ttl := id.Draw(t, "id"), ttl.Draw(t, "ttl")
				if m.running {
					m.grant(id, ttl)
				}
				c.Grant(id, ttl, m.now)
			},
			"revoke": func(t *rapid.T) {
				id := id.Draw(t, "id")
				m.revoke(id)
				c.Revoke(id)
			},
			"renew": func(t *rapid.T) {
				id := id.Draw(t, "id")
				want, known := m.ttl[id]
				ok := known && !m.expiring[id]
				got, renewed := c.Renew(id, m.now)
				require.Equal(t, ok, renewed)
				if ok {
					require.Equal(t, want, got)
					m.deadline[id] = later64(m.deadline[id], m.now.Add(want))
				}
			},
			"due": func(t *rapid.T) {
				limit := rapid.IntRange(0, 5).Draw(t, "limit")
				want := m.due()
				got := c.Due(m.now, limit)
				require.Len(t, got, min(limit, len(want)))
				for _, id := range got {
					require.Contains(t, m.due(), id)
					m.expiring[id] = true
				}
			},
			"remaining": func(t *rapid.T) { // not part of check, where it would take over all that is inherited
				id := id.Draw(t, "id")
				deadline, known := m.deadline[id]
				left, ok := c.Remaining(id, m.now)
				require.Equal(t, known, ok)
				require.Equal(t, max(0, deadline.Sub(m.now)), left)
			},
			"restore": func(t *rapid.T) {
				ids := rapid.SliceOfN(id, 0, 4).Draw(t, "ids")
				c.Restore(ids)
				for _, id := range ids {
					delete(m.expiring, id)
				}
			},
			"time passes": func(t *rapid.T) {
				m.now = m.now.Add(rapid.SampledFrom([]time.Duration{1, time.Millisecond, 70 * time.Millisecond, time.Second}).Draw(t, "by"))
			},
			"": func(t *rapid.T) { m.check(t, c) },
		})
	})
}

func later64(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// A renewal that is handed an older time than an earlier one must not bring the end nearer.
//
// Guarantee of docs/guarantees.md: Leases.
func TestRenewNeverShortens(t *testing.T) {
	c := promoted(1, 1)
	c.Renew(1, start.Add(5*time.Second))
	c.Renew(1, start.Add(time.Second))
	require.Empty(t, c.Due(start.Add(6*time.Second-1), 10))
	require.Equal(t, []int64{1}, c.Due(start.Add(6*time.Second), 10))
}

// A time to live beyond what a deadline can hold is cut at the end of time, which is centuries away.
func TestDeadlineDoesNotOverflow(t *testing.T) {
	c := promoted(0, 0)
	c.Grant(1, math.MaxInt64, start)
	c.Renew(1, start.Add(time.Hour))
	require.Empty(t, c.Due(start.Add(1000*time.Hour), 10))
}

// Between the proposal of an expiry and its end in the log, the lease may not be renewed and is not named again; it
// runs on only when the proposal died.
func TestExpiringLease(t *testing.T) {
	c := promoted(0, 0)
	c.Grant(7, time.Second, start)
	now := start.Add(time.Second)
	require.Equal(t, []int64{7}, c.Due(now, 10))
	require.Empty(t, c.Due(now, 10))
	_, ok := c.Renew(7, now)
	require.False(t, ok)
	require.Equal(t, []int64{7}, c.Expiring([]int64{8, 7}))

	c.Restore([]int64{7, 8})
	require.Empty(t, c.Expiring([]int64{7, 8}))
	_, ok = c.Renew(7, now)
	require.True(t, ok)
	require.Empty(t, c.Due(now, 10))
	require.Equal(t, []int64{7}, c.Due(now.Add(time.Second), 10))

	c.Revoke(7)
	c.Restore([]int64{7})
	require.Zero(t, c.Len())
	require.Empty(t, c.Due(now.Add(time.Hour), 10))
}

// Leases that are granted and revoked at once must not leave their ids behind until they would have ended.
func TestRevokedLeasesAreForgotten(t *testing.T) {
	c := promoted(0, 0)
	for id := int64(1); id <= 10_000; id++ {
		c.Grant(id, time.Hour, start)
		c.Revoke(id)
	}
	require.Less(t, c.wheel.size, 10)
	require.NoError(t, c.check())
}

// After a promotion all leases surface at one instant. The call that meets them does a bounded part of the work, says
// by Next that there is more, and later calls finish it.
func TestMassRenewalIsMovedInBoundedSteps(t *testing.T) {
	const n = 3*stepsMax + 17
	c := promoted(n, 1)
	for id := range int64(n - 1) {
		_, ok := c.Renew(id+1, start.Add(500*time.Millisecond))
		require.True(t, ok)
	}
	now := start.Add(time.Second)
	calls, ids := 0, []int64(nil)
	for {
		next, ok := c.Next()
		require.True(t, ok)
		if next.After(now) {
			break
		}
		ids = append(ids, c.Due(now, 100)...)
		calls++
	}
	require.Equal(t, []int64{n}, ids, "only the lease that was not renewed")
	require.Equal(t, 4, calls)
	require.NoError(t, c.check())
}

// A promotion looks at no lease. They can be renewed at once all the same, and each look takes over a bounded part.
func TestPromotionLeavesTheWorkForLater(t *testing.T) {
	const n = 2*stepsMax + 1
	c := promoted(n, 10)
	require.Equal(t, n, c.inherited.Len())
	_, ok := c.Renew(n, start)
	require.True(t, ok)
	for _, left := range []int{stepsMax, 0} {
		next, _ := c.Next()
		require.False(t, next.After(start))
		require.Empty(t, c.Due(start, 1))
		require.Equal(t, left, c.inherited.Len())
	}
	require.Equal(t, n, c.Len())
}

func TestManyDeadlinesShareFewSlots(t *testing.T) {
	c := promoted(0, 0)
	for id := range int64(100_000) {
		c.Grant(id, time.Duration(id)*time.Second, start)
	}
	require.Less(t, c.wheel.slots.Len(), 1000)
	require.Len(t, c.Due(start.Add(3000*time.Second), stepsMax), 3001)
}

func benchmarkClock(n int) *Clock {
	c := promoted(n, 10)
	for c.inherited.Len() > 0 {
		c.Due(start, 1)
	}
	return c
}

func sizes(b *testing.B, f func(b *testing.B, n int)) {
	for _, n := range []int{100_000, 1_000_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) { f(b, n) })
	}
}

func BenchmarkRenew(b *testing.B) {
	sizes(b, func(b *testing.B, n int) {
		c := benchmarkClock(n)
		now, i := start, 0
		b.ReportAllocs()
		for b.Loop() {
			i = (i + 7919) % n
			now = now.Add(time.Microsecond)
			c.Renew(int64(i+1), now)
		}
	})
}

// One turn of the clock under load: every lease renewed once in its time to live, and the wheel kept up.
func BenchmarkRenewAndDue(b *testing.B) {
	sizes(b, func(b *testing.B, n int) {
		c := benchmarkClock(n)
		step := 10 * time.Second / time.Duration(n)
		now, i := start, 0
		b.ReportAllocs()
		for b.Loop() {
			i = (i + 1) % n
			now = now.Add(step)
			c.Renew(int64(i+1), now)
			if i%1000 == 0 && len(c.Due(now.Add(-time.Second), 1000)) > 0 {
				b.Fatal("a renewed lease ended")
			}
		}
	})
}

func BenchmarkBytesPerLease(b *testing.B) {
	sizes(b, func(b *testing.B, n int) {
		before := inUse()
		c := benchmarkClock(n)
		after := inUse()
		for b.Loop() {
			c.Next()
		}
		b.ReportMetric(float64(after-before)/float64(n), "bytes/lease")
	})
}

func inUse() uint64 {
	runtime.GC()
	var s runtime.MemStats
	runtime.ReadMemStats(&s)
	return s.HeapAlloc
}

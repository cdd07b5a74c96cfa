package retention

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	day  = 24 * time.Hour
	year = 365 * day
)

// simTopic is a logStore and guardStore in memory and in simulated time.
type simTopic struct {
	retention limits
	now       int64
	rev       client.Revision
	floor     string
	history   store.History
	records   []store.Segment // that are stored; At is the true time of the commit
	gone      store.Segment   // the last record that was deleted
	done      client.Revision
	guard     storedGuard
	leaseEnd  int64
	writes    int
	countErr  error // of countLosses
	problem   string
	mutant    mutant
}

// mutant breaks one rule of retention in what a pass reads or saves.
type mutant struct {
	saved   func(h *store.History, floor *string)
	commit  func(c *store.Segment)
	handled func(now client.Revision) client.Revision
	sweep   func(until client.Revision) client.Revision
}

func newSimTopic(r limits) *simTopic {
	return &simTopic{retention: r, now: (50 * year).Milliseconds(), rev: 1, floor: sequence.Bound(0)}
}

func (s *simTopic) publish(messages, bytes int64) {
	s.rev++
	s.records = append(s.records, store.Segment{Until: s.rev, At: s.now, Messages: messages, Bytes: bytes})
}

// newPass returns a pass on a host whose clock is off by skew.
func (s *simTopic) newPass(skew time.Duration, kind passKind) *pass {
	state := store.State{History: s.history, Floor: s.floor, Retention: store.Retention(s.retention), Revision: s.rev}
	state.History.Segments = slices.Clone(s.history.Segments)
	clock := func() time.Time { return time.UnixMilli(s.now).Add(skew) }
	return &pass{State: state, kind: kind, log: s, guards: s, clock: clock}
}

// pass makes a pass without the age guard, so that only the topic clock protects from skew.
func (s *simTopic) pass(skew time.Duration, kind passKind) {
	if _, err := s.newPass(skew, kind).trim(context.Background(), guardBounds{allowed: s.rev}); err != nil {
		s.problem = err.Error()
	}
}

func (s *simTopic) guardedPass(t *testing.T, skew time.Duration, kind passKind) {
	t.Helper()
	_, err := s.newPass(skew, kind).run(t.Context())
	require.NoError(t, err)
	require.Empty(t, s.problem)
}

func (s *simTopic) readGuard(context.Context) (storedGuard, error) {
	if s.now >= s.leaseEnd {
		return storedGuard{timed: s.guard.timed}, nil
	}
	s.guard.lease.TTL = time.Duration(s.leaseEnd-s.now) * time.Millisecond
	return s.guard, nil
}

func (s *simTopic) saveGuard(_ context.Context, g *ageGuard) error {
	if ttl, needed := g.needsLease(); needed {
		g.TTL = ttl
		s.leaseEnd = s.now + ttl.Milliseconds()
	}
	marks, timed, err := g.encode()
	s.rev++
	s.guard.marks = client.KV{Value: marks, ModRevision: s.rev}
	s.guard.timed = client.KV{Value: timed, ModRevision: s.rev}
	return err
}

func (s *simTopic) between(from, until client.Revision) []store.Segment {
	after := func(rev client.Revision) int {
		i, _ := slices.BinarySearchFunc(s.records, rev+1, func(c store.Segment, rev client.Revision) int { return cmp.Compare(c.Until, rev) })
		return i
	}
	return s.records[after(from):after(max(from, until))]
}

func (s *simTopic) save(_ context.Context, p *store.State, floor string) error {
	s.rev++
	s.writes++
	s.history = p.History
	s.history.Segments = slices.Clone(p.History.Segments)
	if s.mutant.saved != nil {
		s.mutant.saved(&s.history, &floor)
	}
	s.floor = max(s.floor, floor)
	return nil
}

func (s *simTopic) commits(_ context.Context, from sequence.Position, until client.Revision, _ int64, yield func(store.Segment) bool) error {
	for _, c := range s.between(from.Revision, until) {
		if c.At = 0; s.mutant.commit != nil {
			s.mutant.commit(&c)
		}
		if !yield(c) {
			break
		}
	}
	return nil
}

func (s *simTopic) Since(_ context.Context, from sequence.Position, until client.Revision, ms int64) (sequence.Position, error) {
	for _, c := range s.between(from.Revision, until) {
		if c.At >= ms {
			return sequence.Position{Revision: c.Until - 1}, nil
		}
	}
	return sequence.Position{Revision: until}, nil
}

func (s *simTopic) handled(_ context.Context, _ sequence.Position, now client.Revision) (client.Revision, error) {
	if s.mutant.handled != nil {
		return s.mutant.handled(now), nil
	}
	return min(s.done, now), nil
}

func (s *simTopic) countLosses(context.Context, *store.State) error { return s.countErr }

func (s *simTopic) sweep(_ context.Context, _ string, until client.Revision) (int64, error) {
	if sequence.Bound(until) > s.floor {
		s.problem = "records above the floor were deleted"
	}
	if s.mutant.sweep != nil {
		until = s.mutant.sweep(until)
	}
	old := s.between(0, until)
	if len(old) > 0 {
		s.gone, s.records = old[len(old)-1], s.records[len(old):]
	}
	return int64(len(old)), nil
}

// check compares what is stored with the limits. Records after recent, which are of
// the last pass, are allowed beyond them; so is an age of late.
func (s *simTopic) check(recent client.Revision, late time.Duration, gone store.Segment) string {
	r := s.retention
	all := history{&store.History{Segments: s.records}}.total()
	older := history{&store.History{Segments: s.between(0, recent)}}.total()
	age := func(c store.Segment) time.Duration { return time.Duration(s.now-c.At) * time.Millisecond }
	switch {
	case s.problem != "":
		return s.problem
	case len(s.history.Segments) > segmentsMax:
		return "too many segments"
	case s.gone != gone && (r.Age == 0 || age(s.gone) < r.Age) && (r.Messages == 0 || all.Messages < r.Messages) &&
		(r.Bytes == 0 || all.Bytes < r.Bytes) && (!r.Interest || s.gone.Until > s.done):
		return fmt.Sprintf("a record of age %v was deleted within the limits", age(s.gone))
	case older.Messages == 0:
		return ""
	case r.Age > 0 && age(s.records[0]) > r.Age+r.Age/10+late:
		return fmt.Sprintf("a record of age %v is kept", age(s.records[0]))
	case r.Messages > 0 && all.Messages > r.Messages+r.Messages/10, r.Bytes > 0 && all.Bytes > r.Bytes+r.Bytes/10:
		return fmt.Sprintf("%d messages of %d bytes are kept", all.Messages, all.Bytes)
	}
	return ""
}

// simulate runs a topic for so many passes, with traffic that changes a hundredfold,
// bursts and silences. A host whose clock is off by skew makes some of the passes.
func simulate(seed uint64, r limits, pause time.Duration, passes int, skew time.Duration, m mutant) string {
	rng := rand.New(rand.NewPCG(seed, 0))
	s := newSimTopic(r)
	s.mutant = m
	rate, wrong := int64(1), false
	// A record is dated by the pass after it. When passes are further apart than
	// clocks may differ, each time is trusted only at the next pass.
	late := pause
	if pause > max(store.ClockSkew, r.Age/skewShare) || skew != 0 {
		late = 4 * pause
	}
	for i := range passes {
		if rng.IntN(passes/20) == 0 {
			rate = []int64{0, 1, 10, 100}[rng.IntN(4)]
		}
		commits := min(rate, 1)
		if rng.IntN(passes/4) == 0 {
			commits = 300
		}
		recent, gone := s.rev, s.gone
		for range commits {
			n := 1 + rng.Int64N(max(rate, 1))
			s.publish(n, n*(20+rng.Int64N(200)))
		}
		s.now += pause.Milliseconds()
		if rng.IntN(50) == 0 {
			s.done = s.rev
		}
		if wrong = !wrong && i > 0 && skew != 0 && rng.IntN(5) == 0; wrong {
			s.pass(skew, regularPass)
		}
		s.pass(0, regularPass)
		if s.gone == gone && i%16 != 0 {
			continue
		}
		if problem := s.check(recent, late, gone); problem != "" {
			return fmt.Sprintf("seed %d, pass %d: %s", seed, i, problem)
		}
	}
	if s.gone.Until == 0 {
		return "nothing was ever trimmed"
	}
	return ""
}

type simCase struct {
	r      limits
	pause  time.Duration
	passes int
	skew   time.Duration
}

var simCases = []simCase{
	{limits{Age: 5 * time.Second}, intervalMin, 1000, 0},
	{limits{Age: time.Hour}, intervalMax, 3000, 0},
	{limits{Age: day}, intervalMax, 12000, 0},
	{limits{Age: time.Hour}, day, 365, 0}, // a daily cron job
	{limits{Age: 30 * day}, 2 * time.Hour, 4380, 0},
	{limits{Age: year}, 3 * time.Hour, 4380, 0},
	{limits{Messages: 2000}, 2 * time.Hour, 4380, 0},
	{limits{Bytes: 1 << 20}, 2 * time.Hour, 4380, 0},
	{limits{Age: 60 * day, Messages: 20_000, Bytes: 2 << 20}, 2 * time.Hour, 4380, 0},
	{limits{Interest: true}, 2 * time.Hour, 1000, 0},
	{limits{Age: time.Hour}, intervalMax, 2000, year},
	{limits{Age: time.Hour}, intervalMax, 2000, -30 * time.Minute},
	{limits{Age: 7 * day}, day, 365, -year},
	{limits{Age: 7 * day}, day, 365, 10 * year},
}

// A topic keeps no less than its limits, and no more than a tenth and a pass beyond
// them, from seconds to a year and whatever one host's clock says.
//
// Guarantee of recipes/pubsub: Retention and balance.
func TestRetentionOverAYear(t *testing.T) {
	t.Parallel()
	for _, c := range simCases {
		for seed := range testrun.Size[uint64](1, 2, 2) {
			require.Empty(t, simulate(seed, c.r, c.pause, c.passes, c.skew, mutant{}), "%+v", c)
		}
	}
}

// steady publishes one message and makes one pass each intervalMax.
func (s *simTopic) steady(d, skew time.Duration) {
	for range d / intervalMax {
		s.publish(1, 100)
		s.now += intervalMax.Milliseconds()
		s.pass(skew, regularPass)
	}
}

func TestRetentionAfterAWrongClockWasAlone(t *testing.T) {
	const kept = int(time.Hour / intervalMax)
	s := newSimTopic(limits{Age: time.Hour})
	s.steady(time.Minute, year)
	s.steady(70*time.Minute, 0)
	require.InDelta(t, kept, len(s.records), float64(kept/10), "dates in the future do not stop trimming")
	s.steady(5*time.Minute, -10*year)
	s.steady(5*time.Minute, 0)
	require.GreaterOrEqual(t, len(s.records), kept, "dates in the past expire nothing")
	s.steady(70*time.Minute, 0)
	require.InDelta(t, kept, len(s.records), float64(kept/10))
}

func TestChangedRetentionAppliesToWhatIsStored(t *testing.T) {
	s := newSimTopic(limits{})
	s.steady(10*time.Hour, 0)
	s.retention = limits{Messages: 1000}
	s.pass(0, regularPass)
	require.InDelta(t, 1050, len(s.records), 50)
	s.retention = limits{Messages: 7}
	s.pass(0, regularPass)
	require.Len(t, s.records, 7)
	s.retention = limits{Age: 35 * time.Second}
	s.pass(0, exactPass)
	require.Len(t, s.records, 3)
}

// The first segment of a stored history may span the whole topic.
func TestHistoryOfTheFirstRelease(t *testing.T) {
	s := newSimTopic(limits{Age: day})
	for range 240 {
		s.publish(1, 100)
		s.now += time.Hour.Milliseconds()
	}
	stored := fmt.Sprintf(`{"at":%d,"revision":241,"trimmed":{"until":0,"at":0,"floor":"","messages":0,"bytes":0},"deleted":"",
		"segments":[{"until":241,"at":%[1]d,"floor":"00000000000000e0","messages":0,"bytes":0}]}`, s.now)
	require.NoError(t, json.Unmarshal([]byte(stored), &s.history))
	s.pass(0, exactPass)
	require.Len(t, s.records, 24)
}

func TestIdleTopicIsEmptiedAndThenNotWritten(t *testing.T) {
	s := newSimTopic(limits{Age: day})
	s.steady(time.Minute, 0)
	idle := func(d time.Duration) (writes int) {
		s.writes = 0
		for range d / intervalMax {
			s.now += intervalMax.Milliseconds()
			s.pass(0, regularPass)
		}
		return s.writes
	}
	require.Less(t, idle(day+5*time.Minute), 60)
	require.Empty(t, s.records)
	require.Zero(t, idle(day))
}

// One record gets its date and mark, and the next pass comes much later.
func TestAgeCutByKindOfPass(t *testing.T) {
	for name, c := range map[string]struct {
		after, skew time.Duration
		cutBy       []passKind
	}{
		"fresh, clock ahead":    {56 * time.Minute, day, nil},
		"unproven, not old":     {58 * time.Minute, 0, nil},
		"unproven, clock ahead": {58 * time.Minute, day, []passKind{exactPass}},
		"unproven, old":         {61 * time.Minute, 0, []passKind{exactPass}},
		"expired":               {64 * time.Minute, 0, []passKind{regularPass, exactPass, idlePass}},
		"expired, clock behind": {64 * time.Minute, -10 * time.Minute, nil},
		"the lease has expired": {day, 0, []passKind{regularPass, exactPass, idlePass}},
	} {
		for _, kind := range []passKind{regularPass, exactPass, idlePass} {
			s := newSimTopic(limits{Age: time.Hour})
			s.publish(1, 100)
			s.guardedPass(t, 0, regularPass)
			s.now += c.after.Milliseconds()
			s.guardedPass(t, c.skew, kind)
			require.Equal(t, slices.Contains(c.cutBy, kind), len(s.records) == 0, "%s, kind %d", name, kind)
		}
	}
}

func TestSizeCutByKindOfPass(t *testing.T) {
	for kind, kept := range map[passKind][]int{regularPass: {405, 325}, idlePass: {405, 325}, exactPass: {325, 325}} {
		s := newSimTopic(limits{Age: time.Hour, Messages: 320})
		for range 405 {
			s.publish(1, 100)
		}
		for i, want := range kept {
			s.guardedPass(t, 0, kind)
			require.Len(t, s.records, want, "kind %d, pass %d", kind, i)
		}
	}
}

func TestNothingIsDeletedBeforeItIsCounted(t *testing.T) {
	s := newSimTopic(limits{Messages: 1})
	s.publish(1, 100)
	s.publish(1, 100)
	s.countErr = client.ErrUncertain
	_, err := s.newPass(0, exactPass).run(t.Context())
	require.ErrorIs(t, err, client.ErrUncertain)
	require.Len(t, s.records, 2)

	s.countErr = nil
	s.retention = limits{}
	s.guardedPass(t, 0, regularPass)
	require.Len(t, s.records, 1, "a saved cut is finished under any limits")
}

// Three segments have two records each. A pass that could not save has deleted some of them.
func TestMissingRecordsAreAnUncountedCut(t *testing.T) {
	for _, r := range []limits{{Age: time.Hour}, {Messages: 1000}} {
		for _, deleted := range []int{0, 2, 3, 6} {
			s := newSimTopic(r)
			for range 3 {
				s.publish(1, 100)
				s.publish(1, 100)
				s.pass(0, regularPass)
			}
			all := s.records
			s.records = all[deleted:]
			p := s.newPass(0, regularPass)
			_, err := p.run(t.Context())
			require.NoError(t, err)
			require.Empty(t, s.problem)
			require.Equal(t, all[deleted:], s.records)
			require.Equal(t, p.Uncounted, s.history.Trimmed.Until)
			for i, record := range all {
				require.Equal(t, i < deleted, record.Until <= p.Uncounted, "%+v, %d deleted, record %d", r, deleted, i)
			}
		}
	}
}

func TestEmptyRestOfASegmentIsNoUncountedCut(t *testing.T) {
	s := newSimTopic(limits{Age: time.Hour})
	s.publish(1, 100)
	marked := s.rev
	s.rev++
	s.now += day.Milliseconds()
	_, err := s.newPass(0, exactPass).trim(t.Context(), guardBounds{allowed: marked})
	require.NoError(t, err)
	require.Empty(t, s.records)
	require.Len(t, s.history.Segments, 1)

	p := s.newPass(0, regularPass)
	_, err = p.run(t.Context())
	require.NoError(t, err)
	require.Zero(t, p.Uncounted)
}

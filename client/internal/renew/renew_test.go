package renew

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// The figures of a lease of ten seconds.
const (
	suspectAfter = 5 * time.Second
	lostAfter    = 10*time.Second - 10*time.Millisecond - 2*time.Second
)

// Guarantee of docs/guarantees.md: Sessions.
func TestDeadline(t *testing.T) {
	d := Deadline{SentAt: Instant{Mono: 100 * time.Second, Wall: 100 * time.Second}, TTL: 10 * time.Second}
	for _, c := range []struct {
		name          string
		elapsed, jump time.Duration
		state         State
		remaining     time.Duration
	}{
		{"at once", 0, 0, Active, lostAfter},
		{"later", 4 * time.Second, 0, Active, lostAfter - 4*time.Second},
		{"just active", suspectAfter - 1, 0, Active, lostAfter - suspectAfter + 1},
		{"suspect", suspectAfter, 0, Suspect, lostAfter - suspectAfter},
		{"just suspect", lostAfter - 1, 0, Suspect, 1},
		{"lost", lostAfter, 0, Lost, 0},
		{"long lost", time.Hour, 0, Lost, 0},
		{"a correction of the clock", time.Second, 200 * time.Millisecond, Active, lostAfter - 1200*time.Millisecond},
		{"suspended briefly", time.Second, 251 * time.Millisecond, Suspect, lostAfter - 1251*time.Millisecond},
		{"suspended", time.Second, 3 * time.Second, Suspect, lostAfter - 4*time.Second},
		{"suspended for long", time.Second, time.Hour, Lost, 0},
		{"clock set back", time.Second, -time.Hour, Active, lostAfter - time.Second},
	} {
		now := Instant{Mono: 100*time.Second + c.elapsed, Wall: 100*time.Second + c.elapsed + c.jump}
		require.Equal(t, c.state, d.State(now), c.name)
		require.Equal(t, c.remaining, d.remaining(now), c.name)
	}
	short := Deadline{TTL: 2 * time.Second}
	require.Equal(t, 2*time.Second-2*time.Millisecond-400*time.Millisecond, short.lifetime())
}

// Programs have chosen their TTLs for an outage of 19/30 of it, less the allowance for drift.
func TestDefaultStopTimeLeavesTimeForAnOutage(t *testing.T) {
	for ttl := time.Second; ttl <= 5*time.Minute; ttl += time.Second {
		d := Deadline{TTL: ttl}
		require.Equal(t, min(ttl/5, 5*time.Second), d.stopTime())
		require.Equal(t, ttl/2, d.suspectAfter())
		require.GreaterOrEqual(t, d.lifetime()-renewalInterval(ttl), ttl/30*19-ttl/driftPart, ttl)
	}
}

func TestSuspectFollowsTheRenewalAndPrecedesLost(t *testing.T) {
	const ttl = 12 * time.Second
	for stopTime := time.Second; stopTime <= StopTimeMax(ttl); stopTime += time.Second {
		d := Deadline{TTL: ttl, StopTime: stopTime}
		require.Greater(t, d.suspectAfter(), ttl/renewPart, stopTime)
		require.Less(t, d.suspectAfter(), d.lifetime(), stopTime)
	}
}

// TestLongestTTL: the longest one that a server grants is renewed like any other.
func TestLongestTTL(t *testing.T) {
	const ttl = 9_000_000_000 * time.Second
	require.InDelta(t, float64(ttl)/renewPart, float64(renewalInterval(ttl)), float64(ttl)/renewPart*renewJitterPercent/100)
}

// fixture is a Renewer without goroutines, with one lease whose first renewal is outstanding.
type fixture struct {
	*Renewer
	now   Instant
	lease *Lease
	keep  bool // the result of Lost
	ends  []End
	ended int
}

func (*fixture) StateChanged() {}
func (f *fixture) Ended()      { f.ended++ }

func (f *fixture) Lost(end End) bool {
	f.ends = append(f.ends, end)
	return f.keep
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{}
	f.Renewer = New(Config{Now: func() Instant { return f.now }, Context: context.Background(), Go: func(func()) bool { return true }})
	var err error
	f.lease, err = f.Add(1, Deadline{TTL: 10 * time.Second}, f)
	require.NoError(t, err)
	f.attempt = &attempt{cancel: func() {}, stream: struct{ Stream }{}}
	f.now = Instant{4 * time.Second, 4 * time.Second}
	p, _ := f.plan(f.now)
	require.Equal(t, []int64{1}, p.due)
	return f
}

var renewed = &pb.LeaseKeepAliveResponse{ID: 1, TTL: 10}

func TestLostIsFinal(t *testing.T) {
	t.Run("a late response", func(t *testing.T) {
		f := newFixture(t)
		f.now = Instant{lostAfter, lostAfter}
		f.acknowledge(f.attempt, renewed)
		require.Equal(t, []End{{Reason: ErrExpired, TTL: 10 * time.Second, Elapsed: lostAfter, StopTime: 2 * time.Second}}, f.ends)
		require.Zero(t, f.AnyID())
	})
	t.Run("a clock that is set back", func(t *testing.T) {
		f := newFixture(t)
		for _, jump := range []time.Duration{time.Hour, -time.Hour} {
			f.now.Wall += jump
			state, _ := f.lease.State()
			require.Equal(t, Lost, state)
		}
		want := End{Reason: ErrExpired, TTL: 10 * time.Second, Elapsed: 4 * time.Second, Suspended: time.Hour, StopTime: 2 * time.Second}
		require.Equal(t, []End{want}, f.ends)
	})
}

func TestKeptLeaseIsRenewedAndStaysLost(t *testing.T) {
	f := newFixture(t)
	f.keep = true
	f.now = Instant{lostAfter, lostAfter}
	f.acknowledge(f.attempt, renewed)
	state, remaining := f.lease.State()
	require.Equal(t, Lost, state)
	require.Zero(t, remaining)
	require.Zero(t, f.AnyID())
	require.Equal(t, 6*time.Second, f.lease.UntilExpiry())

	f.now = Instant{time.Minute, time.Minute}
	p, _ := f.plan(f.now)
	require.Equal(t, []int64{1}, p.due, "a restarted server may still have the lease")
	require.Positive(t, p.wait)
	require.Positive(t, p.sendLimit)
	require.Zero(t, f.ended)

	f.acknowledge(f.attempt, &pb.LeaseKeepAliveResponse{ID: 1})
	f.lease.End(ErrClosed)
	require.Equal(t, 1, f.ended)
	require.Len(t, f.ends, 1)
	_, running := f.plan(f.now)
	require.False(t, running)
}

// TestResponseOnAnOldStream cannot be told from that of a newer renewal, so it does not count.
func TestResponseOnAnOldStream(t *testing.T) {
	f := newFixture(t)
	f.acknowledge(&attempt{}, renewed)
	_, remaining := f.lease.State()
	require.Equal(t, lostAfter-4*time.Second, remaining)
	f.acknowledge(f.attempt, renewed)
	_, remaining = f.lease.State()
	require.Equal(t, lostAfter, remaining)
	require.EqualValues(t, 1, f.AnyID())
}

func TestLeasesAreBounded(t *testing.T) {
	f := newFixture(t)
	for id := int64(2); id <= LeasesMax; id++ {
		_, err := f.Add(id, Deadline{TTL: time.Minute}, f)
		require.NoError(t, err)
	}
	_, err := f.Add(LeasesMax+1, Deadline{TTL: time.Minute}, f)
	require.ErrorIs(t, err, ErrLimit)

	f.keep = true
	f.now = Instant{lostAfter, lostAfter}
	f.plan(f.now)
	_, err = f.Add(LeasesMax+1, Deadline{TTL: time.Minute}, f)
	require.NoError(t, err, "a lease that is Lost can be replaced")
	f.lease.End(ErrClosed)
	_, err = f.Add(LeasesMax+2, Deadline{TTL: time.Minute}, f)
	require.ErrorIs(t, err, ErrLimit)
}

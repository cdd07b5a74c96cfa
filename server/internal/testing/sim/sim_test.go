package sim

import (
	"cmp"
	"flag"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

var (
	oneSeed     = flag.Uint64("seed", 0, "run this seed only, and tell its options and trace")
	manySeeds   = flag.Uint64("seeds", 0, "run this many seeds in place of the quick number")
	firstSeed   = flag.Uint64("first", 1, "the first of them")
	planted     = flag.String("mutant", "None", "plant this mutant in TestSeeds, to see which seeds find it")
	trustClaims = flag.Bool("trust", false, "run TestSeeds with Options.TrustClaims")
)

// quickSeeds is the least number whose sums are checked. Fewer run by default.
const quickSeeds = 60

// longSeeds is the least number that must reach every rare state.
const longSeeds = 2000

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// run is deterministic: raft draws its election timeouts from crypto/rand.
func run(t *testing.T, seed uint64, o Options) Report {
	cryptotest.SetGlobalRandom(t, seed)
	return Run(seed, o)
}

func check(t *testing.T, seed uint64, o Options, r Report) {
	t.Helper()
	if r.Err != nil {
		t.Errorf("seed %d, after %v: %v\noptions: %+v\ncounts: %v\nreplay: go test ./server/internal/testing/sim -run %s -seed=%d",
			seed, r.Time, r.Err, o, r.Counts, t.Name(), seed)
	}
}

// seedRange returns the seeds that the flags ask for.
func seedRange() (first, count uint64) {
	if *oneSeed > 0 {
		return *oneSeed, 1
	}
	return *firstSeed, cmp.Or(*manySeeds, testrun.Size[uint64](4, 12, quickSeeds))
}

func mutantNamed(t *testing.T, name string) Mutant {
	for m := range mutants {
		if m.String() == name {
			return m
		}
	}
	t.Fatalf("-mutant=%s: want one of %v", name, Mutants())
	return None
}

// TestSeeds runs clusters under faults. One in a hundred runs twice, to see that a seed decides everything.
// It goes on after a seed that fails; -v prints each failure at once.
//
// Guarantee of docs/guarantees.md: Durability.
// Guarantee of docs/guarantees.md: Order of writes.
// Guarantee of docs/guarantees.md: Reads.
// Guarantee of docs/guarantees.md: Watches.
// Guarantee of docs/guarantees.md: Leases.
// Guarantee of client: Slow members.
func TestSeeds(t *testing.T) {
	first, count := seedRange()
	var sum Counts
	began := time.Now()
	for seed := first; seed < first+count; seed++ {
		o := Draw(seed)
		o.Mutant = mutantNamed(t, *planted)
		o.TrustClaims = *trustClaims
		r := run(t, seed, o)
		sum.Add(r.Counts)
		check(t, seed, o, r)
		if seed%100 == 1 || *oneSeed > 0 {
			again := run(t, seed, o)
			assert.Equal(t, r.Trace, again.Trace, "seed %d", seed)
			assert.Equal(t, r.Counts, again.Counts, "seed %d", seed)
		}
		if *oneSeed > 0 {
			t.Logf("trace %x after %v of virtual time, options %+v", r.Trace, r.Time, o)
		}
	}
	took := time.Since(began)
	t.Logf("%d seeds in %v, %.1f a second: %v", count, took.Round(time.Millisecond), float64(count)/took.Seconds(), sum)
	ordinary := !*trustClaims && *planted == None.String() // other runs check less, or end early
	if ordinary && count >= quickSeeds {
		requireEnough(t, sum)
	}
	if ordinary && count >= longSeeds {
		for _, f := range sum.coverageFields() {
			assert.NotZero(t, *f.n, "never reached in %d seeds: %s", count, f.name)
		}
	}
}

// requireEnough fails when too little happened: a quiet run proves nothing.
func requireEnough(t *testing.T, sum Counts) {
	for _, floor := range []struct {
		name   string
		got    int
		perRun float64
	}{
		{"entries", sum.Entries, 300},
		{"commands", sum.Commands, 600},
		{"acknowledged writes", sum.Acked, 400},
		{"linearizable reads", sum.Reads, 80},
		{"local reads", sum.LocalReads, 50},
		{"reads of old revisions", sum.OldReads, 50},
		{"deferrals", sum.Deferrals, 1},
		{"skipped ticks", sum.IdleTicks, 20},
		{"elections", sum.Elections, 3},
		{"crashes", sum.Crashes, 3},
		{"power cuts", sum.PowerCuts, 1},
		{"leader crashes during writes", sum.LeaderKills, 0.3},
		{"crashes during a log write", sum.TornWrites, 0.1},
		{"strikes after a vote", sum.StrikesAfter[Voted], 0.1},
		{"damaged logs refused", sum.CorruptionsRefused, 0.1},
		{"failed syncs", sum.SyncFailures, 0.5},
		{"partitions", sum.Partitions, 3},
		{"pauses", sum.Pauses, 1},
		{"stalls", sum.Stalls, 0.25},
		{"leaders isolated", sum.Isolations, 0.08},
		{"splits", sum.Splits, 0.3},
		{"rival candidates", sum.Rivals, 0.35},
		{"stalled disks", sum.DiskStalls, 0.5},
		{"long stalls", sum.LongStalls, 0.05},
		{"slow appliers", sum.SlowApplies, 1},
		{"trials", sum.Trials, 1},
		{"transfers", sum.Transfers, 1},
		{"changes of members", sum.Reconfigurations, 2},
		{"members joined", sum.Joined, 1},
		{"learners promoted", sum.Promoted, 0.2},
		{"members removed", sum.Removed, 0.5},
		{"checkpoints", sum.Checkpoints, 30},
		{"snapshots installed", sum.Snapshots, 0.5},
		{"loads from the WAL", sum.Loads, 0.5},
		{"compactions", sum.Compactions, 1.5},
		{"renewals", sum.Renewals, 15},
		{"renewals refused", sum.RenewalsRefused, 15},
		{"reads of leases", sum.LeaseReads, 3},
		{"lease expiries", sum.Expiries, 2},
		{"locks", sum.Locks, 3},
		{"locks lost", sum.LocksLost, 1},
		{"guarded writes", sum.GuardedWrites, 6},
		{"events watched", sum.Watched, 800},
		{"watches moved", sum.WatchesMoved, 20},
		{"watches compacted", sum.WatchesCompacted, 3},
		{"progress reports", sum.ProgressReports, 60},
		{"sends blocked", sum.BlockedSends, 3},
		{"archive scans", sum.ArchiveScans, 10},
		{"quotas set", sum.QuotasSet, 3},
		{"quotas removed", sum.QuotasRemoved, 0.5},
		{"writes refused by a quota", sum.QuotaRefusals, 10},
		{"writes into a reserve", sum.ReserveWrites, 1},
		{"restarts with quotas", sum.QuotaRestarts, 0.5},
		{"installs with quotas", sum.QuotaInstalls, 0.2},
		{"messages checked against the disk", sum.Claims, 1000},
		{"digests compared", sum.Digests, 15},
		{"history operations", sum.HistoryOps, 200},
		{"histories decided", sum.Histories - sum.Undecided, 0.95},
	} {
		if at := floor.perRun * float64(sum.Runs); float64(floor.got) < at {
			t.Errorf("only %d %s in %d runs, %.0f expected at least", floor.got, floor.name, sum.Runs, at)
		}
	}
}

func TestQuietClusterLosesNothing(t *testing.T) {
	o := drawTimed(1)
	o.Loss, o.Duplicate, o.TailChance, o.ClockSpread, o.LockerPauses = 0, 0, 0, 0, 0
	o.Partitions, o.Crashes, o.LeaderKills, o.Pauses, o.Stalls, o.SlowDisks = 0, 0, 0, 0, 0, 0
	o.SyncFailures, o.Transfers, o.Campaigns, o.Isolations, o.Rivals, o.Corruption = 0, 0, 0, 0, 0, 0
	o.Reconfigs, o.LateApplies, o.DiskStalls, o.Trials = 0, 0, 0, nil
	o.ReadFailures = 0
	r := run(t, 1, o)
	check(t, 1, o, r)
	require.Zero(t, r.Counts.Uncertain+r.Counts.NotApplied+r.Counts.LocksLost)
	require.Equal(t, 1, r.Counts.Elections)
}

func TestScheduleKeepsOrder(t *testing.T) {
	var s schedule
	var got []int
	for i, at := range []time.Duration{5, 3, 5, 1, 3, 9, 1} {
		s.push(event{at: at, run: func() { got = append(got, i) }})
	}
	for {
		e, ok := s.pop(8)
		if !ok {
			break
		}
		e.run()
	}
	require.Equal(t, []int{3, 6, 1, 4, 0, 2}, got)
	require.Len(t, s.events, 1)
}

func TestCountsAddAndPrint(t *testing.T) {
	a := Counts{Runs: 1, Locks: 2}
	a.Add(Counts{Runs: 1, CheckCounts: CheckCounts{Undecided: 3}})
	require.Equal(t, Counts{Runs: 2, Locks: 2, CheckCounts: CheckCounts{Undecided: 3}}, a)
	require.Equal(t, "runs 2, locks 2, histories undecided 3", a.String())
	require.Empty(t, Counts{}.String())
}

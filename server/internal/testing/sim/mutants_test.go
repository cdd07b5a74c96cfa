package sim

import (
	"errors"
	"flag"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
)

// hunt tells how a mutant is caught: by which oracles, within how many seeds from which on, and with what options, which
// make its kind of accident likely.
type hunt struct {
	first, seeds uint64
	oracles      []string
	incidental   []string // oracles that may see other harm of the mutant first; such a seed does not count
	tune         func(*Options)
}

// lost are the oracles that see a member forget what it had promised; raft itself panics when it sees that first.
var lost = []string{"panic", "log", "leader", "ack", "state", "history", "read", "liveness"}

// hunts find each mutant by the harm that it does, with Options.TrustClaims unless they name the oracle "durable".
var hunts = map[Mutant]hunt{
	SkipSync:         {first: 1, seeds: 20, oracles: lost, tune: func(o *Options) { o.Crashes, o.PowerCuts = ms(300), 1 }},
	EarlyAppended:    {first: 1, seeds: 20, oracles: lost, tune: func(o *Options) { o.Crashes, o.PowerCuts, o.Sync = ms(300), 1, ms(10) }},
	AckEarly:         {first: 1, seeds: 20, oracles: []string{"ack", "history"}},
	UnconfirmedReads: {first: 1, seeds: 20, oracles: []string{"read", "history"}},
	ReusedReadID: {first: 1, seeds: 40, oracles: []string{"read", "history"}, tune: func(o *Options) {
		o.Think, o.Transfers, o.Crashes, o.Clients = ms(3), ms(200), ms(500), 8
	}},
	ForgetTombstone: {first: 1, seeds: 20, oracles: []string{"state", "watch", "read"}},
	CheckpointAhead: {first: 1, seeds: 20, oracles: []string{"state", "log", "watch", "read"}},
	ExpireUnfenced: {first: 1, seeds: 40, oracles: []string{"lease"}, tune: func(o *Options) {
		o.Reconfigs, o.LateApplies = 0, 0
		o.Active = ms(15000)
		o.Lockers, o.TTL, o.LockerPauses, o.Campaigns, o.Transfers = 6, 1, 0.5, ms(150), ms(300)
	}},
	ShortDeadlines: {first: 1, seeds: 20, oracles: []string{"lease"}},
	// A lease of a second is renewed five times in it, and a leader without connections leads on for one to two election
	// timeouts: every client that keeps to it for so long is told a lie. A third leader would hide that by beginning anew.
	RenewUnconfirmed: {first: 1, seeds: 20, oracles: []string{"lease"}, tune: func(o *Options) {
		o.Isolations, o.TTL, o.Lockers = ms(500), 1, 6
		o.Crashes, o.LeaderKills, o.Stalls, o.Transfers, o.Campaigns, o.Rivals = 0, 0, 0, 0, 0, 0
	}},
	DropVote: {first: 1, seeds: 40, oracles: []string{"leader", "log"}, tune: func(o *Options) {
		o.Members, o.Rivals, o.Delay, o.Sync = 3, ms(60), ms(10), us(200)
		o.Aim = Aim{After: [transitions]float64{Voted: 0.9}, Strikes: []Strike{PowerCut, ProcessCrash}, Lasts: ms(3)}
		o.Think, o.Lockers, o.Reconfigs, o.SyncFailures = ms(300), 1, 0, 0 // so that both rivals have the whole log
		o.Crashes, o.LeaderKills, o.Partitions, o.Isolations, o.Stalls, o.Pauses, o.SlowDisks = 0, 0, 0, 0, 0, 0, 0
	}},
	StaleBatch: {first: 1, seeds: 20, oracles: []string{"ack"}, tune: func(o *Options) {
		o.Transfers, o.Campaigns, o.TailChance, o.Tail, o.Reorder = ms(150), ms(300), 0.2, ms(800), true
	}},
	RepeatedBatch: {first: 1, seeds: 20, oracles: []string{"ack"}},
	LockUnchecked: {first: 1, seeds: 20, oracles: []string{"lock"}, tune: func(o *Options) {
		o.Lockers, o.TTL, o.LockerPauses = 6, 1, 0.5
	}},
	WatchSkips: {first: 1, seeds: 20, oracles: []string{"watch"}},
	LearnerVouches: {first: 1, seeds: 40, oracles: []string{"read", "history"}, tune: func(o *Options) {
		o.divide(newRand(1))
		o.Members = 3
		o.Learners = 1
	}},
	MinorityVouches: {first: 1, seeds: 40, oracles: []string{"read", "history"}, tune: func(o *Options) {
		o.divide(newRand(1))
		o.Members = 5
	}},
	Amnesia:       {first: 1, seeds: 20, oracles: lost, tune: func(o *Options) { o.Crashes, o.Corruption = ms(200), 0 }},
	ForgetRemoved: {first: 1, seeds: 20, oracles: []string{"state"}, tune: func(o *Options) { o.Reconfigs, o.Crashes = ms(200), ms(300) }},
	CarriedOut:    {first: 1, seeds: 20, oracles: []string{"members", "panic"}, tune: func(o *Options) { o.Reconfigs = ms(100) }},
	ForgetQuotaChange: {first: 1, seeds: 20, oracles: []string{"quota"}, tune: func(o *Options) {
		o.QuotaChanges = ms(100)
		o.Crashes = ms(500)
	}},

	EarlyVoteRequest: {first: 1, seeds: 40, oracles: []string{"leader"}, tune: strikeElections},
	EarlyVote: {first: 1, seeds: 40, oracles: []string{"leader"}, tune: func(o *Options) {
		strikeElections(o)
		o.Aim = Aim{After: [transitions]float64{Voted: 0.7}, Strikes: []Strike{PowerCut}, Lasts: ms(1)}
		o.Delay = ms(10)
	}},
	VoteRequestBeforeLog: {first: 1, seeds: 20, oracles: []string{"durable"}, tune: func(o *Options) {
		o.SlowSyncs = 0.3
		o.Rivals = ms(200)
	}},
	LateChangeCommit: {first: 1, seeds: 20, oracles: []string{"liveness"}, tune: func(o *Options) {
		idle(o)
		o.Members = 2
		o.LeastVoters = 1
		o.Resizes = ms(100)
		o.Aim = Aim{After: [transitions]float64{RemovalAcked: 1}, Strikes: []Strike{ProcessCrash}, Spread: 1, Lasts: ms(200)}
	}},
	ChangeSkipped: {first: 1, seeds: 20, oracles: []string{"members"}, tune: func(o *Options) { o.Reconfigs = ms(100) }},

	ExpiryRestored: {first: 1, seeds: 20, oracles: []string{"lease"}, tune: func(o *Options) { o.keepLeader(newRand(1)) }},
	CompactionMissed: {first: 1, seeds: 20, oracles: []string{"watch"}, tune: func(o *Options) {
		o.Compactions = ms(1500)
		o.HistoryBytes = 4 << 10
		o.SlowReads = 0.6
		o.Watchers = 4
	}},

	RenewWaitsForApply: {first: 1, seeds: 20, oracles: []string{"renewal"}, tune: only(Trial{Failure: StalledApply})},
	TransferSkipped:    {first: 1, seeds: 40, oracles: []string{"election"}, tune: only(slices.Repeat([]Trial{{Failure: Stop}}, 4)...)},
	TransferNotRetried: {first: 1, seeds: 20, oracles: []string{"election"}, tune: only(Trial{Failure: Stop, LoseTransfer: true})},
	StallNotHandedOver: {first: 1, seeds: 20, oracles: []string{"election"}, tune: only(Trial{Failure: StalledDisk})},
	LoopWaitsForDisk:   {first: 1, seeds: 20, oracles: []string{"election", "liveness"}, tune: only(Trial{Failure: StalledDisk})},
	ReaderWaitsForDisk: {first: 1, seeds: 20, oracles: []string{"election"}, tune: only(Trial{Failure: StalledDisk})},

	LateHeartbeat: {first: 1, seeds: 20, oracles: []string{"ticks"}, tune: idle},
	IdleUntilTimeout: {first: 1, seeds: 20, oracles: []string{"ticks"}, tune: func(o *Options) {
		idle(o)
		o.Members = 3
		o.Partitions = ms(300)
		o.Outage = ms(200)
	}},

	IdentityIgnored: {
		first: 1, seeds: 30, oracles: mixed, incidental: []string{"founding", "liveness"},
		tune: longer(mistakes(400, 3000, Mistakes{Emptying: ms(2000)})),
	},
	TimelineIgnored: {
		first: 1, seeds: 40, oracles: mixed, incidental: []string{"liveness"},
		tune: longer(mistakes(600, 0, Mistakes{Copies: ms(100), Rollbacks: ms(700)})),
	},
	LoadingIgnored:   {first: 1, seeds: 20, oracles: []string{"founding"}, tune: mistakes(20, 0, Mistakes{Emptying: ms(1000), Loading: ms(300)})},
	ForceUnchecked:   {first: 1, seeds: 20, oracles: []string{"force"}, tune: mistakes(400, 3000, Mistakes{Forcing: ms(1500)})},
	RemovalForgotten: {first: 1, seeds: 20, oracles: []string{"removed"}, tune: mistakes(300, 1000, Mistakes{Forcing: ms(1000)})},

	JoinIgnored:      {first: 1, seeds: 10, oracles: []string{"liveness"}, tune: mistakes(200, 3000, Mistakes{Replacing: ms(3000)})},
	HasRunIgnored:    {first: 1, seeds: 10, oracles: []string{"founding"}, tune: mistakes(200, 3000, Mistakes{Emptying: ms(1500)})},
	NotAddedIgnored:  {first: 1, seeds: 20, oracles: []string{"founding"}, tune: mistakes(200, 0, Mistakes{Replacing: ms(1000)})},
	DataIgnored:      {first: 1, seeds: 20, oracles: []string{"founding", "liveness"}, tune: mistakes(100, 0, Mistakes{Restores: ms(700), Emptying: ms(700)})},
	UntrustedIgnored: {first: 1, seeds: 20, oracles: []string{"founding"}, tune: mistakes(100, 0, Mistakes{Emptying: ms(1000), OtherCA: 1})},
	MissingIgnored:   {first: 1, seeds: 20, oracles: []string{"founding"}, tune: mistakes(400, 0, Mistakes{Emptying: ms(1000), WaitForAll: true})},
	NeverFounds:      {first: 1, seeds: 5, oracles: []string{"liveness"}, tune: mistakes(200, 0, Mistakes{})},
	SeedKept:         {first: 1, seeds: 20, oracles: []string{"liveness"}, tune: mistakes(200, 0, Mistakes{Restores: ms(4000), Growth: ms(1000)})},
	MemberDiscarded:  {first: 1, seeds: 10, oracles: []string{"liveness"}, tune: mistakes(200, 3000, Mistakes{})},
}

// idle leaves little load, and no fault that comes at a random time.
func idle(o *Options) {
	o.Faults = Faults{Outage: ms(50)}
	o.Network = Network{Delay: o.Delay}
	o.lighten()
}

// strikeElections makes a run one of many elections on erratic disks, with power cuts after them.
func strikeElections(o *Options) {
	idle(o)
	o.Members = 3
	o.Rivals = ms(60)
	o.SlowSyncs = 0.4
	o.Active = ms(20000)
	o.Aim = Aim{After: [transitions]float64{Elected: 0.7}, Strikes: []Strike{PowerCut}, Spread: 1, Lasts: ms(10)}
}

// mixed are the oracles that see two histories in one directory; raft itself panics when it sees that first.
var mixed = []string{"lineage", "survivor", "log", "panic"}

// mistakes makes a run one of three founders with these mistakes, and these milliseconds of outage and between faults.
func mistakes(outage, faults int, m Mistakes) func(*Options) {
	return func(o *Options) {
		m.Recreation = ms(1000)
		o.Mistakes, o.Members, o.Active, o.Loss = m, 3, ms(15000), 0
		o.Outage, o.Crashes, o.Partitions = ms(outage), ms(faults), ms(faults)
	}
}

// longer gives a rare accident more time.
func longer(tune func(*Options)) func(*Options) {
	return func(o *Options) {
		tune(o)
		o.Active *= 4
	}
}

// only shortens the load, and adds trials.
func only(trials ...Trial) func(*Options) {
	return func(o *Options) { o.Active, o.Trials = ms(300), trials }
}

// leastCaught is the share of a mutant's seeds that must catch it, so that no hunt lives on luck.
const leastCaught = 0.1

var wholeHunt = flag.Bool("hunt", false, "run all seeds of every mutant, also when enough have caught it, to tell the share")

// TestMutants plants each bug and requires that runs under faults catch it; at full size, by more than a lucky seed.
// A default run without flags plants every fourth.
func TestMutants(t *testing.T) {
	asked := *wholeHunt || *manySeeds > 0 || flag.Lookup("test.run").Value.String() != ""
	all := asked || testrun.AtLeast(testrun.Integration)
	for i, m := range Mutants() {
		h, ok := hunts[m]
		require.True(t, ok, "%v has no hunt", m)
		if !all && i%4 != 1 {
			continue
		}
		t.Run(m.String(), func(t *testing.T) {
			enough := testrun.Size(1, 1, leastCaught*float64(h.seeds))
			var caught []uint64
			ran := uint64(0)
			for ran < h.seeds && (*wholeHunt || float64(len(caught)) < enough) {
				seed := h.first + ran
				ran++
				v := h.run(t, m, seed)
				if v == nil {
					continue
				}
				if slices.Contains(h.incidental, v.Oracle) {
					t.Logf("seed %d does not count: %.160s", seed, v.Error())
					require.Nil(t, h.run(t, None, seed), "seed %d without the mutant", seed)
					continue
				}
				if len(caught) == 0 || !slices.Contains(h.oracles, v.Oracle) {
					t.Logf("caught by seed %d: %.160s", seed, v.Error())
				}
				caught = append(caught, seed)
				if !slices.Contains(h.oracles, v.Oracle) {
					t.Errorf("seed %d: caught by the oracle %q; expected one of %q", seed, v.Oracle, h.oracles)
				}
			}
			t.Logf("caught by %d of %d seeds, of which %d ran: %d", len(caught), h.seeds, ran, caught)
			if float64(len(caught)) < enough {
				t.Errorf("caught by %d of %d seeds, %.0f expected at least", len(caught), h.seeds, enough)
			}
		})
	}
}

// TestOrdinarySeedsFindMutants does not tune the options: Draw itself must combine the faults that these mutants need.
func TestOrdinarySeedsFindMutants(t *testing.T) {
	const seedsMax = 500
	wanted := []Mutant{WatchSkips}
	if testrun.AtLeast(testrun.Integration) {
		wanted = append(wanted, MinorityVouches)
	}
	if testrun.AtLeast(testrun.Full) {
		wanted = append(wanted, ExpiryRestored, CompactionMissed)
	}
	for _, m := range wanted {
		t.Run(m.String(), func(t *testing.T) {
			for seed := uint64(1); seed <= seedsMax; seed++ {
				o := Draw(seed)
				o.Mutant = m
				if v, ok := errors.AsType[*Violation](run(t, seed, o).Err); ok {
					t.Logf("caught by seed %d: %.160s", seed, v.Error())
					require.Contains(t, hunts[m].oracles, v.Oracle)
					return
				}
			}
			t.Errorf("not caught by %d seeds", seedsMax)
		})
	}
}

// TestClaimsExposeMutants needs no fault: a broken rule of durability shows as soon as a member acts on it.
func TestClaimsExposeMutants(t *testing.T) {
	h := hunt{oracles: []string{"durable"}, tune: func(o *Options) {
		idle(o)
		o.Resizes = ms(100)
		o.Compactions = 0
	}}
	for _, m := range []Mutant{SkipSync, EarlyAppended, DropVote, EarlyVoteRequest, EarlyVote, LateChangeCommit} {
		t.Run(m.String(), func(t *testing.T) { requireViolation(t, "durable", h.run(t, m, 1)) })
	}
	require.Nil(t, h.run(t, None, 1))
}

// run runs one seed with the bug and returns what it broke, or nil.
func (h hunt) run(t *testing.T, m Mutant, seed uint64) *Violation {
	o := drawTimed(seed)
	o.TrustClaims = !slices.Contains(h.oracles, "durable")
	o.Mutant, o.Trials = m, nil
	o.QuotaChanges = 0
	if h.tune != nil {
		h.tune(&o)
	}
	r := run(t, seed, o)
	if r.Err == nil {
		return nil
	}
	var v *Violation
	require.True(t, errors.As(r.Err, &v))
	return v
}

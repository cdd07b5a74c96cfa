package sim

import (
	"math/rand/v2"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/watch"
)

// The cluster's clockwork, in the time of a member whose clock is right.
const (
	heartbeatInterval = 40 * time.Millisecond
	electionTimeout   = 200 * time.Millisecond
	requestTimeout    = 2 * time.Second
	slowWrite         = time.Second
	stallTimeout      = 6 * time.Second
	maxHandover       = 5 * time.Second // more than the node's timeout on the slowest clock
)

// Options are everything that a seed decides besides the draws during the run.
type Options struct {
	Load
	Network
	Faults
	Aim
	Tuning
	Mistakes
	Members     int     // at the start
	Learners    int     // added soon after the start
	LeastVoters int     // that removals leave
	ClockSpread float64 // clocks run at 1 +- this, each at its own rate
	Trials      []Trial // after the faults have healed
	Mutant      Mutant
	// TrustClaims turns off the comparison of messages and applied entries with the disks, so that only the harm shows.
	TrustClaims bool
}

// Load is what clients do.
type Load struct {
	Active        time.Duration // how long, and how long there are faults
	Clients       int
	Lockers       int
	LeaseClients  int
	Watchers      int           // clients, with one stream each
	Think         time.Duration // mean pause of a client between operations
	Keys          int
	HistoryPerKey int           // operations on a key before it gives way to another
	Burst         time.Duration // mean time between bursts of writes
	BurstMax      int
	Compactions   time.Duration // mean time between; 0: none
	HealthChecks  time.Duration // likewise
	QuotaChanges  time.Duration // likewise; 0 also turns off the writes that quotas limit
	TTL           int64         // of the lockers' leases, in seconds
	LockerPauses  float64       // how likely a locker is to do nothing for about as long
}

// Network is what happens to messages.
type Network struct {
	Delay           time.Duration // mean
	Distance        time.Duration // added for the links of about half of the members
	TailChance      float64       // of a delay by Tail more
	Tail            time.Duration
	Loss, Duplicate float64
	Reorder         bool    // messages overtake each other on one link
	Coalesce        float64 // share of control messages that are read together with the next
}

// Faults are mean times between faults; 0 turns one off.
type Faults struct {
	Outage       time.Duration // mean time that faults last
	Partitions   time.Duration
	Crashes      time.Duration // of any member
	LeaderKills  time.Duration // crashes of a leader with writes under way
	SlowSyncs    float64       // share of syncs that take far longer than the others
	PowerCuts    float64       // share of crashes that lose what was not synced
	Pauses       time.Duration
	Stalls       time.Duration // of a leader, with its connections
	Isolations   time.Duration // of a leader, for longer than a lease lasts
	Splits       time.Duration // into two sides, with broken connections and reads on both
	Rivals       time.Duration // between elections with two candidates
	Corruption   time.Duration // of one member's log, once a run at most
	SlowDisks    time.Duration
	DiskStalls   time.Duration
	SyncFailures time.Duration
	Transfers    time.Duration
	Campaigns    time.Duration
	Reconfigs    time.Duration // changes of members, of which some are refused
	Resizes      time.Duration // changes of members that take the cluster through all its sizes
	LateApplies  time.Duration // of a member that applies far behind its log
	LongStalls   time.Duration // of writes, beyond the request timeout and under one leader
	Overload     float64       // share of expiries that the node refuses

	SlowReaders   float64       // highest share of a watch stream's responses after which its client stops reading
	SlowReads     float64       // share of a stream's reads of the checkpoint that take long
	ReadFailures  float64       // share of those, and of reads of the WAL, that fail
	DispatchDelay time.Duration // mean time by which the hub's dispatcher is late
}

// Mistakes are mean times between an operator's actions; 0 turns one off. Unless it is the zero value, the run has many
// histories, and its own load and oracles.
type Mistakes struct {
	Emptying    time.Duration // of one founder's directory, a majority's, or all
	Copies      time.Duration // of all directories
	Rollbacks   time.Duration // to those copies
	Restores    time.Duration
	Forcing     time.Duration // of a member, whatever the others do
	Recreation  time.Duration // of a cluster in which a member has stopped for good
	Growth      time.Duration // of a cluster of fewer than four members
	Shrinking   time.Duration
	Replacing   time.Duration // of a member, by `member replace`
	DNSFailures time.Duration // of one host's name

	Loading    time.Duration // mean time that a member takes to start
	OtherCA    float64       // share of emptyings in which the hosts get certificates of another CA
	WaitForAll bool          // founders wait for all founders
}

// Tuning sets the limits of the members, low enough to be reached.
type Tuning struct {
	Sync            time.Duration // mean duration of a sync
	Checkpoints     time.Duration // mean time between those of a member
	SaveTime        time.Duration // mean duration of one
	SegmentBytes    int64
	WALBatchBytes   int // 0: the default
	SweepKeys       int // likewise
	LogBytes        int
	HistoryBytes    int
	EntryBytes      int
	BatchesInFlight int
	BusyAppends     int
	Queued          int // proposals or reads beyond which a member refuses more; 0: the default
	Watch           watch.Limits
}

// Draw makes the options of a seed. Each seed has a subset of the faults, at rates of its own.
func Draw(seed uint64) Options {
	o, rng := drawTimed(seed), rand.New(rand.NewPCG(seed, 0x0b712))
	o.Members = []int{1, 2, 3, 3, 3, 4, 5, 5}[rng.IntN(8)]
	o.LeastVoters = []int{1, 1, 2, 3}[rng.IntN(4)]
	o.Aim = drawAim(rng)
	o.Coalesce = [...]float64{0, 0.8}[rng.IntN(2)] * rng.Float64()
	if rng.IntN(2) == 0 {
		o.Resizes = ms(50 + rng.IntN(400))
	}
	o.LeaseClients = rng.IntN(2)
	o.HealthChecks = oneOf(rng, 0, ms(500))
	o.LongStalls = oneOf(rng, 0, 0, 0, ms(6000))
	o.Overload = oneOf(rng, 0, 0, 0.4)
	o.WALBatchBytes = oneOf(rng, 0, 0, 1<<10, 4<<10)
	o.SweepKeys = oneOf(rng, 0, 8)
	o.Queued = oneOf(rng, 0, 0, 0, 8, 32)
	switch {
	case seed%7 == 0: // not drawn, so that every range of seeds has its share
		o.divide(rng)
	case rng.IntN(10) == 0:
		o.keepLeader(rng)
	case rng.IntN(4) == 0:
		o.narrow(rng)
	case rng.IntN(3) == 0:
		o.churn(rng)
	}
	if rng.IntN(8) == 0 {
		o.lighten()
	}
	return o
}

// outages returns the mean times between the faults that take a member out for long.
func (o *Options) outages() []*time.Duration {
	return []*time.Duration{
		&o.Partitions, &o.Crashes, &o.LeaderKills, &o.Pauses, &o.Stalls, &o.Isolations, &o.SlowDisks, &o.DiskStalls, &o.SyncFailures,
		&o.LongStalls,
	}
}

// narrow leaves few kinds of outage, so that they do not hide each other, and makes those frequent.
func (o *Options) narrow(rng *rand.Rand) {
	for _, mean := range o.outages() {
		*mean /= 4
		if rng.IntN(3) > 0 {
			*mean = 0
		}
	}
}

// churn gets the cluster through many transitions: leaders change often, the only outages are short strikes, and the
// members finish their writes in any order.
func (o *Options) churn(rng *rand.Rand) {
	for _, mean := range o.outages() {
		*mean = 0
	}
	o.Transfers = ms(30 + rng.IntN(200))
	o.Rivals /= 15
	o.Outage = ms(100)
	o.After = drawChances(rng, 0.8)
	o.Strikes = append(o.Strikes, PowerCut, PowerCut)
	o.Lasts = ms(2 << rng.IntN(5))
	o.SlowSyncs = 0.1 + 0.4*rng.Float64()
	o.Loss /= 10
	o.Distance = 0
	if rng.IntN(3) > 0 {
		o.lighten()
		o.Active *= 2 // at about the same cost
	}
}

// divide leaves splits and a few stalls as the only outages, because the larger side elects only if nearly all of its
// members are healthy. The cluster starts with enough members to have several on each side, and changes them seldom.
func (o *Options) divide(rng *rand.Rand) {
	stalls := o.Stalls
	for _, mean := range append(o.outages(), &o.Corruption) {
		*mean = 0
	}
	o.Stalls = 3 * stalls
	o.Splits = ms(200 + rng.IntN(400))
	o.Members = oneOf(rng, 3, 3, 4, 5, 5, 5, 5)
	o.Learners = max(4-o.Members, rng.IntN(2))
	o.Reconfigs *= 10
	o.Resizes *= 10
	o.Aim = Aim{}
	o.Loss /= 10
	o.Distance = 0
	o.Think *= 10 // for about the same cost
	o.Burst *= 10
	o.Watchers = 1
	o.Lockers = 1
}

// keepLeader leaves the faults under which a term lasts, because a new leader starts all leases again and settles every
// uncertain proposal.
func (o *Options) keepLeader(rng *rand.Rand) {
	for _, mean := range append(o.outages(), &o.Transfers, &o.Campaigns, &o.Rivals, &o.Reconfigs, &o.Resizes, &o.Corruption) {
		*mean = 0
	}
	o.Aim = Aim{}
	o.Loss /= 10
	o.LongStalls = ms(500 + rng.IntN(2000))
	o.LeaseClients = 2 + rng.IntN(2)
	o.Active *= 2
	o.Think *= 4 // for about the same cost
	o.Burst *= 2
}

// lighten makes the cluster almost idle: logs are equal, and no next write stores what the last one has left out.
func (o *Options) lighten() {
	o.Think = ms(400)
	o.Burst = ms(3000)
	o.Lockers = 1
	if o.LongStalls == 0 {
		o.LeaseClients = 0
	}
}

// drawAim draws a subset of the transitions, each with its chance, and a subset of the strikes, with weights.
func drawAim(rng *rand.Rand) Aim {
	a := Aim{Spread: 0.3 + 0.7*rng.Float64(), Repeat: 0.5 * rng.Float64(), Cascade: rng.Float64(), Lasts: ms(5 << rng.IntN(7))}
	a.After = drawChances(rng, [...]float64{0, 0.3, 0.6, 0.6, 1}[rng.IntN(5)])
	if rng.IntN(2) == 0 {
		a.Strikes = []Strike{PowerCut}
	}
	for range 1 + rng.IntN(3) {
		a.Strikes = append(a.Strikes, Strike(rng.IntN(int(strikes))))
	}
	return a
}

// drawChances draws the chance of a strike for about this share of the transitions.
func drawChances(rng *rand.Rand, share float64) (after [transitions]float64) {
	for t := range transitions {
		if rng.Float64() < share {
			after[t] = transitionTable[t].maxChance * (0.25 + 0.75*rng.Float64())
		}
	}
	return after
}

// drawTimed draws the load, the network and the faults that come at random times, for three or five members.
func drawTimed(seed uint64) Options {
	rng := rand.New(rand.NewPCG(seed, 0x0b710))
	o := Options{Members: 3, LeastVoters: 3}
	o.Load = Load{
		Active: 6 * time.Second, Clients: 3 + rng.IntN(4), Lockers: 2 + rng.IntN(2), Watchers: 3,
		Think: ms(5 + rng.IntN(20)), Keys: 3 + rng.IntN(5), HistoryPerKey: 20 + rng.IntN(80),
		Burst: ms(30 + rng.IntN(150)), BurstMax: 2 + rng.IntN(24), TTL: int64(1 + rng.IntN(2)),
	}
	o.Tuning = Tuning{
		Sync: us(100 + rng.IntN(4000)), Checkpoints: ms(50 + rng.IntN(500)), SaveTime: ms(1 + rng.IntN(60)),
		SegmentBytes: 1 << (13 + rng.IntN(6)), LogBytes: 1 << (9 + rng.IntN(9)), HistoryBytes: 1 << (12 + rng.IntN(8)),
		EntryBytes: 1 << (8 + rng.IntN(12)), BatchesInFlight: 1 + rng.IntN(3), BusyAppends: int(seed % 3),
	}
	o.Delay, o.Outage, o.PowerCuts = us(100+rng.IntN(2000)), ms(400), rng.Float64()
	if rng.IntN(3) == 0 {
		o.Members = 5
	}
	maybe := func(d *time.Duration, least, most int) {
		if rng.IntN(3) > 0 {
			*d = ms(least + rng.IntN(most-least))
		}
	}
	maybe(&o.Partitions, 300, 2000)
	maybe(&o.Crashes, 300, 2500)
	maybe(&o.LeaderKills, 400, 2500)
	maybe(&o.Pauses, 500, 3000)
	maybe(&o.SlowDisks, 500, 3000)
	maybe(&o.SyncFailures, 600, 3000)
	maybe(&o.Transfers, 300, 3000)
	maybe(&o.Campaigns, 500, 3000)
	maybe(&o.Compactions, 200, 1500)
	maybe(&o.Stalls, 1000, 5000)
	o.Loss = [...]float64{0, 0.05, 0.3}[rng.IntN(3)] * rng.Float64()
	o.Duplicate = [...]float64{0, 0.1}[rng.IntN(2)] * rng.Float64()
	o.ClockSpread = [...]float64{0, 0.2}[rng.IntN(2)] * rng.Float64()
	o.SlowSyncs = [...]float64{0, 0.05}[rng.IntN(2)] * rng.Float64()
	o.LockerPauses = [...]float64{0, 0.3}[rng.IntN(2)]
	o.Reorder = rng.IntN(2) == 0
	if rng.IntN(2) == 0 {
		o.TailChance, o.Tail = 0.05*rng.Float64(), ms(20+rng.IntN(400))
	}
	maybe(&o.Isolations, 2000, 8000)
	maybe(&o.Rivals, 500, 3000)
	if rng.IntN(3) == 0 {
		o.Corruption = ms(500 + rng.IntN(5000))
	}
	maybe(&o.Reconfigs, 150, 800)
	maybe(&o.LateApplies, 500, 3000)
	maybe(&o.DiskStalls, 2000, 8000)
	if rng.IntN(5) == 0 {
		o.Distance = ms(5 + rng.IntN(36))
	}
	for range 2 {
		o.Trials = append(o.Trials, Trial{Failure(rng.IntN(int(failures))), rng.IntN(4) == 0, rng.IntN(2) == 0})
	}
	if seed%2 == 0 {
		o.QuotaChanges = ms(40 + rng.IntN(260))
	}
	o.drawWatches(rng)
	return o
}

// drawWatches draws the hub's limits, from those that every batch exceeds to those that none does, and the streams' faults.
func (o *Options) drawWatches(rng *rand.Rand) {
	o.Watch = watch.Limits{
		DispatchWork: oneOf(rng, 1, 8, 4096), PublishWork: oneOf(rng, 0, 4, 32),
		CacheBytes: oneOf(rng, 2<<10, 16<<10, 1<<20), CacheEvents: oneOf(rng, 8, 64, 512),
		QueueEvents: oneOf(rng, 4, 32, 4096), BatchBytes: oneOf(rng, 200, 2<<10, 1<<20),
		TurnRevisions: oneOf[int64](rng, 3, 20, 1000),
	}
	o.SlowReaders = oneOf(rng, 0, 0.05, 0.4)
	o.SlowReads = oneOf(rng, 0, 0.1, 0.6)
	if o.SlowReads > 0 && rng.IntN(2) == 0 {
		o.HistoryBytes = 2 << 10 // so that streams often read the checkpoint
	}
	o.ReadFailures = oneOf(rng, 0, 0.1)
	o.DispatchDelay = oneOf(rng, 0, ms(1), ms(30))
}

// DrawMistakes makes the options of a seed for a run with Mistakes. A fifth of the seeds has only faults, which come
// early enough to disturb the founding.
func DrawMistakes(seed uint64) Options {
	o, rng := drawTimed(seed), rand.New(rand.NewPCG(seed, 0x0b711))
	o.Members, o.Active, o.Loss = []int{1, 3, 3, 3}[rng.IntN(4)], 10*time.Second, o.Loss/3
	o.Crashes, o.Partitions = ms(1500), ms(1500)
	o.Mistakes = Mistakes{Growth: ms(700), Copies: ms(1000), Recreation: ms(1500), Loading: ms(5 + rng.IntN(300)), WaitForAll: rng.IntN(2) == 0}
	o.OtherCA = 0.2
	o.QuotaChanges = 0
	if seed%2 == 0 {
		o.Aim = drawAim(rng)
	}
	if seed%5 == 0 {
		o.Active, o.Crashes, o.Partitions, o.Outage, o.Loading = 2*time.Second, ms(150), ms(150), ms(100), ms(5)
		return o
	}
	for _, mean := range []*time.Duration{&o.Emptying, &o.Rollbacks, &o.Restores, &o.Forcing, &o.Shrinking, &o.Replacing, &o.DNSFailures} {
		if rng.IntN(3) > 0 {
			*mean = ms(1000 + rng.IntN(5000))
		}
	}
	if seed%5 == 1 { // the shipped settings, and nothing after which the manual allows two clusters
		o.WaitForAll = true
		o.Rollbacks = 0
		o.Forcing = 0
	}
	return o
}

func ms(n int) time.Duration { return time.Duration(n) * time.Millisecond }
func us(n int) time.Duration { return time.Duration(n) * time.Microsecond }

package sim

import (
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Violation is a broken rule.
type Violation struct {
	Oracle string // see the package comment; "panic" for a panic of the code under test
	Text   string
}

// Error names the oracle and tells what it saw.
func (v *Violation) Error() string { return v.Oracle + ": " + v.Text }

// Report is the outcome of a run.
type Report struct {
	Counts Counts
	Trace  uint64        // equal for equal runs
	Time   time.Duration // virtual
	Err    error         // a *Violation, or nil
}

// sim is one run.
type sim struct {
	Options
	schedule
	seed   uint64
	rng    *rand.Rand
	nodes  []*member
	net    *network
	oracle *oracle
	counts Counts
	trace  uint64

	observer observer  // oracle, or operator
	operator *operator // nil in a run without Mistakes

	running    *coroutine // nil while an event runs by itself
	conditions []condition
	coroutines []func() // end the coroutines
	closed     bool

	load         bool          // clients start operations
	faulty       bool          // faults happen
	isolated     bool          // a leader is, for now
	growing      bool          // resize adds voters
	stalledUntil time.Duration // before then, no further long stall begins
	splitUntil   time.Duration // the end of the last split
	clients      []*kvClient
	lockers      []*locker
	watchers     []*watchClient
	keys         []clientKey
	history      []*operation
	values       int // distinct values written
}

// observer is told what the members do.
type observer interface {
	leads(term uint64, n *member)
	elected(n *member, st replica.Status)
	applying(n *member, e replica.Entry, commands []state.Command)
	applied(n *member, e replica.Entry)
	// loaded is called when a member's machine was made from its checkpoint.
	loaded(n *member)
}

// Run runs one cluster. It is deterministic as long as crypto/rand is; see the package comment.
func Run(seed uint64, o Options) (r Report) {
	s := &sim{Options: o, seed: seed, rng: newRand(seed), load: true, faulty: true}
	defer func() {
		if p := recover(); p != nil {
			r.Err = violationOf(p)
		}
		s.counts.Runs = 1
		r.Counts, r.Trace, r.Time = s.counts, s.trace, s.now
		s.close()
	}()
	if o.Mistakes != (Mistakes{}) {
		s.runWithMistakes()
		return r
	}
	s.boot()
	s.startClients()
	s.startFaults()
	s.runUntil(o.Active)
	s.heal()
	s.checkLiveness()
	s.load = false
	for _, t := range o.Trials {
		s.trial(t)
	}
	s.drain()
	s.requireHealth()
	s.finishWatches()
	s.finish()
	return r
}

func violationOf(recovered any) *Violation {
	if v, ok := recovered.(*Violation); ok {
		return v
	}
	return &Violation{Oracle: "panic", Text: fmt.Sprintf("%v\n%s", recovered, debug.Stack())}
}

// close ends the coroutines.
func (s *sim) close() {
	s.closed = true
	for _, stop := range s.coroutines {
		stop()
	}
}

func (s *sim) violate(oracle, format string, args ...any) {
	panic(&Violation{Oracle: oracle, Text: fmt.Sprintf("at %v: ", s.now) + fmt.Sprintf(format, args...)})
}

func (s *sim) boot() {
	s.net = newNetwork(s)
	s.oracle = newOracle(s)
	s.observer = s.oracle
	for i := range s.Members {
		s.nodes = append(s.nodes, newMember(s, uint64(i+1)))
	}
	for _, n := range s.nodes {
		n.create()
	}
	s.oracle.configure(bootIndex, s.nodes[0].store.members)
	for _, n := range s.nodes {
		n.start()
	}
}

// after runs fn later, whatever happens to any node.
func (s *sim) after(d time.Duration, fn func()) { s.push(event{at: s.now + d, run: fn}) }

// afterOn runs fn on a node later, unless the node is restarted before.
func (s *sim) afterOn(n *member, d time.Duration, fn func()) {
	s.push(event{at: s.now + d, node: n, epoch: n.epoch, run: fn})
}

// arriveAt runs fn on whatever start of a node is there then. It may be down.
func (s *sim) arriveAt(n *member, at time.Duration, fn func()) {
	s.push(event{at: at, node: n, any: true, run: fn})
}

// maxEvents ends a run in which messages multiply without bound. An average run has 15,000.
const maxEvents = 2_000_000

// runUntil lets virtual time pass.
func (s *sim) runUntil(end time.Duration) {
	for {
		e, ok := s.pop(end)
		if !ok {
			break
		}
		s.now = e.at
		if e.node != nil {
			if !e.any && e.epoch != e.node.epoch {
				continue
			}
			if e.node.pausedUntil > s.now {
				e.at = e.node.pausedUntil // its place among the others is kept
				e.node.resumedAt = max(e.node.resumedAt, e.at)
				s.insert(e)
				continue
			}
		}
		s.counts.Events++
		if s.counts.Events > maxEvents {
			s.violate("liveness", "the run has more than %d events: %s", maxEvents, s.describe())
		}
		e.run()
		s.pollConditions()
	}
	s.now = end
}

// await lets time pass until cond holds, and reports whether it did within the timeout.
func (s *sim) await(timeout time.Duration, cond func() bool) bool {
	for end := s.now + timeout; !cond(); s.runUntil(s.now + heartbeatInterval/4) {
		if s.now >= end {
			return false
		}
	}
	return true
}

// note adds to the trace, by FNV-1a.
func (s *sim) note(what string, numbers ...uint64) {
	const prime = 1099511628211
	h := s.trace ^ uint64(s.now)
	for _, c := range []byte(what) {
		h = (h ^ uint64(c)) * prime
	}
	for _, n := range numbers {
		for shift := 0; shift < 64; shift += 16 {
			h = (h ^ n>>shift&0xffff) * prime
		}
	}
	s.trace = h
}

func newRand(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0x51b)) }

func (s *sim) chance(p float64) bool { return p > 0 && s.rng.Float64() < p }

func oneOf[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// around draws a duration with the given mean, most of them below it and a few well above.
func (s *sim) around(mean time.Duration) time.Duration {
	return time.Duration(float64(mean) * min(s.rng.ExpFloat64(), 5))
}

func (s *sim) pick() *member {
	members := s.current()
	return members[s.rng.IntN(len(members))]
}

// leader returns the member that leads the latest term, if it is up.
func (s *sim) leader() *member {
	var best *member
	for _, n := range s.nodes {
		if n.up && n.leads() && (best == nil || n.term > best.term) {
			best = n
		}
	}
	return best
}

// heal ends all faults and brings everybody back whose disk is sound.
func (s *sim) heal() {
	s.faulty = false
	s.net.heal()
	for _, n := range s.nodes {
		n.slow, n.late, n.pausedUntil, n.failSync = 1, 1, 0, false
		n.open(&n.diskStall)
		n.open(&n.applyStall)
		if !n.up {
			n.restart()
		}
	}
}

// checkLiveness requires a write and a read through every member in time. Only a stranded cluster gets the operator's help.
func (s *sim) checkLiveness() {
	// A handover is a fault that healing does not end. Between distant members each of its attempts may cost an election.
	handsOver := func(n *member) bool { return n.up && n.handovers > 0 }
	if !s.await(maxHandover, func() bool { return !slices.ContainsFunc(s.nodes, handsOver) }) {
		s.violate("liveness", "a handover has not ended after %v: %s", maxHandover, s.describe())
	}
	err := s.probe()
	if survivor := s.stranded(); survivor != nil {
		s.counts.Reached[Stranded]++
		s.forceAlone(survivor)
		err = s.probe()
	}
	if err != nil {
		s.violate("liveness", "10 election timeouts after everything was healed, %v; %s", err, s.describe())
	}
}

// probe writes and reads through every member for ten election timeouts, and reports one that has not served both.
func (s *sim) probe() error {
	slowest := electionTimeout
	members := s.members()
	for _, n := range members {
		slowest = max(slowest, time.Duration(float64(electionTimeout)/n.rate))
	}
	wrote, read := make([]bool, len(members)), make([]bool, len(members))
	for i, n := range members {
		var probe func()
		probe = func() {
			if !wrote[i] {
				s.put(n, "probe/"+fmt.Sprint(i), s.value(), func(o outcome, _ int64) { wrote[i] = wrote[i] || o == applied })
			}
			if !read[i] && n.up {
				n.read(func(*state.View) { read[i] = true })
			}
			if !wrote[i] || !read[i] {
				s.after(electionTimeout/2, probe)
			}
		}
		probe()
	}
	s.runUntil(s.net.calm() + 10*slowest)
	for i, n := range members {
		if !slices.Contains(s.members(), n) {
			continue // it was removed
		}
		if !wrote[i] || !read[i] {
			return fmt.Errorf("member %d: wrote %v, read %v", n.id, wrote[i], read[i])
		}
	}
	return nil
}

// drain lets the leases run out after the load has ended.
func (s *sim) drain() {
	s.runUntil(s.now + clientTimeout + 2*electionTimeout) // for the requests under way
	if s.await(time.Duration(s.TTL+1)*1300*time.Millisecond+17*electionTimeout, s.settled) {
		return
	}
	for _, n := range s.members() {
		if !n.up {
			s.violate("liveness", "member %d is down", n.id)
		}
		if n.openRequests > 0 {
			s.violate("liveness", "member %d never completes %d requests", n.id, n.openRequests)
		}
		if infos := n.mach.Leases(); len(infos) > 0 {
			s.violate("liveness", "lease %x has not ended on member %d", infos[0].ID, n.id)
		}
	}
	s.violate("liveness", "the members do not catch up: %s", s.describe())
}

func (s *sim) settled() bool {
	for _, n := range s.members() {
		if !n.up || n.openRequests > 0 || len(n.mach.Leases()) > 0 || n.index() != uint64(len(s.oracle.entries))+bootIndex {
			return false
		}
	}
	return true
}

// finish compares the members for the last time and checks what can be checked only at the end.
func (s *sim) finish() {
	for _, n := range s.members() {
		s.oracle.compareDigest(n)
	}
	s.oracle.finish()
	s.checkHistory()
	s.countSizes()
}

// value returns a value that is written once in a run.
func (s *sim) value() string {
	s.values++
	return fmt.Sprintf("v%d", s.values)
}

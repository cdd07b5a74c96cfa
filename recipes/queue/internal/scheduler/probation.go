package scheduler

import "slices"

// probationFor is for how many ms a worker's first running suspect keeps other suspects from starting.
const probationFor = 10_000

// probation clears the suspects that have run for a while without a crash, so that long jobs do not run one at a time.
// Each one that is cleared and still runs shortens the wait of the next.
//
// A suspect whose next crash would make it a dead letter is never cleared, and does not start beside a cleared one.
// So a suspect that crashes its workers can add to the counts of others, but does not bury them.
type probation struct {
	running []trial
}

type trial struct {
	claim    *claim
	began    int64 // see clock.elapsed
	extended bool  // it lasts until the job ends
}

func (t trial) ended() bool { return t.claim.over || t.claim.running == 0 }

func (p *probation) begin(c *claim, elapsed int64) {
	p.running = append(p.running, trial{claim: c, began: elapsed})
}

// active reports whether a suspect runs, cleared or not.
func (p *probation) active() bool {
	return slices.ContainsFunc(p.running, func(t trial) bool { return !t.ended() })
}

// extend makes the running suspects exclude all others until they end.
func (p *probation) extend() {
	for i := range p.running {
		p.running[i].extended = true
		p.running[i].claim.cleared = false
	}
}

// advance clears the suspects whose time has come.
func (p *probation) advance(limits *Limits, elapsed int64) {
	p.running = slices.DeleteFunc(p.running, trial.ended)
	if t, left := p.next(limits, elapsed); t != nil && left <= 0 {
		t.cleared = true
	}
}

func (p *probation) wake(limits *Limits, elapsed int64, a *alarm) {
	if t, left := p.next(limits, elapsed); t != nil {
		a.in(left)
	}
}

// next returns the suspect that is cleared next, or nil, and the ms until then.
func (p *probation) next(limits *Limits, elapsed int64) (_ *claim, left int64) {
	for earlier, t := range p.running {
		if !t.claim.cleared && !t.extended && !limits.fatal(t.claim.crashes()+1) {
			return t.claim, t.began + probationFor/int64(earlier+1) - elapsed
		}
	}
	return nil, 0
}

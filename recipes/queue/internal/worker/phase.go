package worker

import (
	"time"
)

// phase says how far a member is on the way to an orderly end. It only moves forward:
//
//	working ──► finishing ──► draining
//	   └─────────────────────────▲
//
// In the last two phases, the loop returns as soon as all jobs have ended and the shards are released. An abort makes
// the loop return in any phase.
type phase uint8

const (
	// working claims jobs and starts them.
	working phase = iota
	// finishing starts no more jobs, and lets the running jobs take any time. Receive is in this phase once it has enough jobs.
	finishing
	// draining is like finishing, but has a time limit, after the end of Run's context or in Client.Close. When the drain
	// timeout has passed, the handlers are interrupted.
	draining
)

// phasesConfig is what phases needs.
type phasesConfig struct {
	enough       <-chan struct{} // closed to enter finishing; see Config.Enough
	stop         <-chan struct{} // closed to enter draining
	endDrain     <-chan struct{} // see Config.EndDrain
	drainTimeout time.Duration
}

// phases moves a member from phase to phase. Only the loop uses it.
type phases struct {
	conf    phasesConfig
	current phase

	// The loop selects on these channels. Each is nil while it has no effect.
	enough        <-chan struct{}
	stop          <-chan struct{}
	endDrain      <-chan struct{}
	drainTimedOut <-chan time.Time
}

func newPhases(conf phasesConfig) *phases {
	return &phases{conf: conf, current: working, enough: conf.enough, stop: conf.stop}
}

// advance enters a later phase if one was requested. It does not block.
func (p *phases) advance() {
	select {
	case <-p.enough:
		p.current = finishing
		p.enough = nil
	case <-p.stop:
		p.current = draining
		p.enough = nil
		p.stop = nil
		p.endDrain = p.conf.endDrain
		p.drainTimedOut = time.After(p.conf.drainTimeout)
	default:
	}
}

// drainEnded records that the loop has received from endDrain, which would otherwise stay ready.
func (p *phases) drainEnded() {
	p.endDrain = nil
}

func (p *phases) phase() phase {
	return p.current
}

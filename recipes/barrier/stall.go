package barrier

import (
	"fmt"
	"time"
)

// stall returns why the join cannot succeed until a member calls Leave, or nil if that is not the case or is routine.
func (j *joiner) stall() error {
	if err := j.ownMember(); err != nil {
		return err
	}
	if v, _ := j.watch.current(); v.rec != nil && v.rec.Broken != nil {
		return fmt.Errorf("generation %d is broken, and not all its members have left", v.rec.generation())
	}
	return nil
}

// ownMember returns an error that names a handle of this session for which the join waits, or nil. That is any handle of a
// broken barrier, or one with the joiner's name in a full barrier. The error does not match ErrBroken, after which programs
// join again at once.
func (j *joiner) ownMember() error {
	sw := j.watch
	sw.mu.Lock()
	defer sw.mu.Unlock()
	isBroken := sw.latest.rec == nil || sw.latest.rec.Broken != nil
	if !isBroken && j.obstacle.Load() != &ErrFull {
		return nil
	}
	for _, m := range sw.members {
		if m.release != nil && (isBroken || m.name == j.base.opts.name) {
			return fmt.Errorf("member %q of this process has not left; a member must leave before it joins again", m.name)
		}
	}
	return nil
}

// logStalls logs at once if the join waits for a broken member of this session, and any stall after the stop time.
func (j *joiner) logStalls() (stop func() bool) {
	log := func(stall error) {
		if stall != nil {
			reporter.For(j.base.client, j.base.name).Log.Warn("barrier admits no member until earlier ones have left", "reason", stall.Error())
		}
	}
	log(j.ownMember())
	return time.AfterFunc(j.watch.session.StopTime(), func() { log(j.stall()) }).Stop
}

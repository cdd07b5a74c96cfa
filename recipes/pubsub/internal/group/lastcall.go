package group

import (
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

const (
	// survivalMax limits how long a member must stay alive before a last call.
	survivalMax = time.Minute
	// isolationMax limits how long a last call keeps the client's other handlers waiting.
	isolationMax = time.Minute
	// turnMax limits how long it keeps other last calls waiting, unless its timeout is longer.
	turnMax = time.Hour
)

// lastCalls lets the last calls of a client's groups run one at a time.
type lastCalls struct {
	once sync.Once
	turn chan struct{} // capacity 1
}

// isLastCall reports whether a message has had a crash, and the next would bury it.
func (c *consumer) isLastCall(d *delivery) bool {
	return d.crashes > 0 && d.crashes+1 >= c.member.MaxCrashes
}

// awaitSurvival delays a last call after its partition's owner has died, so that a process that dies without the message
// does so first. None of the earlier calls can have run for longer than the message's age. It returns false if the
// consumer stops.
func (c *consumer) awaitSurvival(d *delivery) bool {
	if !d.suspect || !c.isLastCall(d) {
		return true
	}
	wait := min(c.started.Sub(time.UnixMilli(d.published)), survivalMax)
	c.member.log.Warn("message was running in several crashes; it waits, and then runs while other handlers pause",
		"offset", d.offset, "crashes", d.crashes, "wait", wait.Round(time.Second))
	for time.Since(c.started) < wait && c.crashes(d)+1 >= c.member.MaxCrashes {
		if !c.sleep(d, memberTick) {
			return false
		}
	}
	return true
}

// lastCall is probe while the client's other handlers wait. They continue after half of the message's timeout at the
// latest, since its handler may need one of them.
func (c *consumer) lastCall(d *delivery) (*Call, error) {
	c.freeSlot(d)
	calls := client.Local[lastCalls](c.member.topic.Client)
	calls.once.Do(func() { calls.turn = make(chan struct{}, 1) })
	select {
	case calls.turn <- struct{}{}:
	case <-c.reading.Done():
		return &Call{}, ErrLeft
	}
	defer attempt.ReleaseWithin(max(turnMax, d.timeout), func() { <-calls.turn })()
	limit := isolationMax
	if d.timeout > 0 {
		limit = min(limit, d.timeout/2)
	}
	d.survived = true
	return c.probe([]*delivery{d}, func() func() { return c.member.gate.Isolate(c.reading, limit) })
}

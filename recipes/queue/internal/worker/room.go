package worker

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/space"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// room returns the result of the last measureRoom. Any goroutine may call it.
func (p *spacePolicy) room() scheduler.Room {
	return p.conf.memory.lastRoom()
}

// measureRoom finds out which records have room. The scheduler cannot ask for itself, because it does no I/O.
func (p *spacePolicy) measureRoom(ctx context.Context) {
	progress := space.Record{Kind: space.Progress, Size: progressBytes, Prefixes: []string{schema.ClaimPrefix}}
	err := p.conf.guard.AdmitRecord(ctx, progress)
	if err != nil {
		p.conf.subject.Blocked("no room to set aside jobs that fail; others may wait for them", err, "error", err)
		p.conf.memory.setRoom(scheduler.NoRoom)
		return
	}
	err = p.conf.guard.AdmitRecord(ctx, space.Record{Kind: space.Detail}) // the kind with the lowest limit
	if err != nil {
		p.conf.memory.setRoom(scheduler.RoomForProgress)
		return
	}
	p.conf.memory.setRoom(scheduler.RoomForAll)
}

// upkeep forgets old unstored retries. While room is short it also measures again, so that the member notices new space
// even if no attempt ends. It is called on the loop.
func (p *spacePolicy) upkeep(now time.Time) {
	p.conf.memory.prune(now)
	if p.room() != scheduler.RoomForAll {
		p.conf.measuring.start(p.measureRoom)
	}
}

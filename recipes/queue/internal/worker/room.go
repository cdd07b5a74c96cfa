package worker

import (
	"context"

	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/internal/space"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// progressBytes is the size of the record with which roomGauge tests space.Progress: one attempt's share of the key that
// lists the finished jobs of a chunk.
const progressBytes = scheduler.KeyBytes / 4

// roomGauge measures which records the store has room for. The scheduler needs to know, for example before it splits
// a chunk of jobs into several keys, but does no I/O.
//
// Nothing is measured until a retry is refused. From then until there is room again, the gauge measures after each
// attempt and in each upkeep.
type roomGauge struct {
	guard   spaceGuard
	memory  *memory // keeps the last measurement for all the client's workers of the queue
	subject report.Subject
	task    *singleTask // runs the measurements of upkeep
}

// last returns the last measurement. It is safe for concurrent use.
func (g *roomGauge) last() scheduler.Room {
	return g.memory.lastRoom()
}

// short reports whether some records had no room in the last measurement. It is safe for concurrent use.
func (g *roomGauge) short() bool {
	return g.last() != scheduler.RoomForAll
}

// measure tests the kind of record with the highest limit, and then the kind with the lowest limit. It may send
// requests, so the loop must not call it.
func (g *roomGauge) measure(ctx context.Context) {
	progress := space.Record{Kind: space.Progress, Size: progressBytes, Prefixes: []string{schema.ClaimPrefix}}
	err := g.guard.AdmitRecord(ctx, progress)
	if err != nil {
		g.subject.Blocked("no room to set aside jobs that fail; others may wait for them", err, "error", err)
		g.memory.setRoom(scheduler.NoRoom)
		return
	}
	err = g.guard.AdmitRecord(ctx, space.Record{Kind: space.Detail})
	if err != nil {
		g.memory.setRoom(scheduler.RoomForProgress)
		return
	}
	g.memory.setRoom(scheduler.RoomForAll)
}

// upkeep lets the member notice new space even if no attempt ends. It is called on the loop.
func (g *roomGauge) upkeep() {
	if g.short() {
		g.task.start(g.measure)
	}
}

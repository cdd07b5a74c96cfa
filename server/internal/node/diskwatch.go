package node

import (
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// SlowWrite describes a WAL write that is still under way after Config.SlowWrite.
type SlowWrite struct {
	ID   int64 // differs between writes
	Took time.Duration
	// Raft is this member's state. A leader whose Commit is above Durable has a quorum that commits without its disk.
	Raft replica.Status
}

// writeTimes are the times of the WAL's writes, in nanoseconds.
type writeTimes struct {
	epoch    time.Time
	began    atomic.Int64 // since epoch, plus one; 0 while nothing is written
	lastSync atomic.Int64 // the duration of the last write with a sync
}

// write writes a batch to the WAL.
func (a *appender) write(b wal.Batch, sync bool) error {
	began := a.elapsed()
	a.times.began.Store(int64(began) + 1)
	err := a.cfg.WAL.Append(b, sync)
	a.times.began.Store(0)
	wrote := len(b.Entries) > 0 || b.HardState != nil || b.Reset != nil
	if sync && wrote { // otherwise the WAL may have had nothing to sync, and the time says nothing about the disk
		took := a.elapsed() - began
		a.times.lastSync.Store(int64(took))
		a.cfg.Hooks.SyncTook(took.Seconds())
	}
	return err
}

func (a *appender) elapsed() time.Duration { return a.cfg.Scheduler.Now().Sub(a.times.epoch) }

// checkDisk reports the write under way if it is slow.
func (l *loop) checkDisk() {
	began := l.appender.times.began.Load()
	if took := l.appender.elapsed() - time.Duration(began-1); began != 0 && took > l.cfg.SlowWrite {
		l.cfg.Hooks.SlowWrite(SlowWrite{ID: began, Took: took, Raft: l.r.Status()})
	}
}

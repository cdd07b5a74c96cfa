package node

import (
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// diskWatch tells how long the write to the log that is under way has taken.
type diskWatch struct {
	began   atomic.Int64          // nanoseconds since epoch, plus one; 0 while nothing is written
	elapsed func() time.Duration  // since a fixed epoch
	took    func(seconds float64) // is told how long each write with a sync took
	last    atomic.Int64          // nanoseconds that the last write with a sync took
}

// quickSync is the longest sync that a peer's reader may wait for.
const quickSync = time.Millisecond

// quick reports whether the last write took little time.
func (d *diskWatch) quick() bool { return d.last.Load() < int64(quickSync) }

func (d *diskWatch) begin() time.Duration {
	now := d.elapsed()
	d.began.Store(int64(now) + 1)
	return now
}

func (d *diskWatch) end(began time.Duration, synced bool) {
	d.began.Store(0)
	if !synced {
		return
	}
	took := d.elapsed() - began
	d.last.Store(int64(took))
	if d.took != nil {
		d.took(took.Seconds())
	}
}

// waits returns how long the present write has taken, and which it is.
func (d *diskWatch) waits() (took time.Duration, id int64) {
	began := d.began.Load()
	if began == 0 {
		return 0, 0
	}
	return d.elapsed() - time.Duration(began-1), began
}

// write writes a batch to the log.
func (a *appender) write(b wal.Batch, sync bool) error {
	began := a.disk.begin()
	defer a.disk.end(began, sync)
	return a.log.Append(b, sync)
}

// lookAtDisk is called when the loop's clock ticks.
func (l *loop) lookAtDisk() {
	if took, _ := l.out.appender.disk.waits(); l.slowAfter > 0 && took > l.slowAfter {
		select {
		case l.slow <- struct{}{}:
		default:
		}
	}
}

// SlowWrites signals, at each tick, that the current WAL write has taken longer than Config.SlowWrite.
func (n *Node) SlowWrites() <-chan struct{} { return n.loop.slow }

// CurrentWrite returns how long the WAL write under way has taken, and a number that identifies it; zeros for none.
func (n *Node) CurrentWrite() (took time.Duration, id int64) { return n.appender.disk.waits() }

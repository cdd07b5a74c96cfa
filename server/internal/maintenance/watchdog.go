package maintenance

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/replica"
)

// yieldCalm is for how long after a handover a member is slower to make another: if all disks are slow, a new leader
// does not help.
const yieldCalm = time.Minute

// ErrStalled means that a WAL write took longer than WatchdogConfig.StallTimeout.
var ErrStalled = errors.New("the disk does not answer")

// WatchedNode is what a Watchdog needs of raft.
type WatchedNode interface {
	SlowWrites() <-chan struct{}
	CurrentWrite() (took time.Duration, id int64)
	Leading() bool
	Status(ctx context.Context) (replica.Status, error)
	HandOver(ctx context.Context, reason string) bool
}

// WatchdogConfig is everything that a Watchdog uses.
type WatchdogConfig struct {
	Node WatchedNode
	// A WAL write is slow after SlowWrite, and fatal after StallTimeout.
	SlowWrite, StallTimeout time.Duration
	Now                     func() time.Time
	Fail                    func(error)
	Logger                  *slog.Logger
}

// Watchdog reacts to slow WAL writes. A leader hands over, as soon as and as long as a quorum commits without it. After
// StallTimeout the member ends: it can acknowledge nothing, and clients would wait for it as long as it seems alive.
type Watchdog struct {
	cfg                   WatchdogConfig
	slowWrites, handovers atomic.Int64
}

// NewWatchdog returns a Watchdog that does not run yet.
func NewWatchdog(c WatchdogConfig) *Watchdog { return &Watchdog{cfg: c} }

// Stats returns the number of slow writes, and of the handovers that they caused.
func (w *Watchdog) Stats() (slowWrites, handovers int64) {
	return w.slowWrites.Load(), w.handovers.Load()
}

// Run watches until ctx ends or the disk stalls.
func (w *Watchdog) Run(ctx context.Context) {
	var slow int64 // the write that was reported
	var outpaced, yielded time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.cfg.Node.SlowWrites():
		}
		took, id := w.cfg.Node.CurrentWrite()
		if took > w.cfg.StallTimeout {
			w.cfg.Fail(fmt.Errorf("%w: one write of the log has taken %s", ErrStalled, took.Round(time.Millisecond)))
			return
		}
		if took <= w.cfg.SlowWrite {
			continue
		}
		if id != slow {
			slow, outpaced = id, time.Time{}
			w.slowWrites.Add(1)
			w.cfg.Logger.Warn("the log's disk is slow", "waited", took, "leading", w.cfg.Node.Leading())
		}
		// Without a quorum that is ahead of this disk, no other member could be elected.
		if st, err := w.cfg.Node.Status(ctx); err != nil || st.Role != replica.Leader || st.Commit <= st.Durable {
			continue
		}
		if outpaced.IsZero() {
			outpaced = w.cfg.Now()
		}
		if w.cfg.Now().Sub(yielded) < yieldCalm && w.cfg.Now().Sub(outpaced) < w.cfg.SlowWrite {
			continue
		}
		if w.cfg.Node.HandOver(ctx, "the WAL's disk is slow") {
			yielded = w.cfg.Now()
			w.handovers.Add(1)
		}
	}
}

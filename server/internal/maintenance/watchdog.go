package maintenance

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
)

// handOverCooldown is for how long after a handover a member is slower to make another: if all disks are slow, a new
// leader does not help.
const handOverCooldown = time.Minute

// ErrStalled means that a WAL write took longer than WatchdogConfig.StallTimeout.
var ErrStalled = errors.New("the disk does not answer")

// WatchdogConfig is everything that a Watchdog uses.
type WatchdogConfig struct {
	// HandOver is node.Node.StartHandOver.
	HandOver func(reason string, done rpcresult.Completion)
	// A WAL write is slow after SlowWrite, and fatal after StallTimeout.
	SlowWrite, StallTimeout time.Duration
	Now                     func() time.Time
	Fail                    func(error)
	Logger                  *slog.Logger
}

// Watchdog reacts to slow WAL writes. A leader hands over, as soon as and as long as a quorum commits without it. After
// StallTimeout the member ends: it can acknowledge nothing, and clients would wait for it as long as it seems alive.
type Watchdog struct {
	cfg WatchdogConfig

	mu                    sync.Mutex // protects the fields below
	write                 int64      // the last slow write
	outpaced, handedOver  time.Time  // when a quorum was first ahead of that write; the last handover
	handingOver, failed   bool
	slowWrites, handovers int64
}

// NewWatchdog returns a Watchdog, whose Observe is to be the node's SlowWrite hook.
func NewWatchdog(c WatchdogConfig) *Watchdog { return &Watchdog{cfg: c} }

// Stats returns the number of slow writes, and of the handovers that they caused.
func (w *Watchdog) Stats() (slowWrites, handovers int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.slowWrites, w.handovers
}

// Observe is called at each tick during a slow write. It does not block.
func (w *Watchdog) Observe(s node.SlowWrite) {
	w.mu.Lock()
	defer w.mu.Unlock()
	leading, now := s.Raft.Role == replica.Leader, w.cfg.Now()
	if s.ID != w.write {
		w.write, w.outpaced = s.ID, time.Time{}
		w.slowWrites++
		w.cfg.Logger.Warn("WAL writes are slow", "waited", s.Took, "leading", leading)
	}
	if s.Took > w.cfg.StallTimeout && !w.failed {
		w.failed = true
		w.cfg.Fail(fmt.Errorf("%w: one WAL write has taken %s", ErrStalled, s.Took.Round(time.Millisecond)))
	}
	// Without a quorum that is ahead of this disk, no other member could be elected.
	if w.failed || w.handingOver || !leading || s.Raft.Commit <= s.Raft.Durable {
		return
	}
	if w.outpaced.IsZero() {
		w.outpaced = now
	}
	if now.Sub(w.handedOver) >= handOverCooldown || now.Sub(w.outpaced) >= w.cfg.SlowWrite {
		w.handingOver = true
		w.cfg.HandOver("the WAL's disk is slow", node.Callback(w.handOverEnded))
	}
}

func (w *Watchdog) handOverEnded(_ proto.Message, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.handingOver = false; err == nil {
		w.handedOver = w.cfg.Now()
		w.handovers++
	}
}

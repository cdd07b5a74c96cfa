package node

import (
	"errors"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// Limits of the WAL that is kept for followers which are behind.
const (
	retainBytesMin = 8 << 20
	retainBytesMax = 256 << 20
)

// walRetention is how many bytes of WAL a member keeps for followers. Beyond twice the
// live data a snapshot is the cheaper way to catch up. Every member keeps them, since
// any may lead when the follower returns.
func walRetention(liveBytes int64, members int) int64 {
	if members == 1 {
		return 0
	}
	return min(max(2*liveBytes, retainBytesMin), retainBytesMax)
}

// readWAL is the WAL reader's step. It reads entries for followers that catch up, so that the loop does not wait for
// the disk. Each follower has at most one load under way.
func (l *loop) readWAL() {
	for _, load := range l.loads.take(nil) {
		term, entries, err := l.cfg.WAL.Read(load.After, load.Last, load.MaxBytes)
		if errors.Is(err, wal.ErrNotHeld) {
			l.cfg.Logger.Info("a follower is behind the WAL and gets a snapshot", "follower-index", load.After, "index", load.Last)
		} else if err != nil {
			l.cfg.Logger.Warn("cannot read the WAL for a follower; it gets a snapshot", "follower-index", load.After, "err", err)
		}
		l.inbox.put(input{do: func(r *replica.Replica) { r.Loaded(load, term, entries) }})
	}
}

package node

import (
	"errors"
	"log/slog"

	"go.etcd.io/raft/v3/raftpb"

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

// walReader reads entries from the WAL for followers that catch up, so that the loop
// does not wait for the disk. Each follower has at most one load under way.
type walReader struct {
	inbox  *mailbox[*replica.Load]
	wal    WAL
	loaded func(l *replica.Load, term uint64, entries []*raftpb.Entry)
	log    *slog.Logger
}

func (r *walReader) run(stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-r.inbox.wake:
		}
		for _, l := range r.inbox.take(nil) {
			term, entries, err := r.wal.Read(l.After, l.Last, l.MaxBytes)
			if errors.Is(err, wal.ErrNotHeld) {
				r.log.Info("a follower is behind the WAL and gets a snapshot", "follower-index", l.After, "index", l.Last)
			} else if err != nil {
				r.log.Warn("cannot read the WAL for a follower; it gets a snapshot", "follower-index", l.After, "err", err)
			}
			r.loaded(l, term, entries)
		}
	}
}

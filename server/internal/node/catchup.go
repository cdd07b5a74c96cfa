package node

import (
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// Limits of the WAL that is kept for followers which are behind.
const (
	retainBytesMin = 8 << 20
	retainBytesMax = 256 << 20
)

// catchUpTimeout is how long a leader keeps its WAL for a follower that has fallen silent while it catches up.
const catchUpTimeout = time.Minute

// walRetention is how many bytes of WAL a member keeps for followers. Beyond twice the
// live data a snapshot is the cheaper way to catch up. Every member keeps them, since
// any may lead when the follower returns.
func walRetention(liveBytes int64, members int) int64 {
	if members == 1 {
		return 0
	}
	return min(max(2*liveBytes, retainBytesMin), retainBytesMax)
}

// walRelease says how far the WAL may be cut after a checkpoint.
type walRelease struct {
	checkpoint uint64 // the entries after it stay
	needed     uint64 // the entries after it stay for followers that catch up, within maxBytes

	minBytes, maxBytes int64
}

// apply releases the segments that do not stay.
func (r *walRelease) apply(w WAL) error {
	if err := w.ReleaseBeyond(min(r.checkpoint, r.needed), r.minBytes); err != nil {
		return err
	}
	return w.ReleaseBeyond(r.checkpoint, r.maxBytes)
}

// Checkpointed says that a durable checkpoint of fileBytes covers the log up to at, so that memory and WAL may be released.
//
// Followers that catch up may make the WAL grow by the size of the checkpoint. One that falls further behind during a
// snapshot takes data in more slowly than the cluster writes it, and would only fill the leader's disk.
func (n *Node) Checkpointed(at replica.Snapshot, fileBytes int64) {
	members := len(at.ConfState.GetVoters()) + len(at.ConfState.GetLearners())
	n.Do(func(r *replica.Replica) {
		r.Checkpointed(at)
		n.appender.release.Store(&walRelease{
			checkpoint: at.Index, needed: r.Needed(),
			minBytes: walRetention(n.store.LiveBytes(), members), maxBytes: retainBytesMax + fileBytes,
		})
	})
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

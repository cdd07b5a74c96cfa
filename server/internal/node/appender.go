package node

import (
	"fmt"
	"sync/atomic"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// appender writes the WAL. Everything in its mailbox, up to Config.BatchBytes, becomes one batch, one write and one sync.
type appender struct {
	cfg   *Config
	inbox mailbox[*replica.Append]
	// synced hands what is durable back to the loop.
	synced func([]*replica.Append)

	// Owned by step.
	spare  []*replica.Append
	failed bool // the member ends, and nothing more is written

	// release is set by Checkpointed, and carried out after the next write.
	release atomic.Pointer[walRelease]
	times   writeTimes
	// later is a hard state that is to be written with the next batch.
	later atomic.Pointer[raftpb.HardState]
}

// step writes what waits.
func (a *appender) step() {
	work := a.inbox.take(a.spare)
	a.spare = work
	if len(work) == 0 || a.failed {
		return
	}
	if err := a.append(work); err != nil {
		// Nothing of this batch is acknowledged, now or later: after a failed
		// sync the kernel may have dropped the pages and marked them clean, so
		// a second sync that succeeds would prove nothing.
		a.failed = true
		a.cfg.Hooks.Fail(fmt.Errorf("write-ahead log: %w", err))
		return
	}
	if err := a.cut(); err != nil {
		a.failed = true
		a.cfg.Hooks.Fail(fmt.Errorf("cut write-ahead log: %w", err))
	}
}

// cut releases segments that a durable checkpoint covers.
func (a *appender) cut() error {
	release := a.release.Swap(nil)
	if release == nil {
		return nil
	}
	return release.apply(a.cfg.WAL)
}

// append makes work durable, in order, and reports it. A snapshot divides the
// batch: what stands before it must be in the log before the log restarts
// behind it.
func (a *appender) append(work []*replica.Append) error {
	for len(work) > 0 {
		if n := groupLength(work, a.cfg.BatchBytes); n > 0 {
			if err := a.appendGroup(work[:n]); err != nil {
				return err
			}
			work = work[n:]
			continue
		}
		if err := a.appendSnapshot(work[0]); err != nil {
			return err
		}
		work = work[1:]
	}
	return nil
}

// groupLength returns how many of the first appends are written and reported together. It is 0 only for a snapshot.
func groupLength(work []*replica.Append, bytesMax int) int {
	bytes := 0
	for n, w := range work {
		for _, e := range w.Entries {
			bytes += len(e.GetData())
		}
		if w.Snapshot != nil || n > 0 && bytes > bytesMax {
			return n
		}
	}
	return len(work)
}

// appendGroup writes several appends as one batch. Later entries replace
// earlier ones of the same index, as in the log itself, and the last hard
// state stands for all: it is the newest.
func (a *appender) appendGroup(work []*replica.Append) error {
	b := wal.Batch{HardState: a.later.Swap(nil)} // older than any in work
	sync := false
	for _, w := range work {
		b.Entries = joinEntries(b.Entries, w.Entries)
		if w.HardState != nil {
			b.HardState = w.HardState
		}
		sync = sync || w.Sync
	}
	// There may be nothing to write, but something that was written before to sync.
	if err := a.writeInParts(b, sync); err != nil {
		return err
	}
	a.synced(work)
	return nil
}

// batchBytesMax is the default of Config.BatchBytes. Two such batches and their headers fit
// into a segment. A larger batch needs a new buffer and a segment of its own, all of which is filled with zeros first. So a
// member that is behind would write more slowly than the others, and fall further behind.
const batchBytesMax = wal.DefaultSegmentBytes/2 - 128<<10

// writeInParts writes b as one batch, or as several if it is large. Each has the hard
// state, with a commit index that is not above its entries.
func (a *appender) writeInParts(b wal.Batch, sync bool) error {
	for {
		n, bytes := 0, 0
		for ; n < len(b.Entries); n++ {
			bytes += len(b.Entries[n].GetData())
			if n > 0 && bytes > a.cfg.BatchBytes {
				break
			}
		}
		if n == len(b.Entries) {
			return a.write(b, sync)
		}
		part := wal.Batch{Reset: b.Reset, Entries: b.Entries[:n]}
		if hs := b.HardState; hs != nil {
			commit := min(hs.GetCommit(), b.Entries[n-1].GetIndex())
			part.HardState = &raftpb.HardState{Term: hs.Term, Vote: hs.Vote, Commit: &commit}
		}
		if err := a.write(part, true); err != nil {
			return err
		}
		b.Reset, b.Entries = nil, b.Entries[n:]
	}
}

// appendSnapshot installs a received checkpoint. The order makes every crash
// harmless: until the checkpoint's rename the old state and the old log are
// whole; after it the log is behind the checkpoint, which start-up takes as
// this same reset (see datadir.Open).
func (a *appender) appendSnapshot(w *replica.Append) error {
	if err := a.cfg.Hooks.Install(w.Snapshot); err != nil {
		return fmt.Errorf("install snapshot: %w", err)
	}
	meta := w.Snapshot.GetMetadata()
	if hs := a.later.Swap(nil); w.HardState == nil {
		w.HardState = hs
	}
	b := wal.Batch{
		Reset:     &wal.Base{Index: meta.GetIndex(), Term: meta.GetTerm()},
		Entries:   w.Entries,
		HardState: w.HardState,
	}
	if err := a.writeInParts(b, true); err != nil {
		return err
	}
	a.synced([]*replica.Append{w})
	return nil
}

// joinEntries appends next to entries; where they overlap, next replaces the
// tail: a new leader's entries take the place of those that lost.
func joinEntries(entries, next []*raftpb.Entry) []*raftpb.Entry {
	if len(entries) == 0 || len(next) == 0 {
		return append(entries, next...)
	}
	first := entries[0].GetIndex()
	start := next[0].GetIndex()
	if start <= first {
		return append(entries[:0], next...)
	}
	if keep := start - first; keep < uint64(len(entries)) {
		entries = entries[:keep]
	}
	return append(entries, next...)
}

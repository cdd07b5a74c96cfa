package node

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/testing/disktest"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

var errPowerCut = errors.New("power cut")

// interruptedWAL fails after a number of batches.
type interruptedWAL struct {
	*wal.Log
	batches int
}

func (w *interruptedWAL) Append(b wal.Batch, sync bool) error {
	if w.batches == 0 {
		return errPowerCut
	}
	w.batches--
	return w.Log.Append(b, sync)
}

// threeEntries returns entries of a term that follow an index.
func threeEntries(after, term uint64, data []byte) (entries []*raftpb.Entry) {
	for i := range uint64(3) {
		entries = append(entries, &raftpb.Entry{Index: new(after + 1 + i), Term: &term, Data: data})
	}
	return entries
}

// A new leader replaces a follower's log in one append of three parts. A power cut between them leaves a prefix of the new
// log, with its term, its vote and as much of its commit index as the prefix holds.
func TestCrashBetweenThePartsOfAWrite(t *testing.T) {
	const oldTerm, term, vote uint64 = 1, 2, 3
	large := make([]byte, batchBytesMax/2+1)
	for name, tc := range map[string]struct {
		snapshot *raftpb.Snapshot
		parts    int
	}{
		"over an old tail": {parts: 1},
		"after a snapshot": {parts: 2, snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(10)), Term: new(term)}}},
	} {
		t.Run(name, func(t *testing.T) {
			files := disktest.NewMem(1)
			config := wal.Config{FS: files, Dir: "wal", SegmentBytes: 1 << 16, Inline: true}
			log, err := wal.Create(config, wal.Base{})
			require.NoError(t, err)
			old := wal.Batch{Entries: threeEntries(0, oldTerm, nil), HardState: &raftpb.HardState{Term: new(oldTerm)}}
			require.NoError(t, log.Append(old, true))

			a := idleNode(t, &interruptedWAL{Log: log, batches: tc.parts}).appender
			a.cfg.Hooks.Install = func(*raftpb.Snapshot) error { return nil }
			a.synced = func([]*replica.Append) { t.Error("an incomplete append was acknowledged") }
			base := tc.snapshot.GetMetadata().GetIndex()
			err = a.append([]*replica.Append{{
				Snapshot:  tc.snapshot,
				Entries:   threeEntries(base, term, large),
				HardState: &raftpb.HardState{Term: new(term), Vote: new(vote), Commit: new(base + 3)},
				Sync:      true,
			}})
			require.ErrorIs(t, err, errPowerCut)
			files.Crash()

			log, found, err := wal.Open(config)
			require.NoError(t, err)
			require.Equal(t, base, found.Base.Index)
			var terms []uint64
			for _, e := range found.Entries {
				terms = append(terms, e.GetTerm())
			}
			require.Equal(t, []uint64{term, term}[:tc.parts], terms)
			require.Equal(t, term, found.HardState.GetTerm())
			require.Equal(t, vote, found.HardState.GetVote())
			require.Equal(t, base+uint64(tc.parts), found.HardState.GetCommit())
			require.NoError(t, log.Close())
		})
	}
}

// A WAL that was reset first would begin above the checkpoint after a crash, which no start can repair.
func TestWALIsResetOnlyAfterTheInstall(t *testing.T) {
	log, err := wal.Create(wal.Config{FS: disktest.NewMem(1), Dir: "wal", SegmentBytes: 1 << 16, Inline: true}, wal.Base{})
	require.NoError(t, err)
	a := idleNode(t, log).appender
	a.cfg.Hooks.Install = func(*raftpb.Snapshot) error { return errPowerCut }
	a.synced = func([]*replica.Append) {}
	term := new(uint64(2))
	err = a.append([]*replica.Append{
		{HardState: &raftpb.HardState{Term: term}, Sync: true},
		{Snapshot: &raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(10)), Term: term}}, Sync: true},
	})
	require.ErrorIs(t, err, errPowerCut)
	require.EqualValues(t, 1, log.Stats().Appends, "only what precedes the snapshot")
	require.NoError(t, log.Close())
}

// unreleasableWAL cannot remove segments.
type unreleasableWAL struct{ instantWAL }

func (unreleasableWAL) ReleaseBeyond(uint64, int64) error { return errPowerCut }

func TestFailedReleaseEndsTheAppender(t *testing.T) {
	a := idleNode(t, unreleasableWAL{}).appender
	var failure error
	a.cfg.Hooks.Fail = func(err error) { failure = err }
	acknowledged := 0
	a.synced = func(work []*replica.Append) { acknowledged += len(work) }
	a.release.Store(new(walRelease))
	for term := range uint64(2) {
		a.inbox.add(&replica.Append{HardState: &raftpb.HardState{Term: new(term + 2)}, Sync: true})
		a.step()
	}
	require.ErrorIs(t, failure, errPowerCut)
	require.Equal(t, 1, acknowledged, "only the write before the release")
}

func TestFailedApplyEndsTheApplier(t *testing.T) {
	a := idleNode(t, instantWAL{}).applier
	var failure error
	a.cfg.Hooks.Fail = func(err error) { failure = err }
	before := a.store.Applied()
	malformed := replica.Entry{Index: before + 1, Term: 1, Commands: [][]byte{{0xff}}}
	for _, e := range []replica.Entry{malformed, {Index: before + 2, Term: 1}} {
		a.inbox.add(applyWork{apply: &replica.Apply{Entries: []replica.Entry{e}}})
		a.step()
	}
	require.ErrorContains(t, failure, "apply:")
	require.Equal(t, before, a.store.Applied())
}

package datadir

import (
	"errors"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

var errKilled = errors.New("the process was killed")

// host is a data directory on the real file system. It can kill a start before any sync, and its power cut undoes the
// changes that a test has declared unsynced. The WAL's own tests cover what a power cut does inside the WAL.
type host struct {
	disk.FS
	layout
	t *testing.T

	mu        sync.Mutex // protects the rest while a directory is open
	syncsLeft int
	undo      map[string]func() error // by the path whose sync makes the change durable
}

// What newHost stores.
const (
	storedID   identity.ID = 77
	storedTerm uint64      = 2
	storedVote uint64      = 2
	storedPuts             = 4
)

// newHost returns member 1 of two, whose WAL has a vote and puts that its checkpoint lacks.
func newHost(t *testing.T) *host {
	h := &host{FS: disk.OS(), layout: layout{root: filepath.Join(t.TempDir(), "data")}, t: t, undo: map[string]func() error{}}
	require.NoError(t, storeSeed(h.layout, Seed{
		Identity: wal.Identity{ClusterID: 9, MemberID: 1},
		Members:  []state.Member{{ID: 1}, {ID: 2}},
		Record:   identity.Record{ID: storedID},
	}))
	put, err := state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("k")}}.Encode()
	require.NoError(t, err)
	b := wal.Batch{HardState: &raftpb.HardState{Term: new(storedTerm), Vote: new(storedVote)}}
	for i := range uint64(storedPuts) {
		data := replica.EncodeBatch(replica.Batch{Origin: 1, Sequence: i + 1, Term: storedTerm, Commands: [][]byte{put}})
		b.Entries = append(b.Entries, &raftpb.Entry{Index: new(identity.BootIndex + 1 + i), Term: new(storedTerm), Data: data})
	}
	d, _ := h.mustOpen(nil)
	require.NoError(t, errors.Join(d.WAL.Append(b, true), d.Close()))
	return h
}

func (h *host) SyncDir(path string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.syncsLeft == 0 {
		return errKilled
	}
	h.syncsLeft--
	delete(h.undo, path)
	return nil
}

func (h *host) Open(name string) (disk.File, error) {
	f, err := h.FS.Open(name)
	return hostFile{f, h, name}, err
}

func (h *host) Create(name string) (disk.File, error) {
	f, err := h.FS.Create(name)
	return hostFile{f, h, name}, err
}

type hostFile struct {
	disk.File
	host *host
	name string
}

func (f hostFile) Sync() error { return f.host.SyncDir(f.name) }

// restorer returns a function that gives a file its present content again.
func (h *host) restorer(path string) func() error {
	content, err := os.ReadFile(path)
	require.NoError(h.t, err)
	return func() error { return os.WriteFile(path, content, 0o600) }
}

func (h *host) cutPower() {
	for _, undo := range h.undo {
		require.NoError(h.t, undo())
	}
	clear(h.undo)
}

func (h *host) open(syncs int, force func(identity.Self) error) (*Dir, *Recovered, error) {
	h.syncsLeft = syncs
	bootstrap := func([]state.Member) (Seed, error) { return Seed{}, errors.New("the member is gone") }
	return Open(Config{Path: h.root, FS: h, Bootstrap: bootstrap, Force: force, Logger: slog.New(slog.DiscardHandler)})
}

func (h *host) mustOpen(force func(identity.Self) error) (*Dir, *Recovered) {
	h.t.Helper()
	d, rec, err := h.open(math.MaxInt, force)
	require.NoError(h.t, err)
	return d, rec
}

// startAndKill kills a start after so many syncs, or at its end, and reports whether it was complete.
func (h *host) startAndKill(syncs int, force func(identity.Self) error) (complete bool) {
	d, _, err := h.open(syncs, force)
	if err != nil {
		require.ErrorIs(h.t, err, errKilled)
		return false
	}
	h.syncsLeft = 0
	require.ErrorIs(h.t, d.Close(), errKilled)
	return true
}

// atEverySync calls f with 0, 1 and so on, until it reports a complete start.
func atEverySync(t *testing.T, f func(syncs int) (complete bool)) {
	for syncs := 0; !f(syncs); syncs++ {
		require.Less(t, syncs, 100, "no start is complete")
	}
}

// The first process is killed after the rename of a received checkpoint, and before the sync of its directory.
func TestSecondCrashAfterAnInterruptedInstall(t *testing.T) {
	t.Parallel()
	cases := map[string]uint64{"the WAL is shorter": 20, "the WAL conflicts": 3}
	for name, index := range testrun.Sample(cases, "the WAL conflicts") {
		t.Run(name, func(t *testing.T) {
			atEverySync(t, func(syncs int) bool {
				h := newHost(t)
				received := filepath.Join(h.received(), "db")
				meta := checkpoint.Meta{Index: index, Term: storedTerm + 1, ClusterID: 9, MemberID: 1, ConfState: replica.ConfState([]uint64{1, 2}, nil)}
				require.NoError(t, checkpoint.Create(received, meta, []state.Member{{ID: 1}, {ID: 2}}))
				h.undo[h.snap()] = h.restorer(h.db())
				require.NoError(t, os.Rename(received, h.db()))

				complete := h.startAndKill(syncs, nil)
				h.cutPower()

				d, rec := h.mustOpen(nil)
				defer d.Close()
				require.Equal(t, storedTerm, rec.Log.HardState.GetTerm())
				require.Equal(t, storedVote, rec.Log.HardState.GetVote())
				if complete || rec.Log.Snapshot.Index == index {
					require.Equal(t, index, rec.LastIndex())
				} else {
					require.Len(t, rec.Log.Entries, storedPuts)
				}
				return complete
			})
		})
	}
}

// The first process is killed between a change and its sync. The second finds the change, and may tell its peers of it.
func TestWhatAStartFindsSurvivesAPowerCut(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(h *host){
		"the data directory": func(h *host) {
			h.undo[filepath.Dir(h.root)] = func() error { return os.RemoveAll(h.root) }
		},
		"the member directory": func(h *host) {
			h.undo[h.root] = func() error { return os.Rename(h.member(), h.staging()) }
		},
		"the identity": func(h *host) {
			h.undo[h.member()] = func() error { return os.Remove(identityFile(h.member())) }
		},
		"a forced checkpoint": func(h *host) {
			undo := h.restorer(h.db())
			d, rec := h.mustOpen(nil)
			require.NoError(h.t, applyAll(rec.Machine, rec.Log))
			h.syncsLeft = 0 // the WAL is not reset
			require.ErrorIs(h.t, d.dropOtherMembers(rec), errKilled)
			require.ErrorIs(h.t, d.Close(), errKilled)
			h.undo[h.db()] = undo
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHost(t)
			change(h)
			d, before := h.mustOpen(nil)
			require.NoError(t, d.Close())
			h.cutPower()

			d, after := h.mustOpen(nil)
			defer d.Close()
			require.Equal(t, storedID, d.Guard.Record().ID)
			require.Equal(t, before.LastIndex(), after.LastIndex())
		})
	}
}

// Two forced starts are killed after the same number of syncs, and a third is complete.
func TestInterruptedForceCanBeRepeated(t *testing.T) {
	t.Parallel()
	agree := func(identity.Self) error { return nil }
	atEverySync(t, func(syncs int) bool {
		h := newHost(t)
		h.startAndKill(syncs, agree)
		complete := h.startAndKill(syncs, agree)

		d, rec := h.mustOpen(nil)
		if len(rec.Machine.Members()) == 1 {
			require.NotEqual(t, storedID, d.Guard.Record().ID, "alone under the old identity")
		}
		require.NoError(t, d.Close())

		d, rec = h.mustOpen(agree)
		defer d.Close()
		require.Equal(t, []uint64{1}, rec.Log.Snapshot.ConfState.GetVoters())
		require.Contains(t, d.Guard.Record().Former.IDs, storedID)
		index, term := rec.Machine.Applied()
		put := state.Command{Kind: state.KindPut, Request: &pb.PutRequest{Key: []byte("k"), PrevKv: true}}
		results := rec.Machine.Apply(index+1, term, []state.Command{put})
		require.EqualValues(t, storedPuts, results[0].Response.(*pb.PutResponse).GetPrevKv().GetVersion(), "each put is applied once")
		return complete
	})
}

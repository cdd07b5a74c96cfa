package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/wal"
)

// Config says which directory to open, and how.
type Config struct {
	Path string
	// FS holds the WAL, and syncs what Open finds and the markers that it removes.
	FS disk.FS
	// QuotaBytes is how large the data may grow; negative: without limit.
	QuotaBytes int64
	// Bootstrap is called, with the directory locked, if it is Empty. known are the other members of the cluster
	// that a discarded seed was to join.
	Bootstrap func(known []state.Member) (Seed, error)
	// ListsPeers says that the settings tell Bootstrap of other members to ask.
	ListsPeers bool
	// Founders is used for a directory of `etcdutl snapshot restore`.
	Founders Founders
	// Force, if set, makes the member a new cluster without the others, unless it returns an error.
	Force  func(identity.Self) error
	Logger *slog.Logger
}

// Dir is an open, locked data directory.
type Dir struct {
	Identity   wal.Identity
	Guard      *identity.Guard
	WAL        *wal.Log
	Checkpoint *checkpoint.Store
	Received   *Received

	layout     layout
	lock       *dirLock
	disposable bool // at the start
}

// Recovered is the content of a directory when it is opened.
type Recovered struct {
	// Machine is the state of the checkpoint. The entries of Log above it are applied once they are known to be committed.
	Machine *state.Machine
	Log     replica.Recovered
	Stored  identity.Stored
}

// windowBytes limits the newest events kept in memory; older ones are read from the checkpoint.
const windowBytes = 2 << 20

// StateConfig is the configuration with which every checkpoint is loaded.
func StateConfig() state.Config { return state.Config{HistoryBytes: windowBytes} }

// Open locks a data directory, creates the member in it if there is none, and recovers its state.
func Open(c Config) (*Dir, *Recovered, error) {
	c.FS = cmp.Or(c.FS, disk.OS())
	l := layout{root: c.Path}
	lock, err := lockDataDir(l)
	if err != nil {
		return nil, nil, err
	}
	d, rec := &Dir{Received: &Received{dir: l.received()}, layout: l, lock: lock}, new(Recovered)
	if err := d.open(c, rec); err != nil {
		return nil, nil, errors.Join(err, d.Close())
	}
	return d, rec, nil
}

func (d *Dir) open(c Config, rec *Recovered) error {
	l := d.layout
	for _, dir := range l.nested() {
		c.Logger.Warn("the data directory contains another: "+nestedAdvice, "other", dir)
	}
	if err := l.syncFound(c.FS); err != nil {
		return err
	}
	if err := convertEtcdutlRestore(l, c.Founders, c.Logger); err != nil {
		return err
	}
	if err := d.recoverOrSeed(c, rec); err != nil {
		return err
	}
	if err := l.forgetFilesLost(c.FS); err != nil {
		return fmt.Errorf("record that the member has its files again: %w", err)
	}
	record, err := readIdentity(l)
	if err != nil {
		return withDoctorHint(l, err)
	}
	if c.Force != nil {
		if record, err = d.forceNewCluster(c, rec, record); err != nil {
			return err
		}
	}
	if err := l.recordForceSetting(c); err != nil {
		return fmt.Errorf("record the use of force-new-cluster: %w", err)
	}
	rec.Stored = l.inspect(rec)
	rec.Stored.Forced = c.Force != nil
	d.disposable = rec.Stored.Disposable()
	if err := l.checkMarkers(rec.Stored); err != nil {
		return err
	}
	if slices.Contains(rec.Machine.RemovedMembers(), d.Identity.MemberID) {
		return fmt.Errorf("%w: start it with an empty data-dir after `latchkey member add`", ErrRemoved)
	}
	save := func(r identity.Record) error { return writeIdentity(l.member(), r) }
	if d.Guard, err = identity.NewGuard(record, rec.Log.Entries, save); err != nil {
		return err
	}
	return d.Received.clean()
}

// Close closes the files and releases the lock.
func (d *Dir) Close() error { return errors.Join(d.closeFiles(), d.lock.Close()) }

func (d *Dir) closeFiles() (err error) {
	if d.WAL != nil {
		err = d.WAL.Close()
	}
	if d.Checkpoint != nil {
		err = errors.Join(err, d.Checkpoint.Close())
	}
	return err
}

// recover loads the checkpoint and opens the WAL.
func (d *Dir) recover(c Config, rec *Recovered) (err error) {
	d.Checkpoint, err = checkpoint.OpenForQuota(d.layout.db(), c.QuotaBytes, c.Logger)
	if err != nil {
		return err
	}
	meta := d.Checkpoint.Meta()
	d.Identity = wal.Identity{ClusterID: meta.ClusterID, MemberID: meta.MemberID}
	if rec.Machine, err = d.Checkpoint.Load(StateConfig()); err != nil {
		return err
	}
	return d.openWAL(c, rec, meta)
}

// openWAL opens the WAL and closes the one gap that a crash may leave: a received snapshot replaces the checkpoint
// before the WAL is reset, so a WAL that does not reach the checkpoint is reset here. Its entries are in the
// checkpoint or were never committed. Its term and vote stay.
func (d *Dir) openWAL(c Config, rec *Recovered, meta checkpoint.Meta) error {
	log, found, err := wal.Open(wal.Config{FS: c.FS, Dir: d.layout.wal(), Identity: d.Identity, Checkpointed: meta.Index, Logger: c.Logger})
	if err != nil {
		return err
	}
	d.WAL = log
	rec.Log = recoveredLog(meta, found)
	if rec.Log.Continues() {
		return nil
	}
	if found.Base.Index > meta.Index {
		return gapError(found.Base.Index, meta.Index)
	}
	rec.Log, err = d.resetWAL(meta, found.HardState.GetTerm(), found.HardState.GetVote())
	return err
}

// resetWAL empties the WAL so that it continues the checkpoint.
func (d *Dir) resetWAL(meta checkpoint.Meta, term, vote uint64) (replica.Recovered, error) {
	base := wal.Base{Index: meta.Index, Term: meta.Term}
	hs := &raftpb.HardState{Term: &term, Vote: &vote, Commit: &meta.Index}
	if err := d.WAL.Append(wal.Batch{Reset: &base, HardState: hs}, true); err != nil {
		return replica.Recovered{}, fmt.Errorf("reset WAL to index %d: %w", meta.Index, err)
	}
	return recoveredLog(meta, wal.Recovery{Base: base, HardState: hs}), nil
}

// decodeEntry returns the commands that applying an entry of the WAL carries out.
func decodeEntry(raw *raftpb.Entry) ([]state.Command, error) {
	e, err := replica.Decode(raw)
	if err != nil {
		return nil, fmt.Errorf("entry %d: %w", raw.GetIndex(), err)
	}
	commands := make([]state.Command, len(e.Commands))
	for i, data := range e.Commands {
		if commands[i], err = state.DecodeCommand(data); err != nil {
			return nil, fmt.Errorf("entry %d, command %d: %w", e.Index, i, err)
		}
		commands[i].Unanswered = true
	}
	return commands, nil
}

func recoveredLog(meta checkpoint.Meta, found wal.Recovery) replica.Recovered {
	return replica.Recovered{
		Snapshot:  replica.Snapshot{Index: meta.Index, Term: meta.Term, ConfState: meta.ConfState},
		BaseIndex: found.Base.Index, BaseTerm: found.Base.Term,
		Entries:   found.Entries,
		HardState: found.HardState,
	}
}

func gapError(base, checkpoint uint64) error {
	return fmt.Errorf("%w: the WAL begins after index %d, but the checkpoint ends at %d; run `latchkey member replace`, and start it with an empty data-dir",
		ErrDamagedDataDir, base, checkpoint)
}

// withDoctorHint names the command that says what is wrong with a directory.
func withDoctorHint(l layout, err error) error {
	if errors.Is(err, ErrDamagedDataDir) || errors.Is(err, ErrForeignDataDir) {
		return fmt.Errorf("%w; \"latchkey doctor %s\" shows the details", err, l.root)
	}
	return err
}

// directoryError wraps an error of the WAL or the checkpoint in the matching error of this package.
func directoryError(err error) error {
	var damage *wal.DamageError
	switch {
	case errors.As(err, &damage), errors.Is(err, checkpoint.ErrDamaged):
		return fmt.Errorf("%w: %w", ErrDamagedDataDir, err)
	case errors.Is(err, wal.ErrForeign), errors.Is(err, checkpoint.ErrForeign):
		return fmt.Errorf("%w: %w", ErrForeignDataDir, err)
	case errors.Is(err, os.ErrNotExist), errors.Is(err, wal.ErrNotFound):
		return fmt.Errorf("%w: %w; start with an empty data-dir, or with the directory this member wrote", ErrForeignDataDir, err)
	default:
		return err
	}
}

// LastIndex is the index of the WAL's last entry.
func (rec *Recovered) LastIndex() uint64 {
	return max(rec.Log.Snapshot.Index, rec.Log.BaseIndex+uint64(len(rec.Log.Entries)))
}

// CommitIndex is the index up to which the member can apply its WAL without a leader.
func (rec *Recovered) CommitIndex() uint64 {
	return min(rec.Log.HardState.GetCommit(), rec.LastIndex())
}

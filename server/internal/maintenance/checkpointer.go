package maintenance

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// CheckpointerConfig is everything that a Checkpointer uses.
type CheckpointerConfig struct {
	File  *checkpoint.Store
	Store *node.Store
	// Machine is the configuration with which an installed snapshot is loaded.
	Machine state.Config
	// Checkpointed is called once a checkpoint is durable.
	Checkpointed func(replica.Snapshot)
	// OnInterval is called before each checkpoint that the timer has caused.
	OnInterval func()

	Compactor *Compactor
	Quota     *Quota

	SaveTook func(seconds float64)
	Fail     func(error)
	// Stopped is closed when the member ends.
	Stopped <-chan struct{}
}

// Checkpointer writes what changed in the machine to the checkpoint file.
type Checkpointer struct {
	cfg     CheckpointerConfig
	given   givenHashes
	request chan chan error
	unsaved atomic.Int64  // approximate bytes of the commands applied since the last checkpoint
	jitter  atomic.Int64  // bytes, so that the members of a quorum do not all write at the same entry
	full    wakeup.Signal // unsaved has reached its limit, history is urgent, or the file has versions left to remove

	mu sync.Mutex // held while the checkpoint file is written or replaced
}

// saveRequest is a call of Save.
type saveRequest struct {
	answer  chan error // capacity 1
	compact int64      // the compact revision after the first checkpoint since the call
}

// NewCheckpointer returns a Checkpointer that does not run yet.
func NewCheckpointer(c CheckpointerConfig) *Checkpointer {
	return &Checkpointer{cfg: c, request: make(chan chan error), full: wakeup.New()}
}

// SaveLast writes the last checkpoint, after Run has returned, and leaves a file that etcd's tools read. What a large
// compaction has left to remove is swept again after the next start.
func (k *Checkpointer) SaveLast() error { return cmp.Or(k.save(), k.cfg.File.Unpack()) }

// checkpointInterval is the time between two checkpoints. A checkpoint is not what
// makes a write durable (the log is); it bounds what a restart replays.
const checkpointInterval = time.Second

// checkpointBytes is how many bytes of commands may be applied, on average, before the
// next checkpoint is written early. Until then their entries and events stay in
// memory, which takes about three times as much.
const checkpointBytes = 1 << 20

// NoteApplied counts the bytes of an applied batch toward an early checkpoint. Compactions follow checkpoints, so urgent
// history causes one too.
func (k *Checkpointer) NoteApplied(bytes int64) {
	unsaved := k.unsaved.Add(bytes)
	if unsaved >= checkpointBytes+k.jitter.Load() || k.cfg.Quota.historyIsUrgent() {
		k.saveEarly()
	}
}

// saveEarly makes Run write the next checkpoint without waiting for the timer.
func (k *Checkpointer) saveEarly() {
	k.full.Notify()
}

// Run writes checkpoints until the member ends.
func (k *Checkpointer) Run() {
	ticker := time.NewTicker(checkpointInterval)
	defer ticker.Stop()
	var waiting []saveRequest
	for {
		var asked chan error
		select {
		case <-k.cfg.Stopped:
			return
		case <-ticker.C:
			k.cfg.OnInterval()
		case <-k.full:
		case asked = <-k.request:
		}
		err := k.save()
		if asked != nil {
			request := saveRequest{answer: asked}
			k.cfg.Store.With(func(m *state.Machine) { request.compact = m.CompactRevision() })
			waiting = append(waiting, request)
		}
		for len(waiting) > 0 && (err != nil || !k.cfg.File.Removing(waiting[0].compact)) {
			waiting[0].answer <- err
			waiting = waiting[1:]
		}
		if err != nil {
			k.cfg.Fail(fmt.Errorf("checkpoint: %w", err))
			return
		}
		if k.cfg.File.Removing(math.MaxInt64) {
			k.saveEarly()
		}
		k.cfg.Compactor.propose(time.Now())
		k.cfg.Quota.logRefusals(time.Now())
		ticker.Reset(k.cfg.Quota.clearIfRoom(time.Now()))
	}
}

// Save returns once everything applied before the call is in the checkpoint, and everything swept before it is not.
func (k *Checkpointer) Save(ctx context.Context) error {
	answer := make(chan error, 1)
	select {
	case k.request <- answer:
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-k.cfg.Stopped:
		return rpcresult.ErrStopped
	}
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-k.cfg.Stopped:
		return rpcresult.ErrStopped
	}
}

// save writes what changed since the last checkpoint. Only after the commit is
// durable are the machine, the replica and the log told, so whatever they let
// go of can be read from the checkpoint.
func (k *Checkpointer) save() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	var changes state.Changes
	var conf *raftpb.ConfState // at the same index
	k.unsaved.Store(0)
	k.jitter.Store(rand.Int64N(checkpointBytes) - checkpointBytes/2)
	k.cfg.Store.With(func(m *state.Machine) { changes, conf = m.TakeChanges(), replica.ConfState(m.Voters()) })
	// Below the checkpoint's index they are of a machine that a received one replaces;
	// at that index they are what was swept since.
	if changes.Empty() || changes.Index < k.cfg.File.Meta().Index {
		return k.cfg.File.Save(state.Changes{}, nil) // continues the removals, if any
	}
	began := time.Now()
	if err := k.cfg.File.Save(changes, conf); err != nil {
		return err
	}
	k.cfg.SaveTook(time.Since(began).Seconds())
	k.cfg.Store.With(func(m *state.Machine) { m.Archived(changes.Revision) })
	k.cfg.Checkpointed(replica.Snapshot{Index: changes.Index, Term: changes.Term, ConfState: conf})
	return nil
}

// Install replaces the checkpoint by the received file at path and returns the
// machine that it holds.
func (k *Checkpointer) Install(path string, at *raftpb.SnapshotMetadata) (*state.Machine, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err := k.cfg.File.Install(path); err != nil {
		return nil, err
	}
	if got := k.cfg.File.Meta().Index; got != at.GetIndex() {
		return nil, fmt.Errorf("received checkpoint is of index %d, not %d", got, at.GetIndex())
	}
	machine := k.cfg.Machine
	machine.Replaces = k.cfg.Store.View()
	return k.cfg.File.Load(machine)
}

// SnapshotFor opens the newest checkpoint for a follower that fell behind. A
// checkpoint of a time before the follower was a member is of no use to it.
func (k *Checkpointer) SnapshotFor(ctx context.Context, id uint64) (*checkpoint.Snapshot, error) {
	if c := k.cfg.File.Meta().ConfState; !slices.Contains(c.GetVoters(), id) && !slices.Contains(c.GetLearners(), id) {
		if err := k.Save(ctx); err != nil {
			return nil, err
		}
	}
	return k.cfg.File.Snapshot()
}

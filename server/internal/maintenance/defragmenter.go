package maintenance

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"syscall"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/disk"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// catchUpTimeout is how long a defragmentation waits for a compaction that only other members have applied so far.
const catchUpTimeout = time.Second

// DefragmenterConfig is everything that a Defragmenter uses.
type DefragmenterConfig struct {
	File  *checkpoint.Store
	Store *node.Store
	// Confirm returns once the member has applied all that was committed before the call.
	Confirm func(context.Context) error
	// WaitCompacted returns once the versions that a compaction at revision removes are gone from the checkpoint.
	WaitCompacted func(ctx context.Context, revision int64) error

	Took    func(seconds float64)
	Stopped context.Context // ends with the member
	Logger  *slog.Logger
}

// Defragmenter returns the checkpoint's free space to the file system, when a client asks for it.
type Defragmenter struct {
	cfg  DefragmenterConfig
	turn chan struct{} // holds a value while a defragmentation runs
}

// NewDefragmenter returns a Defragmenter.
func NewDefragmenter(c DefragmenterConfig) *Defragmenter {
	return &Defragmenter{cfg: c, turn: make(chan struct{}, 1)}
}

// Running reports whether a defragmentation is under way.
func (d *Defragmenter) Running() bool { return len(d.turn) > 0 }

// Defragment shrinks the checkpoint to what the compactions before the call have left. Calls take turns, and ctx ends only
// the wait for the turn: as in etcd, the work goes on without its caller, for etcdctl gives up after 5 s by default.
func (d *Defragmenter) Defragment(ctx context.Context) error {
	select {
	case d.turn <- struct{}{}:
		defer func() { <-d.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	began := time.Now()
	before, _ := d.cfg.File.Size()
	d.cfg.Logger.Info("defragmenting the checkpoint", "bytes", before)
	err := d.run(d.cfg.Stopped)
	if err != nil && d.cfg.Stopped.Err() != nil {
		return rpcresult.ErrStopped
	}
	if errors.Is(err, disk.ErrNoRoom) || errors.Is(err, syscall.ENOSPC) {
		err = fmt.Errorf("%w; the member keeps its old file: enlarge the disk, or delete data and compact, then defragment again", err)
	}
	if err != nil {
		d.cfg.Logger.Warn("cannot defragment the checkpoint", "err", err)
		return err
	}
	took := time.Since(began)
	after, _ := d.cfg.File.Size()
	d.cfg.Took(took.Seconds())
	d.cfg.Logger.Info("defragmented the checkpoint", "bytes-before", before, "bytes", after, "took", took)
	return nil
}

func (d *Defragmenter) run(ctx context.Context) error {
	catchingUp, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	_ = d.cfg.Confirm(catchingUp) // a member without a quorum defragments what it has
	var compact int64
	d.cfg.Store.With(func(m *state.Machine) { compact = m.CompactRevision() })
	if err := d.cfg.WaitCompacted(ctx, compact); err != nil {
		return err
	}
	return d.cfg.File.Defragment(ctx)
}

package maintenance

import (
	"fmt"
	"log/slog"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Retention says how much history auto compaction leaves: what was written in
// the last period, or the last revisions. Both zero: no limit of this kind.
type Retention struct {
	Period    time.Duration
	Revisions int64
}

// ParseRetention reads etcd's pair of flags. A plain number is hours in the
// periodic mode, as in etcd.
func ParseRetention(mode, value string) (Retention, error) {
	n, err := strconv.ParseInt(value, 10, 64)
	numeric := err == nil
	switch mode {
	case "periodic":
		d, err := time.ParseDuration(value)
		if numeric {
			d, err = time.Duration(n)*time.Hour, nil
		}
		if err != nil || d < 0 {
			return Retention{}, fmt.Errorf("auto-compaction-retention %q is not a duration such as 1h or 30m", value)
		}
		return Retention{Period: d}, nil
	case "revision":
		if !numeric || n < 0 {
			return Retention{}, fmt.Errorf("auto-compaction-retention %q is not a number of revisions, as mode \"revision\" needs", value)
		}
		return Retention{Revisions: n}, nil
	default:
		return Retention{}, fmt.Errorf("auto-compaction-mode %q is neither \"periodic\" nor \"revision\"", mode)
	}
}

// sample is the revision that the store had at a time.
type sample struct {
	at       time.Time
	revision int64
}

// CompactorConfig is everything that a Compactor uses.
type CompactorConfig struct {
	Retention Retention
	// HistoryBytes is the size beyond which history is dropped whatever the retention.
	HistoryBytes int64

	Node   Proposer
	Store  *node.Store
	Quota  *Quota
	Logger *slog.Logger
}

// Compactor proposes compactions. Only the Checkpointer's goroutine calls it.
type Compactor struct {
	cfg       CompactorConfig
	samples   []sample // ascending; of the last period, at most samplesMax
	retained  int64    // how far the retention alone allowed the last target to go
	compacted sample   // the compact revision, and when it was first seen
	earlyLog  loglimit.Throttle
}

// NewCompactor returns a Compactor.
func NewCompactor(c CompactorConfig) *Compactor { return &Compactor{cfg: c} }

// earlyCompactionLogInterval is the least time between two warnings about history that is compacted against the retention.
const earlyCompactionLogInterval = time.Hour

// warnIfEarly logs a compaction that drops history which the retention would keep.
func (c *Compactor) warnIfEarly(now time.Time, target int64) {
	if target <= c.retained || !c.earlyLog.Allow(now, earlyCompactionLogInterval) {
		return
	}
	c.cfg.Logger.Warn("history is compacted earlier than auto-compaction-retention asks, for lack of space; "+
		"raise history-bytes and quota-backend-bytes to keep more", "revision", target, "history-bytes", c.cfg.HistoryBytes)
}

// samplesMax is how many times within a period the revision is sampled: the
// precision of a periodic retention.
const samplesMax = 60

// smallStepInterval is the least time after a compaction for the next one to be a small step.
const smallStepInterval = 5 * time.Second

// target returns the revision up to which history may be compacted now, or 0.
func (c *Compactor) target(now time.Time, revision, compacted int64, size state.Size) int64 {
	target := int64(0)
	if c.cfg.Retention.Revisions > 0 {
		target = revision - c.cfg.Retention.Revisions
	}
	if c.cfg.Retention.Period > 0 {
		target = max(target, c.periodic(now, revision))
	}
	c.retained = target
	if compacted != c.compacted.revision {
		c.compacted = sample{now, compacted}
	}
	if size.History > c.cfg.HistoryBytes {
		// All members delete a compaction's rows at the same time, which delays requests, so a step is an eighth of the
		// revisions. But each sweep visits every key: with many keys or fast writes, up to half goes at once.
		step := halfway(compacted, revision) - compacted
		if now.Sub(c.compacted.at) >= smallStepInterval {
			step = min(step, max(1, (revision-compacted)/8, int64(size.Keys)))
		}
		target = max(target, compacted+step)
	}
	if target <= max(compacted, 1) {
		return 0
	}
	return target
}

// halfway returns a revision between two, and the later one if there is none: one
// revision may have deleted all that there was.
func halfway(compacted, revision int64) int64 {
	if revision-compacted < 2 {
		return revision
	}
	return compacted + (revision-compacted)/2
}

// periodic returns the revision of one period ago, 0 while there is none.
func (c *Compactor) periodic(now time.Time, revision int64) int64 {
	every := c.cfg.Retention.Period / samplesMax
	if n := len(c.samples); n == 0 || now.Sub(c.samples[n-1].at) >= every {
		c.samples = append(c.samples, sample{now, revision})
	}
	old := int64(0)
	for len(c.samples) > 0 && now.Sub(c.samples[0].at) >= c.cfg.Retention.Period {
		old = c.samples[0].revision
		c.samples = c.samples[1:]
	}
	return old
}

// propose proposes, on the leader, to drop the history that is past its retention or takes too much space.
func (c *Compactor) propose(now time.Time) {
	var revision, compacted int64
	var sweeping bool
	var size state.Size
	c.cfg.Store.With(func(m *state.Machine) {
		revision, compacted, size = m.Revision(), m.CompactRevision(), m.Size()
		sweeping = m.SweptTo() < compacted
	})
	c.cfg.Store.RefreshSize() // after the look at sweeping: if that is over, the size is the final one
	target := c.target(now, revision, compacted, size)
	if q := c.cfg.Quota; q.historyCrowds() || q.alarmRaised() && q.crowded() {
		target = max(target, halfway(compacted, revision))
	}
	// How much the last compaction leaves is known once it is swept.
	// A store that was never compacted has the compact revision -1, and 0 says that there is nothing to do.
	if target <= max(compacted, 0) || sweeping || !c.cfg.Node.Leading() {
		return
	}
	if err := c.cfg.Node.ProposeOnce(state.Command{Kind: state.KindCompact, Request: &pb.CompactionRequest{Revision: target}}); err == nil {
		c.warnIfEarly(now, target)
		c.cfg.Logger.Debug("compaction proposed", "revision", target, "current", revision)
	}
}

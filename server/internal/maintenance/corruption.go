package maintenance

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// scrubCost is how much is compared with its checksums at one time: one for
// each value, and one more for each KiB.
const scrubCost = 20_000

// ErrDiverged means that the member's data differs from the majority's.
var ErrDiverged = errors.New("this member's data differs from the other members': " +
	"run `latchkey member replace`, and start it with an empty data-dir")

// CheckerConfig is everything that a Checker uses.
type CheckerConfig struct {
	MemberID uint64
	// Interval is the time between comparisons of fingerprints, HashInterval between those of checkpoints (0: never).
	Interval, HashInterval time.Duration
	// Initial compares the checkpoints before the member serves clients.
	Initial        bool
	RequestTimeout time.Duration

	Node interface {
		Proposer
		Confirm(ctx context.Context) error
	}
	// Propose returns once the command is applied here.
	Propose func(context.Context, state.Command) (proto.Message, error)
	// Call reaches ServeCall of another member.
	Call         func(ctx context.Context, to uint64, method byte, body []byte) ([]byte, error)
	Store        *node.Store
	Alarms       *Alarms
	Checkpointer *Checkpointer
	// Damage returns the corruption that was found in this member's checkpoint, or nil.
	Damage func() error

	// Ready is closed once the member has joined its cluster.
	Ready  <-chan struct{}
	Fail   func(error)
	Logger *slog.Logger
}

// Checker detects corruption. All members apply the same log, so their states are equal at every index. The leader
// proposes an entry at which every member records the fingerprint of its state, and then collects them. A member that
// differs from the majority is named by a CORRUPT alarm, and ends. Without a majority the alarm stops the whole
// cluster, as in etcd.
type Checker struct {
	cfg                      CheckerConfig
	dismissed                atomic.Uint64 // how many divergence reports do not concern this member's current data
	comparisons, divergences atomic.Int64
}

// NewChecker returns a Checker that does not run yet.
func NewChecker(c CheckerConfig) *Checker { return &Checker{cfg: c} }

// Stats returns the number of comparisons that all members answered, and of members found to differ.
func (c *Checker) Stats() (comparisons, divergences int64) {
	return c.comparisons.Load(), c.divergences.Load()
}

// Dismiss ignores the first so many divergence reports, which concern data that a snapshot replaces.
func (c *Checker) Dismiss(reports uint64) { c.dismissed.Store(reports) }

// Run scrubs this member's values and, while it leads, compares the members, until ctx ends.
func (c *Checker) Run(ctx context.Context) {
	var hashing sync.WaitGroup
	defer hashing.Wait()
	hashing.Go(func() { c.compareHashesPeriodically(ctx) }) // one comparison can take minutes
	states := time.Tick(c.cfg.Interval)                     // nil for 0
	last := uint64(0)                                       // index of the last comparison's entry
	scrubbed := ""                                          // key up to which values were compared with their checksums
	for {
		select {
		case <-ctx.Done():
			return
		case <-states:
			scrubbed = c.scrub(scrubbed)
			c.cfg.Alarms.clear(c.cfg.Node, c.orphaned)
			if c.comparing() && c.cfg.Store.Applied() != last {
				last = c.compareStates(ctx, last)
			}
		}
	}
}

// comparing reports whether this member compares the members. One with a corrupt checkpoint takes no part in any
// comparison, so that no leader finds that all agree and clears its alarm.
func (c *Checker) comparing() bool { return c.cfg.Node.Leading() && c.cfg.Damage() == nil }

// orphaned reports whether no comparison will ever clear a CORRUPT alarm: it names a former member, or an intact one
// that has no other to be compared with.
func (c *Checker) orphaned(a state.Alarm) bool {
	switch {
	case a.Type != pb.AlarmType_CORRUPT || a.Member == 0:
		return false
	case a.Member == c.cfg.MemberID:
		return len(c.others()) == 0 && c.cfg.Damage() == nil
	default:
		return !slices.Contains(c.others(), a.Member)
	}
}

// scrub compares some values in memory with their checksums, which is all that fingerprints cover. A mismatch ends the
// member; its disk and the other members have the right value.
func (c *Checker) scrub(after string) string {
	next, err := c.cfg.Store.View().Scrub(after, scrubCost)
	if err != nil {
		c.cfg.Fail(err)
	}
	return next
}

// compareStates compares the members' states now, and returns the index of the
// entry for that, or before when there was no comparison.
func (c *Checker) compareStates(ctx context.Context, before uint64) uint64 {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.RequestTimeout)
	defer cancel()
	others := c.others()
	if len(others) == 0 {
		return before
	}
	response, err := c.cfg.Propose(ctx, state.Command{
		Kind: state.KindFingerprint, Request: &pb.HashKVRequest{Revision: state.FingerprintVersion},
	})
	r, ok := response.(*pb.HashKVResponse)
	if err != nil || !ok {
		c.cfg.Logger.Debug("cannot compare members", "err", err)
		return before
	}
	index := uint64(r.HashRevision)
	mine := c.fingerprint(index)
	votes := c.pollFingerprints(ctx, others, index)
	votes[c.cfg.MemberID] = mine
	c.raiseOrClear(votes, len(others)+1, func(member uint64, majority string) state.Command {
		return state.Command{Kind: state.KindDivergence, Request: &state.Divergence{Member: member, Index: index, Sum: []byte(majority)}}
	})
	return index
}

// raiseOrClear raises the CORRUPT alarm for each member that differs from the majority, and clears the alarms once all
// members agree.
func (c *Checker) raiseOrClear(votes map[uint64]string, members int, report func(member uint64, majority string) state.Command) {
	majority, differing := majorityOf(votes, members)
	c.divergences.Add(int64(len(differing)))
	for _, member := range differing {
		c.cfg.Logger.Error("member data differs", "about", hex(member), "answers", len(votes), "members", members)
		if err := c.cfg.Node.ProposeOnce(report(member, majority)); err != nil {
			c.cfg.Logger.Warn("cannot raise the CORRUPT alarm", "err", err)
		}
	}
	if len(votes) < members {
		return
	}
	c.comparisons.Add(1)
	if len(differing) == 0 {
		c.cfg.Alarms.clear(c.cfg.Node, func(a state.Alarm) bool { return a.Type == pb.AlarmType_CORRUPT && a.Member != 0 })
	}
}

// majorityOf returns the majority's value and the members that differ from it. If the responses differ without a
// majority, differing is member 0.
func majorityOf(votes map[uint64]string, members int) (majority string, differing []uint64) {
	counts := make(map[string]int)
	for _, v := range votes {
		counts[v]++
	}
	if len(counts) < 2 {
		return "", nil
	}
	for v, n := range counts {
		if n <= members/2 {
			continue
		}
		for member, other := range votes {
			if other != v {
				differing = append(differing, member)
			}
		}
		return v, differing
	}
	return "", []uint64{0}
}

// others returns the ids of the other members.
func (c *Checker) others() (ids []uint64) {
	for _, m := range c.cfg.Store.Members() {
		if m.ID != c.cfg.MemberID {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// pollFingerprints returns the fingerprints that the members have for an index.
func (c *Checker) pollFingerprints(ctx context.Context, members []uint64, index uint64) map[uint64]string {
	var mu sync.Mutex // protects votes
	votes := make(map[uint64]string)
	var wg sync.WaitGroup
	for _, id := range members {
		wg.Go(func() {
			answer, err := c.cfg.Call(ctx, id, peer.CallFingerprint, protowire.AppendVarint(nil, index))
			if err != nil || len(answer) == 0 {
				c.cfg.Logger.Debug("a member did not answer a comparison", "member", hex(id), "err", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			votes[id] = string(answer)
		})
	}
	wg.Wait()
	return votes
}

// ServeCall answers another member.
func (c *Checker) ServeCall(ctx context.Context, method byte, body []byte) ([]byte, error) {
	args, err := peer.ParseVarints(body, 1)
	if err != nil || len(args) != 1 {
		return nil, errors.Join(err, errors.New("malformed call: expected one number"))
	}
	if err := c.cfg.Damage(); err != nil { // see comparing
		return nil, err
	}
	if method == peer.CallFingerprint {
		// The entry is committed; this member has it once it has caught up.
		if err := c.cfg.Node.Confirm(ctx); err != nil {
			return nil, err
		}
		return []byte(c.fingerprint(args[0])), nil
	}
	if args[0] > math.MaxInt64 {
		return nil, state.ErrFutureRevision
	}
	h, err := c.cfg.Checkpointer.hashKV(ctx, int64(args[0]))
	if err != nil {
		return nil, err
	}
	return encodeHash(h), nil
}

// fingerprint returns the fingerprint taken at index, or "" if it is no longer kept.
func (c *Checker) fingerprint(index uint64) (sum string) {
	c.cfg.Store.With(func(m *state.Machine) {
		if f, ok := m.Fingerprint(index); ok {
			sum = string(f.Sum[:])
		}
	})
	return sum
}

// encodeHash returns the response to peer.CallHashKV, which begins with encodeCompact.
func encodeHash(h checkpoint.KVHash) []byte {
	return protowire.AppendVarint(encodeCompact(h), uint64(h.Hash))
}

func encodeCompact(h checkpoint.KVHash) []byte {
	return protowire.AppendVarint(nil, uint64(h.Compact+1))
}

// CheckAlarm ends this member if the log says that its data is wrong. It is called when the alarms change, and once
// when the member is ready: until then the alarms are those of a replayed log, which CheckInitially deals with.
func (c *Checker) CheckAlarm() {
	select {
	case <-c.cfg.Ready:
	default:
		return
	}
	if c.cfg.Damage() != nil { // the alarm is the Quarantine's, and the state in memory is right
		return
	}
	if c.Alarmed() && c.cfg.Alarms.reports.Load() != c.dismissed.Load() && !c.repaired() {
		c.cfg.Fail(ErrDiverged)
	}
}

// Alarmed reports whether an alarm that members raised names this member.
func (c *Checker) Alarmed() bool {
	return c.cfg.Alarms.names(c.cfg.MemberID)
}

// repaired reports whether the state, rebuilt from the WAL, has the fingerprint of the majority.
func (c *Checker) repaired() (ok bool) {
	c.cfg.Store.With(func(m *state.Machine) { ok = m.Acquitted(c.cfg.MemberID) })
	return ok
}

// CheckInitially compares this member's data with the others' if Initial is set, or if a CORRUPT alarm names it and
// replaying the WAL has not repaired its state. It is called once the member has joined.
func (c *Checker) CheckInitially(ctx context.Context) error {
	reports := c.cfg.Alarms.reports.Load()
	suspect := c.Alarmed() && !c.repaired()
	if suspect || c.cfg.Initial {
		c.cfg.Logger.Info("comparing hashes with the other members before serving clients")
		agreed, err := c.agrees(ctx)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil || suspect && !agreed {
			return errors.Join(ErrDiverged, err)
		}
	}
	c.dismissed.Store(min(reports, c.cfg.Alarms.reports.Load())) // fewer if a checkpoint came meanwhile
	return nil
}

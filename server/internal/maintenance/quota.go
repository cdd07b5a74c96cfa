package maintenance

import (
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

const (
	// quotaClearPercent of the quota is the usage below which a NOSPACE alarm that a member raised is cleared. The gap
	// keeps the alarm from flapping. It is above the 90 % at which
	// the recipes' producers stop, so that a backlog alone cannot keep the alarm on.
	quotaClearPercent = 95
	// historyQuotaShare limits the history to this part of the quota, if that is
	// less than HistoryBytes, but to no less than historyFloorBytes.
	historyQuotaShare = 4
	historyFloorBytes = 1 << 20
	// noSpaceInterval is the time between two checks for free space while a NOSPACE alarm is on.
	noSpaceInterval = 100 * time.Millisecond
)

// QuotaConfig is everything that a Quota uses.
type QuotaConfig struct {
	MemberID uint64
	// Bytes is the quota; negative for none.
	Bytes int64
	// Hold is the least time that a raised NOSPACE alarm is on.
	Hold time.Duration

	Node           Proposer
	Store          *node.Store
	Alarms         *Alarms
	ClusterVersion func() state.ClusterVersion
	Logger         *slog.Logger
}

// Quota keeps the data within its limit.
type Quota struct {
	cfg       QuotaConfig
	refusals  atomic.Int64
	fullSince time.Time // when clearIfRoom first saw the alarm; zero while it is off
	logged    refusalLog
}

// NewQuota returns a Quota.
func NewQuota(c QuotaConfig) *Quota { return &Quota{cfg: c} }

// Refusals returns how many requests Admit has refused.
func (q *Quota) Refusals() int64 { return q.refusals.Load() }

// Admit checks a command against the alarms and the quota. If it reports full, the caller proposes Alarm instead. A
// command that passes may still be refused when it is applied, by an alarm that is ahead of it in the log. A request
// to use the store's reserve is removed from the command unless it is granted; Apply decides on those of prefixes.
func (q *Quota) Admit(c *state.Command) (full bool, err error) {
	c.PrefixReserve = c.Reserve && q.cfg.ClusterVersion() >= state.ClusterVersion5
	c.Reserve = c.Reserve && q.grantsReserve(c.User, state.Cost(c))
	if alarms := q.cfg.Alarms.List(); len(alarms) > 0 {
		if err := state.Barred(alarms, c); err != nil {
			q.refusals.Add(1)
			return false, err
		}
	}
	cost := state.Cost(c)
	if cost == 0 || c.Reserve || q.cfg.Bytes < 0 || q.usedBytes()+cost <= q.cfg.Bytes {
		return false, nil
	}
	q.refusals.Add(1)
	// A write that its own prefix has no room for must not stop the other prefixes.
	q.cfg.Store.With(func(m *state.Machine) { err = m.QuotaRefusal(c) })
	return err == nil, err
}

// alarmRaised reports whether a member ran out of space.
func (q *Quota) alarmRaised() bool {
	return slices.ContainsFunc(q.cfg.Alarms.List(), func(a state.Alarm) bool { return isNoSpace(a) && a.Raised })
}

// grantsReserve reports whether a command that adds cost bytes may pass the NOSPACE
// alarm that is on. History does not count, since it is compacted as needed.
//
// Without users, the reserve starts at the quota, or at the size that the data had when this
// member first saw the alarm if that is more, as after the quota was lowered.
//
// With users, half of the reserve is common, and the other half is divided equally. A user's
// share depends on no other user, not even on one whose concurrent writes overran the common half.
// The shares let workers start at any size, so the common half always starts at the quota.
func (q *Quota) grantsReserve(user string, cost int64) bool {
	if cost == 0 || q.cfg.ClusterVersion() < state.ClusterVersion2 || !slices.ContainsFunc(q.cfg.Alarms.List(), isNoSpace) {
		return false
	}
	reserve := state.ReserveBytes(q.cfg.Bytes)
	live := q.cfg.Store.LiveBytes() + cost
	if user == "" {
		return live <= max(q.cfg.Bytes, q.cfg.Alarms.liveAtNoSpace.Load())+reserve
	}
	if live <= q.cfg.Bytes+reserve/2 {
		return true
	}
	var grown int64
	q.cfg.Store.With(func(m *state.Machine) { grown = m.Growth(user) })
	return grown+cost <= reserve/2/int64(max(1, q.cfg.Store.Auth().UserCount()))
}

func isNoSpace(a state.Alarm) bool { return a.Type == pb.AlarmType_NOSPACE }

// historyCrowds reports whether history takes more than half of the room that live
// data leaves in a store that is more than half full. Compacting it then keeps history
// from raising the alarm while the live data fits.
func (q *Quota) historyCrowds() bool {
	quota, live := q.cfg.Bytes, q.cfg.Store.LiveBytes()
	return quota > 0 && live > quota/2 && q.cfg.Store.HistoryBytes() > max(0, quota-live)/2
}

// historyIsUrgent reports whether this member must propose a compaction at once: it leads, and history takes more than
// half of the room that live data leaves, and more than historyFloorBytes. Deletes cause that within a moment and with few
// bytes of commands, as when a backlog drains. Clients see only the live data, and would soon fill the other half and raise
// the alarm. Once the alarm is on, compactions follow each noSpaceInterval instead.
func (q *Quota) historyIsUrgent() bool {
	room := q.cfg.Bytes - q.cfg.Store.LiveBytes()
	large := q.cfg.Store.HistoryBytes() > max(room/2, historyFloorBytes)
	return q.cfg.Bytes > 0 && large && q.cfg.Node.Leading() && !q.alarmRaised()
}

// usedBytes is what the quota counts: live keys and values, and the history
// that is not compacted. Free pages of the checkpoint do not count.
func (q *Quota) usedBytes() int64 { return q.cfg.Store.LiveBytes() + q.cfg.Store.HistoryBytes() }

// HistoryLimit is what history may take before it is compacted regardless of the retention.
func HistoryLimit(historyBytes, quota int64) int64 {
	if quota < 0 {
		return historyBytes
	}
	return min(historyBytes, max(quota/historyQuotaShare, historyFloorBytes))
}

// Alarm is the command that says that this member is over its quota.
func (q *Quota) Alarm() state.Command {
	return state.Command{Kind: state.KindRaise, Request: &pb.AlarmRequest{
		Action: pb.AlarmRequest_ACTIVATE, MemberID: q.cfg.MemberID, Alarm: pb.AlarmType_NOSPACE,
	}}
}

// clearIfRoom clears, on the leader, the NOSPACE alarms that members raised, once there is space again and they have been
// on for Hold. It does not wait, and returns the delay until the next check.
func (q *Quota) clearIfRoom(now time.Time) time.Duration {
	if !q.alarmRaised() {
		q.fullSince = time.Time{}
		return checkpointInterval
	}
	if q.fullSince.IsZero() {
		q.fullSince = now
	}
	if !q.crowded() && now.Sub(q.fullSince) >= q.cfg.Hold {
		q.cfg.Alarms.clear(q.cfg.Node, isNoSpace)
	}
	return noSpaceInterval
}

// crowded reports whether usage is too high to clear the alarm.
func (q *Quota) crowded() bool {
	return q.cfg.Bytes >= 0 && q.usedBytes() >= q.cfg.Bytes/100*quotaClearPercent
}

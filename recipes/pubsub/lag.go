package pubsub

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/group"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// Lag reports how far a group or a durable subscription is behind its topic.
//
// On a full etcd, or when the reserve is used up, a trimming pass deletes messages although it cannot store their
// count. It still logs the count and calls the Drop hook. The first pass that can write again finds the messages
// missing and sets TrimmedUnknown, and readers then warn. It misses the loss in these cases:
//   - The group or durable subscription has moved on before that pass.
//   - No whole segment was deleted. A segment is usually what was published between two passes. A topic without a size
//     limit may have to lose two.
//   - The store accepted the topic's new beginning, and refused only the count of the group or durable subscription.
//
// So after you have freed space in such a store, run "latchkey topic trim" before you start the consumers.
type Lag struct {
	// Messages is how many messages of the topic's are behind the cursors. Those
	// that are being handled, or were handled and not stored yet, are among them.
	// A falling number does not prove progress, because trimming and dead letters lower it too.
	Messages   int64
	Partitions []PartitionLag
	// Trimmed counts the messages that retention has deleted before they were handled, since the group or durable
	// subscription was created. Neither catching up nor Seek resets it. It goes by the stored cursors, so a running
	// consumer may still handle some of them, if it had begun to read them. A redriven message counts only for its
	// own group.
	Trimmed int64
	// TrimmedUnknown means that Trimmed is only a lower bound: messages beyond the cursors were trimmed without a
	// stored count, as on a full store. It can also be set for an idle group or durable subscription that has lost
	// nothing.
	TrimmedUnknown bool
	// Failing counts the messages that have failed or are repeated, and are neither handled nor dead letters yet.
	Failing int64
	// Errors counts those messages by the first 256 bytes of their last error. It has the four most common errors of
	// each partition.
	Errors map[string]int
	// BlockedKeys has up to 20 of a group's blocked keys, the longest blocked first. BlockedKeyCount counts all of them.
	BlockedKeys     []BlockedKey
	BlockedKeyCount int
	// StalledSince is zero unless, for at least five minutes, a group has had unhandled messages and none has
	// succeeded. It is when that began. There is no stall while the oldest message has a timeout above five minutes and
	// runs within it. It goes by the clocks of the consumers and publishers.
	//
	// A dead letter is no success. A group that has buried several messages over five minutes, with no success, is
	// stalled even if none is unhandled. That ends with the next success, or 15 minutes after the last burial.
	StalledSince time.Time
	// Members are the running consumers of a group.
	Members []Member
	// Created is the revision at which the group or durable subscription was created. It changes if that or its topic
	// is deleted and created again.
	Created client.Revision
}

// PartitionLag is the part of one partition.
type PartitionLag struct {
	Partition int
	Owner     string // the consumer that owns it, or empty
	After     Offset // all messages up to it are handled
	Messages  int64
	// Blocked means that the messages of all keys wait, because postponed messages or unusually long calls keep the
	// partition at one of the limits that [Snooze] describes. A backlog alone does not block it. It stays set for 15 s
	// after the cause has ended, unless the partition catches up.
	Blocked bool
}

// Blocked counts the partitions that are blocked; see [PartitionLag].
func (l Lag) Blocked() int {
	n := 0
	for _, p := range l.Partitions {
		if p.Blocked {
			n++
		}
	}
	return n
}

// Lag counts the messages that the group has not handled. It reads their keys, at most one commit of each partition and,
// if none has succeeded for five minutes, the oldest. [ErrNoGroup] until the group has run or Seek has made it. It is a request.
func (g Group[T]) Lag(ctx context.Context) (Lag, error) {
	lag, _, err := g.lag(ctx, false)
	return lag, err
}

// EstimateLag is Lag for monitoring: what it reads does not grow with the backlog. Beyond
// about 256 records it extrapolates from a sample of their keys, which estimated reports. It is a request.
func (g Group[T]) EstimateLag(ctx context.Context) (lag Lag, estimated bool, err error) {
	return g.lag(ctx, true)
}

func (g *Group[T]) lag(ctx context.Context, estimate bool) (lag Lag, estimated bool, err error) {
	err = g.do("lag of ", func() error {
		lag, estimated, err = g.topic.lag(ctx, store.Consumer{Name: g.name}, estimate)
		return err
	})
	return lag, estimated, err
}

// DurableLag is [Group.Lag] for a durable subscription, whose partitions have no owners. It returns [ErrNoGroup] if the
// name does not exist. It is a request.
func (t *topic) DurableLag(ctx context.Context, name string) (Lag, error) {
	lag, _, err := t.durableLag(ctx, name, false)
	return lag, err
}

// EstimateDurableLag is [Group.EstimateLag] for a durable subscription. It is a request.
func (t *topic) EstimateDurableLag(ctx context.Context, name string) (lag Lag, estimated bool, err error) {
	return t.durableLag(ctx, name, true)
}

func (t *topic) durableLag(ctx context.Context, name string, estimate bool) (Lag, bool, error) {
	lag, estimated, err := t.lag(ctx, store.Consumer{Name: name, Durable: true}, estimate)
	return lag, estimated, t.wrap(fmt.Sprintf("lag of durable name %q of", name), err)
}

func (t *topic) lag(ctx context.Context, c store.Consumer, estimate bool) (lag Lag, estimated bool, err error) {
	in, err := t.handle.Refresh(ctx)
	if err != nil {
		return Lag{}, false, err
	}
	state, err := in.State(ctx)
	if err != nil {
		return Lag{}, false, err
	}
	progress, err := in.Progress(ctx, c)
	if err != nil {
		return Lag{}, false, err
	}
	var counts []int64
	if estimate {
		counts, estimated, err = in.Estimate(ctx, progress)
	} else {
		counts, err = in.Count(ctx, progress)
	}
	lag.Created = progress.Created
	lag.Trimmed, lag.TrimmedUnknown = progress.Loss.Messages, progress.Loss.Unknown || progress.MayHaveLost(state.Uncounted)
	unhandled := make(map[*store.Cursor]int64) // a durable subscription has one cursor for all partitions
	for p, n := range counts {
		cur := progress.Cursor(p)
		unhandled[cur] += n
		lag.Messages += n
		lag.Partitions = append(lag.Partitions, PartitionLag{Partition: p, After: Offset(cur.After), Messages: n})
	}
	for cur, n := range unhandled {
		lag.addFailing(cur, n)
	}
	if err == nil && !c.Durable {
		err = lag.addGroup(ctx, in, &state, progress, counts)
	}
	return lag, estimated, err
}

// addGroup adds what only a group has: the members, the owners, blocked partitions and keys, and a stall.
func (l *Lag) addGroup(ctx context.Context, t *store.Topic, state *store.State, progress *store.Progress, counts []int64) error {
	keys := t.Keys.Group(progress.Name)
	res, err := sharedread.Get(ctx, t.Client, sharedread.Range(keys.Members, keys.MembershipEnd))
	if err != nil {
		return err
	}
	members := group.ParseMemberSet(keys, res.KVs)
	l.Members = membersOf(members)
	for p := range l.Partitions {
		owner := members.Owners[p].Member
		cur := progress.Cursor(p)
		l.Partitions[p].Owner = owner
		l.Partitions[p].Blocked = cur.Blocked && cur.Owner == owner
	}
	if err := l.addBlockedKeys(ctx, t, state, progress); err != nil {
		return err
	}
	l.StalledSince, err = group.StalledSince(ctx, t, progress, counts, members)
	return err
}

// addFailing adds the failures of a cursor with n unhandled messages.
func (l *Lag) addFailing(cur *store.Cursor, n int64) {
	failing := min(cur.Failing(), n) // a cursor keeps the failures of trimmed messages
	if failing == 0 {
		return
	}
	if l.Failing += failing; l.Errors == nil {
		l.Errors = make(map[string]int)
	}
	for text, count := range cur.Errors {
		l.Errors[text] += min(count, int(failing))
	}
}

// PreviewSeek counts the unhandled messages that [Group.Seek] would skip, and the earlier ones that it would add to the
// lag. It reads their keys, and changes nothing. It is a request.
func (g Group[T]) PreviewSeek(ctx context.Context, to Start) (skipped, added int64, err error) {
	err = g.do("preview seek of ", func() error {
		t, err := g.topic.handle.Refresh(ctx)
		if err == nil {
			skipped, added, err = t.CountMove(ctx, store.Consumer{Name: g.name}, to.start)
		}
		return err
	})
	return skipped, added, err
}

// Member describes a running consumer of a group.
type Member struct {
	ID         string // as in PartitionLag.Owner
	Process    string // "<host>/<pid>"
	Partitions int    // how many it owns
	// Abandoned counts its handlers that have ignored the end of their context and are still running.
	Abandoned int
	// Busy means that it leaves its partitions to the others, because it has no slot left or its handlers time out or hang.
	Busy bool
}

// membersOf returns the members of a set, in the order of their ids.
func membersOf(set *group.MemberSet) (members []Member) {
	owned := make(map[string]int)
	for _, o := range set.Owners {
		owned[o.Member]++
	}
	for _, id := range slices.Sorted(maps.Keys(set.Members)) {
		info := set.Members[id]
		members = append(members, Member{ID: id, Process: info.Process, Partitions: owned[id], Abandoned: info.Abandoned, Busy: info.Busy})
	}
	return members
}

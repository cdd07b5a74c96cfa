package retention

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"strconv"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

const (
	// Redrives leave at most 1/marginShare of each size limit to other publishers.
	marginShare = 8
	// The copies of one commit take at most 1/commitShare of each size limit, because a pass cuts only whole commits.
	commitShare = 8
)

// ErrNoRoom means that a redriven copy would let a pass cut a message that a consumer needs.
var ErrNoRoom = errors.New("topic has no room for the copy, so the dead letter is kept")

// RequireRoom returns how many of some copies for a group a transaction may publish, from the first on, and lets it commit only
// if those fit. It returns ErrNoRoom if not even one does. Without a size limit it sends no request. See "Room for a redrive" in
// the package comment.
func RequireRoom(tx *client.Tx, h *store.Handle, group string, copies []*store.Message) (int, error) {
	retention, unchanged := h.RetentionIf()
	tx.If(unchanged)
	r := limits(retention)
	if !r.sized() {
		return len(copies), nil
	}
	sizes := r.commitSizes(copies, h.RecordOverhead())
	keys := h.Keys.Group(group)
	backlog, err := measure(tx.Context(), h, keys, func(backlog measurement) bool { return r.fits(backlog, sizes) })
	switch {
	case errors.Is(err, store.ErrNoTopic):
		return len(copies), nil // the commit conflicts: the topic's settings were deleted too
	case errors.Is(err, client.ErrPermissionDenied):
		return 0, fmt.Errorf("the dead letter is kept, because a redrive must read all groups and durable subscriptions of a topic "+
			"with a size limit; grant read and write access to the prefix %q: %w", h.Client.Prefix()+h.Keys.Prefix, err)
	case errors.Is(err, context.DeadlineExceeded) && h.Client.Trouble() == nil:
		return 0, fmt.Errorf("the topic's backlog was not measured in time, so the dead letter is kept; redrive with a longer timeout: %w", err)
	case err != nil:
		return 0, err
	}
	for !r.fits(backlog, sizes) {
		if len(sizes) == 1 {
			return 0, r.noRoom(r.needed(backlog, sizes), group, backlog.laggard)
		}
		sizes = sizes[:len(sizes)-1]
	}
	with := r.needed(backlog, sizes)
	read := backlog.redrives
	tx.If(h.Keys.NonePlacedAfter(read.Revision)...)
	if r.reached(store.Segment{Messages: 1, Bytes: sizes[0]}) { // the copy alone would push out a new message
		tx.If(client.CreateRevision(h.Keys.Log, client.Prefix()).Less(read.Revision + 1))
	}
	r.limitOtherCopies(tx, h.Keys.Redriven, read.Topic, with, sizes)
	r.limitOtherCopies(tx, keys.Redriven, read.Group, with, sizes) // another writer may use only this key
	return len(sizes), nil
}

// commitSizes returns the bytes of the first copy, and of as many more as stay within 1/commitShare of each limit with it.
func (r limits) commitSizes(copies []*store.Message, overhead int) (sizes []int64) {
	var scaled store.Segment
	for _, m := range copies {
		record := store.EncodeRecord([]*store.Message{m}, time.Now().UnixMilli())
		size := int64(len(record) + overhead)
		scaled.Messages += commitShare
		scaled.Bytes += commitShare * size
		if len(sizes) > 0 && r.reached(scaled) {
			break
		}
		sizes = append(sizes, size)
	}
	return sizes
}

// fits reports whether copies of some sizes can follow a backlog.
func (r limits) fits(backlog measurement, sizes []int64) bool {
	return backlog.empty || !r.reached(r.needed(backlog, sizes))
}

// needed returns what a backlog takes of the limits with copies of some sizes, and with the margin for other publishers.
func (r limits) needed(backlog measurement, sizes []int64) store.Segment {
	with := backlog.behind
	for _, size := range sizes {
		with.Messages++
		with.Bytes += size
	}
	with.Messages += min(backlog.margin, r.Messages/marginShare)
	with.Bytes += min(backlog.margin*slices.Max(sizes), r.Bytes/marginShare)
	return with
}

// noRoom returns the error for a redrive to a group, whose copy would make the backlog reach a limit.
func (r limits) noRoom(size store.Segment, group string, behind store.Laggard) error {
	limit := fmt.Sprintf("%d bytes", r.Bytes)
	if r.Messages > 0 && size.Messages >= r.Messages {
		limit = fmt.Sprintf("%d messages", r.Messages)
	}
	advice := "let the group catch up or raise the limit, then redrive again"
	switch {
	case behind.Durable:
		advice = "let the subscription catch up or raise the limit, then redrive again; if the subscription is unused, delete it"
	case behind.Failing:
		advice += "; the group keeps retrying that message, so repair the cause or make it a dead letter with latchkey topic bury"
	case behind.Name != group:
		advice += "; if that group is unused, delete it"
	}
	return fmt.Errorf("%w: the limit of %s could trim a message that %s has not handled; %s", ErrNoRoom, limit, behind.Consumer, advice)
}

// limitOtherCopies makes a commit conflict if more copies have been committed since the key was read than fit beside used.
// It also counts the commit in that key. Other writers take each version for one copy, so a commit of several copies changes
// the value, and they measure again.
func (r limits) limitOtherCopies(tx *client.Tx, key string, read client.KV, used store.Segment, sizes []int64) {
	largest, _ := strconv.ParseInt(string(read.Value), 10, 64)
	var others int64
	if largest > 0 { // otherwise the key is missing
		others = r.copiesLeft(used, largest)
		tx.If(client.Value(key).Equal(read.Value))
	}
	tx.If(client.Version(key).Less(read.Version + others + 1))
	rounded := int64(1) << bits.Len64(uint64(slices.Max(sizes))) // so that the value rarely changes
	bound := max(largest, rounded)
	if len(sizes) > 1 {
		bound++
	}
	tx.Put(key, strconv.AppendInt(nil, bound, 10))
}

// copiesLeft returns how many records of one message and size bytes can be added to used before it reaches a limit.
func (r limits) copiesLeft(used store.Segment, size int64) int64 {
	left := int64(math.MaxInt32)
	if r.Messages > 0 {
		left = min(left, r.Messages-used.Messages-1)
	}
	if r.Bytes > 0 {
		left = min(left, (r.Bytes-used.Bytes-1)/size)
	}
	return max(left, 0)
}

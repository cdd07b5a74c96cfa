package schema

import "github.com/latchkey-go/latchkey/internal/layout"

// ReplaceOps is the most operations that a replacement adds to those of its item and its unique key.
const ReplaceOps = 3

// FenceKey is written whenever the job of a unique key is replaced or removed. A free unique key has no revision to
// compare, so only the fence stops a late copy of an earlier replacement. Workers do not read it.
//
// Its value is the due time of the job that it was written with, if that job is delayed. A job's ID does not have that
// time, which is part of the item's key.
func FenceKey(hash string) string { return layout.QueueFences + hash }

// FencedDue returns the due time in a fence's value, or 0.
func FencedDue(value []byte) int64 { return hexAt(string(value), 0, 16, 0) }

// Holder is a unique key and the item of the job that holds it, at one revision.
type Holder struct {
	Hash     string
	Revision int64
	Key      KV // zero if the key is free
	Item     KV // without its value; zero if the key is free, or is a window that has outlived its job
}

// Job returns the ID of the job that holds the key, or "".
func (h Holder) Job() string { return string(h.Key.Value) }

// IsWindow reports whether the key ends with a lease, and not with its job.
func (h Holder) IsWindow() bool { return h.Key.Lease != 0 }

// HasItem reports whether the job is in the queue.
func (h Holder) HasItem() bool { return h.Item.Key != "" }

// Unchanged returns the conditions that the key and its job are as they were read. After a replacement or a removal they
// do not hold again while its fence lasts.
func (h Holder) Unchanged() []Compare {
	conditions := []Compare{
		ModIs(UniqueKey(h.Hash), h.Key.Mod),
		{Key: FenceKey(h.Hash), Field: FieldMod, Less: true, Rev: h.Revision + 1},
	}
	if h.HasItem() {
		conditions = append(conditions, CreateIs(h.Item.Key, h.Item.Create))
	}
	return conditions
}

// Cancel returns the writes that delete the job and notify its worker, or none if there is no item. They do not change the
// unique key. lease is that of the signal. mark is the signal's value, which workers ignore.
func (h Holder) Cancel(lease int64, mark []byte) []Op {
	if !h.HasItem() {
		return nil
	}
	return []Op{Delete(h.Item.Key), {Kind: OpPut, Key: CancelKey(h.Job()), Value: mark, Lease: lease}}
}

// Fence returns the write of the key's fence. nextDue is the due time of the job that takes the key, or 0.
func (h Holder) Fence(lease, nextDue int64) Op {
	fence := Op{Kind: OpPut, Key: FenceKey(h.Hash), Lease: lease}
	if nextDue > 0 {
		fence.Value = []byte(Bound(nextDue))
	}
	return fence
}

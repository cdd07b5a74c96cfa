package wal

import (
	"bytes"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// replay is the log as far as it was read.
type replay struct {
	base    Base
	entries []*raftpb.Entry // contiguous from base.Index+1; those up to skip may have Data that is overwritten
	skip    uint64          // Config.Checkpointed
	hard    hardState
	next    uint64 // number of the next batch
	synced  uint64 // the highest batch that is known to have been durable
	chain   uint32
}

// recovery is what Open returns, but for Torn.
func (r *replay) recovery() Recovery {
	base, entries := r.base, r.entries
	for ; len(entries) > 0 && base.Index < r.skip; entries = entries[1:] {
		base = Base{Index: entries[0].GetIndex(), Term: entries[0].GetTerm()}
	}
	return Recovery{Base: base, Entries: slices.Clone(entries), HardState: r.hard.proto()} // the clone lets go of the others
}

func (r *replay) last() Base {
	if n := len(r.entries); n > 0 {
		return Base{Index: r.entries[n-1].GetIndex(), Term: r.entries[n-1].GetTerm()}
	}
	return r.base
}

// begin goes on to a segment, whose header has the checksum sum. The oldest one is taken at its word, as everything before
// it was released. A reason is given when the segment does not continue what was read.
func (r *replay) begin(h *segmentHeader, sum uint32, oldest bool) (reason string) {
	switch {
	case oldest:
		r.next, r.base = h.Batch, h.Base
	case h.Batch != r.next || h.Previous != r.chain:
		return fmt.Sprintf("the segment begins with batch %d and does not continue the one before, which ends before batch %d",
			h.Batch, r.next)
	case h.reset():
		r.base, r.entries = h.Base, nil
	case h.Base.Index > r.last().Index:
		return fmt.Sprintf("the segment begins after entry %d, and the one before ends with entry %d", h.Base.Index, r.last().Index)
	case h.Base.Index < r.base.Index:
		r.base, r.entries = h.Base, nil
	default:
		r.entries = r.entries[:h.Base.Index-r.base.Index]
		if last := r.last(); last != h.Base {
			return fmt.Sprintf("the segment begins after entry %d of term %d, which has term %d in the one before",
				h.Base.Index, h.Base.Term, last.Term)
		}
	}
	r.chain = sum
	r.synced = h.Batch // a segment gets its name after its first batch was durable
	return ""
}

// apply takes in a batch that verified. A reason is given when it makes no sense all the same.
func (r *replay) apply(f *frame, buf []byte, h *segmentHeader) (reason string) {
	payload := buf[frameHeader:][:f.payload]
	if f.first+uint64(f.count) > r.skip+1 { // an entry may be returned, and buf is reused
		payload = bytes.Clone(payload)
	}
	entries, reason := decodeEntries(payload, f)
	if reason != "" {
		return reason
	}
	if f.synced >= f.batch {
		return fmt.Sprintf("batch %d says that batch %d was durable before it", f.batch, f.synced)
	}
	if f.count > 0 {
		if f.first <= h.Base.Index || f.first > r.last().Index+1 {
			return fmt.Sprintf("batch %d has entries from %d, which do not continue a WAL of %d to %d",
				f.batch, f.first, h.Base.Index+1, r.last().Index)
		}
		r.entries = append(r.entries[:f.first-r.base.Index-1], entries...)
	}
	if f.hasHard {
		r.hard = f.hard
	}
	r.synced = max(r.synced, f.synced)
	r.next++
	return ""
}

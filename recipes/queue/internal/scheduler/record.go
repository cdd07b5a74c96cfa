package scheduler

import (
	"slices"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// This file writes the queue's record of finished jobs (invariant 15). The caller makes the put of each job's page. The
// scheduler sends that put with the job's end, on the condition that the job's item still exists.

// recordOps returns the put of the job's page, or nothing.
func (e End) recordOps() []schema.Op {
	if e.Record == nil {
		return nil
	}
	return []schema.Op{*e.Record}
}

// recordCancellation records a packed job, and deletes its progress, with the write of the journal that marks it as done. The
// caller has made sure that the job has no other end.
func (s *Shard) recordCancellation(j Job) {
	ch := &change{job: j}
	if ops := j.deleteProgress(); ops != nil { // the job outlasts a chunk that was split
		ch.ops = []schema.Op{schema.Nest(schema.Txn{If: []schema.Compare{j.claim.exists()}, Then: ops})}
	}
	if s.env.recordCanceled != nil {
		ch.record = s.env.recordCanceled(j)
	}
	if ch.ops != nil || ch.record != nil {
		s.journal.addChange(ch)
	}
}

// openPages has the last page of each claim in one write of the journal. The jobs of a chunk that end in that write share pages.
type openPages map[*claim]*schema.Op

// add appends a job to the open page of its claim. If the job does not fit, it begins a page in t.
func (p openPages) add(t *schema.Txn, c *claim, put schema.Op) {
	page := p[c]
	if page != nil && len(page.Value)+len(put.Value) <= schema.PageBytesMax {
		page.Value = append(page.Value, put.Value...)
		return
	}
	put.Value = slices.Clip(put.Value) // a later write may use the job's put again
	nested := schema.Nest(schema.Txn{If: []schema.Compare{c.exists()}, Then: []schema.Op{put}})
	p[c] = &nested.Txn.Then[0]
	t.Then = append(t.Then, nested)
}

package store

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

// Succeeded returns when a message of a group last succeeded, or the group was created or moved. It is zero if that is
// not known, because one of the cursors lacks that time.
func (p *Progress) Succeeded() time.Time {
	var last int64
	for _, c := range p.Cursors {
		if c.Succeeded == 0 {
			return time.Time{}
		}
		last = max(last, c.Succeeded)
	}
	return time.UnixMilli(last)
}

// Oldest returns the first message that a consumer has not handled, or nil. counts are the results of Count or Estimate.
// It reads one record.
func (t *Topic) Oldest(ctx context.Context, progress *Progress, counts []int64) (*Message, error) {
	first, err := t.firstUnhandled(ctx, progress, counts)
	if err != nil || first.Revision == 0 {
		return nil, err
	}
	messages, err := t.record(ctx, first.Lane, first.ID)
	for _, m := range messages {
		if m.Damaged == nil && !progress.Cursor(first.Lane).Handled(m.Offset) {
			return m, nil
		}
	}
	return nil, err
}

// firstUnhandled returns the oldest record that has an unhandled message, or the zero Entry. It reads the partitions
// concurrently, because each takes several round trips.
func (t *Topic) firstUnhandled(ctx context.Context, progress *Progress, counts []int64) (first sequence.Entry, _ error) {
	heads := make([]sequence.Entry, len(counts))
	errs := make([]error, len(counts))
	var wg sync.WaitGroup
	for p, n := range counts {
		if n > 0 {
			wg.Go(func() { heads[p], errs[p] = t.firstUnhandledIn(ctx, progress, p) })
		}
	}
	wg.Wait()
	for _, e := range heads {
		if e.Revision != 0 && (first.Revision == 0 || e.Revision < first.Revision) {
			first = e
		}
	}
	return first, cmp.Or(errs...)
}

// firstUnhandledIn is firstUnhandled for partition p.
func (t *Topic) firstUnhandledIn(ctx context.Context, progress *Progress, p int) (sequence.Entry, error) {
	cur := progress.Cursor(p)
	for e, err := range t.Records(ctx, p, cur.Position(), progress.Revision) {
		if err != nil {
			return sequence.Entry{}, err
		}
		if cur.Unhandled(e) > 0 {
			e.Lane = p // the reader had only this lane
			return e, nil
		}
	}
	return sequence.Entry{}, nil
}

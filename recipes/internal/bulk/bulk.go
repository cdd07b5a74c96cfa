// Package bulk divides a change of many items among transactions.
//
// The caller lists its items once, and adds each to a [Writer] with its cost. A batch is as many consecutive items as fit
// into one transaction. Batches are written one after the other, so the items keep their order, and memory holds only one
// batch. A batch that the store refuses for its size is halved, so a change stops exactly at the first item that does not
// fit. The items that were changed are reported to package progress.
package bulk

import (
	"context"
	"errors"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/progress"
)

const (
	// opsMax leaves 18 of a server's 128 operations for what a batch's items share, or for the longest nested transaction.
	opsMax = 110
	// bytesMax leaves a third of a server's 1.5 MiB for keys and conditions.
	bytesMax = 1 << 20
)

// sizeRefusals are the store's errors that a smaller transaction may avoid.
var sizeRefusals = []error{client.ErrNoSpace, client.ErrTooLarge, client.ErrTooManyOps}

// Cost is what an item takes of a transaction.
type Cost struct {
	Ops   int // its operations or its conditions, whichever are more
	Bytes int // of its values
}

// WriteFunc writes a batch, and returns how many items it has changed, also with an error. After a refusal it gets the same
// items again, and must not count any twice. It must not keep the slice.
type WriteFunc[T any] func(ctx context.Context, batch []T) (int, error)

// Writer collects items and writes them in batches. It is not safe for concurrent use.
type Writer[T any] struct {
	write    WriteFunc[T]
	refusals []error
	batch    []T
	used     Cost
	done     int
}

// NewWriter returns an empty writer. refusals are further errors of write after which a batch is halved.
func NewWriter[T any](write WriteFunc[T], refusals ...error) *Writer[T] {
	return &Writer[T]{write: write, refusals: slices.Concat(sizeRefusals, refusals)}
}

// Add adds an item. It first writes the batch if the item does not fit into it.
func (w *Writer[T]) Add(ctx context.Context, item T, cost Cost) error {
	if w.used.Ops+cost.Ops > opsMax || w.used.Bytes+cost.Bytes > bytesMax {
		if err := w.Flush(ctx); err != nil {
			return err
		}
	}
	w.batch = append(w.batch, item)
	w.used.Ops += cost.Ops
	w.used.Bytes += cost.Bytes
	return nil
}

// Flush writes the items that were added. It drops them also after an error.
func (w *Writer[T]) Flush(ctx context.Context) error {
	batch := w.batch
	w.batch = nil
	w.used = Cost{}
	if len(batch) == 0 {
		return nil
	}
	return w.writeOrHalve(ctx, batch)
}

// Pending returns the items that were added and not written yet.
func (w *Writer[T]) Pending() []T { return w.batch }

// Done returns how many items were changed so far.
func (w *Writer[T]) Done() int { return w.done }

func (w *Writer[T]) writeOrHalve(ctx context.Context, batch []T) error {
	n, err := w.write(ctx, batch)
	w.done += n
	progress.Add(ctx, n)
	if len(batch) == 1 || !w.isRefusal(err) {
		return err
	}
	half := len(batch) / 2
	if err := w.writeOrHalve(ctx, batch[:half]); err != nil {
		return err
	}
	return w.writeOrHalve(ctx, batch[half:])
}

func (w *Writer[T]) isRefusal(err error) bool {
	if errors.Is(err, client.ErrUncertain) {
		return false
	}
	return slices.ContainsFunc(w.refusals, func(refusal error) bool { return errors.Is(err, refusal) })
}

package counter

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// blockMax bounds the block of a sequence: what a process that ends leaves unused.
const blockMax = 1_000_000

// ErrBlock means that the block size is not from 1 to 1,000,000.
var ErrBlock = errors.New("invalid block size")

// Sequence issues unique numbers, starting at 1. Each Sequence reserves blocks of numbers from the store, so a program
// should share one for each name. It is safe for concurrent use.
type Sequence struct {
	blocks *Int64
	size   int64
	turn   chan struct{} // capacity 1: full while somebody uses what follows
	next   int64
	end    int64 // the last one of the block; less than next when it is used up
}

// NewSequence returns the named sequence without contacting the cluster. It reserves block numbers at a time, from 1 to
// 1,000,000; otherwise Next returns [ErrBlock]. Users of one name may have different block sizes.
func NewSequence(c *client.Client, name string, block int64) *Sequence {
	return &Sequence{blocks: NewInt64(c, name), size: block, turn: make(chan struct{}, 1), next: 1}
}

// Name returns the sequence's name, which is its key.
func (s *Sequence) Name() string { return s.blocks.name }

// Next returns the next number. It contacts the cluster only once for each block.
//
// Errors include ctx's error, [ErrOverflow], [ErrNotNumber] and [ErrBlock]. An error never causes a number to be issued
// twice.
func (s *Sequence) Next(ctx context.Context) (int64, error) {
	if s.size < 1 || s.size > blockMax {
		return 0, fmt.Errorf("sequence %q: %w: %d; must be 1 to %d", s.Name(), ErrBlock, s.size, blockMax)
	}
	select {
	case s.turn <- struct{}{}:
	default:
		select {
		case s.turn <- struct{}{}:
		case <-ctx.Done():
			return 0, fmt.Errorf("sequence %q: %w", s.Name(), retry.Why(ctx))
		}
	}
	defer func() { <-s.turn }()
	if s.next > s.end {
		end, err := s.take(ctx)
		if err != nil {
			return 0, fmt.Errorf("sequence %q: %w", s.Name(), err)
		}
		s.next, s.end = end-s.size+1, end
	}
	s.next++
	return s.next - 1, nil
}

// take takes a block and returns its last number. A block of which it is not known whether
// it was taken is not used by anybody.
func (s *Sequence) take(ctx context.Context) (end int64, err error) {
	err = retry.Do(ctx, func() (err error) {
		end, err = s.blocks.Add(ctx, s.size)
		return err
	})
	return end, err
}

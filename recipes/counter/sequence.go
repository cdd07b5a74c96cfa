package counter

import (
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/errclass"
	"github.com/latchkey-go/latchkey/internal/restoreclock"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// blockMax bounds the block of a sequence: what a process that ends leaves unused.
const blockMax = 1_000_000

// ErrBlock means that the block size is not from 1 to 1,000,000.
var ErrBlock = errors.New("invalid block size")

var errWentBack = errors.New("key was deleted, lowered or restored")

// Sequence issues unique numbers, starting at 1. Each Sequence reserves blocks of numbers from the store, so a program
// should share one for each name. It is safe for concurrent use.
type Sequence struct {
	blocks *Int64
	size   int64
	turn   chan struct{} // capacity 1: full while a call uses the fields below
	end    int64         // the last number of the last block; math.MinInt64 before the first
	left   int64         // unused numbers of that block
	epoch  uint64        // the client's, when the block was reserved
}

// NewSequence returns the named sequence without contacting the cluster. It reserves block numbers at a time, from 1 to
// 1,000,000; otherwise Next returns [ErrBlock]. Users of one name may have different block sizes.
func NewSequence(c *client.Client, name string, block int64) *Sequence {
	blocks := NewInt64(c, name)
	blocks.dropsLease = true
	return &Sequence{blocks: blocks, size: block, turn: make(chan struct{}, 1), end: math.MinInt64}
}

// Name returns the sequence's name, which is its key.
func (s *Sequence) Name() string { return s.blocks.name }

// Next returns the next number. It contacts the cluster only once for each block. When the client finds the cluster
// re-created or restored, the rest of the block is dropped. After a restore the numbers jump above 10¹², so store them in
// 64 bits. It is a wait.
//
// Errors include ctx's error, [ErrOverflow], [ErrNotNumber] and [ErrBlock]. An error never causes a number to be issued
// twice.
func (s *Sequence) Next(ctx context.Context) (int64, error) {
	if s.size < 1 || s.size > blockMax {
		return 0, fmt.Errorf("sequence %q: %w: %d; must be 1 to %d", s.Name(), ErrBlock, s.size, blockMax)
	}
	return retry.WaitFor(ctx, s.blocks.client, func() (int64, error) { return s.next(ctx) })
}

func (s *Sequence) next(ctx context.Context) (int64, error) {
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
	// Another cluster does not know that the block is taken.
	for s.left == 0 || s.epoch != s.blocks.client.Epoch() {
		if err := s.reserve(ctx); err != nil {
			return 0, fmt.Errorf("sequence %q: %w", s.Name(), err)
		}
	}
	s.left--
	return s.end - s.left, nil
}

// reserve takes the next block. It lies above the previous one even if the stored number has gone back. A block whose
// reservation has an uncertain outcome is never used.
func (s *Sequence) reserve(ctx context.Context) error {
	again := func(err error) bool {
		if errors.Is(err, client.ErrConflict) || errors.Is(err, client.ErrLeaseNotFound) {
			return true
		}
		return (errclass.Outage | errclass.Replaced).Has(err)
	}
	return retry.While(ctx, again, func() error {
		var stored, start int64
		end, err := s.blocks.update(ctx, func(tx *client.Tx, old number) (_ int64, err error) {
			stored = old.value
			start, err = s.start(tx, old)
			if err != nil {
				return 0, err
			}
			return sum(start, s.size)
		})
		if err != nil {
			return err
		}
		s.reportGap(stored, start)
		s.end = end.value
		s.left = s.size
		s.epoch = end.epoch
		return nil
	})
}

// start returns the number that the next block follows.
func (s *Sequence) start(tx *client.Tx, stored number) (int64, error) {
	c, now := s.blocks.client, tx.Revision()
	recovered, err := recoveredSince(stored.rev, now, func() (uint64, error) { return raftTerm(tx.Context(), c) })
	if err != nil {
		return 0, err
	}
	last := max(stored.value, s.end)
	// This shows a recovery also if the key is missing, or was written since without a jump.
	lostOwnBlock := stored.value < s.end && s.epoch != c.Epoch() && now >= restoreclock.FirstClockRevision
	if recovered || lostOwnBlock {
		return jump(last, stored.rev, now)
	}
	return last, nil
}

// reportGap reports a new block that does not follow the stored number. s.end is still that of the previous block.
func (s *Sequence) reportGap(stored, start int64) {
	if start == stored {
		return
	}
	subject := reporter.For(s.blocks.client, s.Name())
	if start == s.end {
		subject.Event("sequence may repeat the numbers of other processes; advance its key", errWentBack, "stored", stored, "next", start+1)
		return
	}
	subject.Event("sequence has jumped, so that no number repeats", client.ErrClusterChanged, "stored", stored, "next", start+1)
}

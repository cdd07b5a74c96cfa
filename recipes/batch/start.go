package batch

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
	"github.com/latchkey-go/latchkey/recipes/batch/internal/sweep"
)

const (
	dataBytesMax = 64 << 10
	tokenLength  = 12 // 60 bits; each job has a copy
)

// Start creates the batch if necessary, calls fill to add its jobs, and seals it. Jobs run as soon as they are added, and
// the batch can succeed only after it is sealed. id has 1 to 4,096 bytes of UTF-8. The follow-up gets data, which is
// stored as JSON of at most 64 KiB. It is a request, whose timeout applies to each step.
//
// If fill fails, or a call of [Add] that fill has not repeated successfully, Start returns that error. The batch then stays
// unsealed with the jobs that it has. Call Start again to add the rest, or [Set.Cancel]. Otherwise the batch is abandoned
// after [WithSealTimeout].
//
// Repeated and concurrent calls are safe, and should add the same jobs. The data of the first call stays. Once the batch
// is sealed, and for as long as it is kept, Start logs a warning and returns nil without calling fill.
//
// Errors include [ErrInvalid], [client.ErrNoSpace], [ErrClosed] if the batch was canceled or abandoned before it was sealed,
// and [client.ErrClusterChanged] if the cluster was restored during the call, which may have lost some of its jobs.
func (s *Set[T]) Start(ctx context.Context, id string, data T, fill func(*Batch) error) error {
	if fill == nil {
		return wrap("start", s.name, id, fmt.Errorf("%w: the function that adds the jobs is nil", ErrInvalid))
	}
	stored, err := s.create(ctx, id, data)
	if err != nil {
		return wrap("start", s.name, id, err)
	}
	b := &Batch{store: s.store, log: s.subject.Log, set: s.name, id: id, token: stored.Token, producer: true, epoch: stored.Epoch}
	refusal := wrap("start", s.name, id, b.check(stored, nil))
	if refusal == nil {
		err = fill(b)
		refusal = b.missing.firstError()
	}
	if errors.Is(refusal, errSealed) {
		s.subject.Log.Warn("batch is already sealed; adding nothing", "id", id, "started", stored.Started, "state", stateOf(stored.Header))
		return nil
	}
	if err != nil || refusal != nil {
		return cmp.Or(err, refusal)
	}
	return wrap("seal", s.name, id, s.store.Repeat(ctx, b.seal))
}

// stateOf describes a sealed batch for the log.
func stateOf(h store.Header) string {
	switch {
	case h.Canceled:
		return "canceled"
	case h.IsOpen():
		return "running"
	case h.Failed > 0:
		return "failed"
	}
	return "succeeded"
}

// create returns the stored batch, which it creates if there is none.
func (s *Set[T]) create(ctx context.Context, id string, data T) (stored store.Batch, _ error) {
	value, err := encodeData(data)
	if err != nil {
		return store.Batch{}, err
	}
	now := time.Now().UTC()
	h := store.Header{
		ID:      id,
		Token:   rand.Text()[:tokenLength],
		Started: now,
		SealBy:  now.Add(s.opts.sealTimeout),
		Keep:    max(s.opts.keep, sweep.KeepMin),
	}
	err = s.store.Repeat(ctx, func(ctx context.Context) (err error) {
		stored, err = s.load(ctx, id)
		if errors.Is(err, ErrNotFound) {
			stored, err = s.store.Create(ctx, h, value)
		}
		if err != nil || stored.Token == h.Token || !stored.IsFilling() {
			return err
		}
		return s.warnOfOtherData(ctx, stored, value)
	})
	return stored, err
}

func (s *Set[T]) warnOfOtherData(ctx context.Context, stored store.Batch, data []byte) error {
	first, err := s.store.Data(ctx, stored)
	if err == nil && !bytes.Equal(first, data) {
		s.subject.Log.Warn("batch was started with other data; keeping that data and its jobs", "id", stored.ID, "started", stored.Started)
	}
	return err
}

// encodeData also refuses data that the follow-up could not decode, which would show only after all jobs have run.
func encodeData[T any](data T) ([]byte, error) {
	value, err := json.Marshal(data)
	if err != nil {
		return nil, fmt.Errorf("%w: the data must encode as JSON: %w", ErrInvalid, err)
	}
	if len(value) > dataBytesMax {
		return nil, fmt.Errorf("%w: the data has %d bytes as JSON; the limit is %d", ErrInvalid, len(value), dataBytesMax)
	}
	if err := json.Unmarshal(value, new(T)); err != nil {
		return nil, fmt.Errorf("%w: the data must decode from its JSON: %w", ErrInvalid, err)
	}
	return value, nil
}

// Cancel closes a batch and cancels its pending jobs, as [queue.Queue.CancelAll] does. It needs no [Set.Run]. The next
// sweep counts those jobs as [Removed] and ends the batch, and OnFailure follows. Handlers may still be stopping then, and
// one that has started during the call may run to its end, without its Tx.
// Cancel leaves an ended batch alone. It is a request, whose timeout applies to each step.
//
// If the error is [client.ErrUncertain], the batch may be closed. A sweep or another call then cancels the remaining jobs.
func (s *Set[T]) Cancel(ctx context.Context, id string) error {
	var b store.Batch
	err := s.store.Repeat(ctx, func(ctx context.Context) (err error) {
		b, err = s.load(ctx, id)
		if err != nil || !b.IsOpen() || b.Canceled {
			return err
		}
		b.Canceled = true
		return s.store.Save(ctx, b)
	})
	if err != nil || !b.IsOpen() {
		return wrap("cancel", s.name, id, err)
	}
	err = s.sweeper.CancelJobs(ctx, b)
	if err != nil {
		return wrap("cancel", s.name, id, fmt.Errorf("%w: some jobs may remain: %w", client.ErrUncertain, err))
	}
	return nil
}

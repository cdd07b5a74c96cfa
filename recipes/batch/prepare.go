package batch

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/jsondepth"
	"github.com/latchkey-go/latchkey/internal/userjson"
	"github.com/latchkey-go/latchkey/recipes/batch/internal/store"
	"github.com/latchkey-go/latchkey/recipes/batch/internal/sweep"
)

const (
	dataBytesMax = 64 << 10
	tokenLength  = 12 // 60 bits; each job has a copy
)

// stateOf describes a batch that is no longer filling.
func stateOf(h store.Header) string {
	switch {
	case h.Canceled:
		return "canceled"
	case h.Abandoned:
		return "abandoned"
	case h.IsOpen():
		return "running"
	case h.Failed > 0:
		return "failed"
	}
	return "succeeded"
}

// prepared is the batch that a producer has created or found.
type prepared struct {
	store.Batch
	otherData bool // it is filling, and an earlier call has given other data

	// creator is read only if caller is not zero.
	caller, creator store.Origin
}

// isCallersOwn reports whether the caller's job or message has created the batch.
func (p prepared) isCallersOwn() bool { return p.caller.By != "" && p.caller.By == p.creator.By }

// whyNoRepeat says why Start does not skip a batch that is not the caller's own.
func (p prepared) whyNoRepeat() string {
	switch {
	case p.caller.By == "":
		return "Start skips a batch only with the context of the job or message that has started it"
	case p.creator.By == "":
		return "it has no record that this job or message has started it"
	case p.caller.Follows.Batch != "" && p.caller.Follows == p.creator.Follows:
		return "an earlier follow-up of the same batch has started it, before a retry"
	}
	return "another job or message has started it: " + p.creator.By
}

// checkFree returns an error unless Create may add its jobs to the batch.
func (p prepared) checkFree() error {
	started := p.Started.Format(time.RFC3339)
	switch {
	case !p.IsFilling():
		return fmt.Errorf("%w: its state is %s, and it was started at %s; %s", ErrExists, stateOf(p.Header), started, p.advice())
	case p.otherData:
		return fmt.Errorf("%w: it was started with other data at %s, and is not sealed; repeat that call, or cancel and delete the batch",
			ErrInvalid, started)
	}
	return nil
}

// advice says what to do about a batch that is no longer filling.
func (p prepared) advice() string {
	switch {
	case p.IsOpen():
		return "wait for it, or use another ID for new work"
	case p.Retryable:
		return "retry it to run its dead jobs again; for new work use another ID, or delete the batch after its follow-up"
	}
	return "use another ID, or delete the batch after its follow-up"
}

// prepare returns the stored batch, which it creates if the ID is free. It first deletes a batch that has expired.
func (s *Set[T]) prepare(ctx context.Context, id string, data T, fill func(*Batch) error) (found prepared, _ error) {
	if fill == nil {
		return prepared{}, fmt.Errorf("%w: the function that adds the jobs is nil", ErrInvalid)
	}
	value, err := encodeData(data)
	if err != nil {
		return prepared{}, err
	}
	now := time.Now().UTC()
	h := store.Header{
		ID:        id,
		Token:     rand.Text()[:tokenLength],
		Started:   now,
		SealBy:    now.Add(s.opts.sealTimeout),
		Keep:      max(s.opts.keep, sweep.KeepMin),
		Retryable: s.opts.allowRetry,
	}
	caller, err := callerOf(ctx)
	if err != nil {
		return prepared{}, err
	}
	for { // a restore can bring the deleted batch back
		found, err = s.loadOrCreate(ctx, h, caller, data, value)
		if err != nil || !found.Expired(now) {
			return found, err
		}
		err = s.deleteFinished(ctx, found.Batch)
		switch {
		case errors.Is(err, ErrBusy) || errors.Is(err, client.ErrPermissionDenied): // the ID stays taken
			return found, nil
		case err != nil:
			return prepared{}, err
		}
	}
}

// loadOrCreate returns the batch with the ID of h, which it creates if there is none. value is the JSON of data.
func (s *Set[T]) loadOrCreate(ctx context.Context, h store.Header, caller store.Origin, data T, value []byte) (found prepared, _ error) {
	err := s.store.Repeat(ctx, func(ctx context.Context) error {
		stored, err := s.load(ctx, h.ID)
		if errors.Is(err, ErrNotFound) {
			stored, err = s.create(ctx, h, caller, data)
		}
		switch {
		case err != nil:
		case stored.Token == h.Token:
			found = prepared{Batch: stored, caller: caller, creator: caller}
		default:
			found, err = s.examine(ctx, stored, caller, value)
		}
		return err
	})
	return found, err
}

// examine compares a batch that another call has created with this call.
func (s *Set[T]) examine(ctx context.Context, stored store.Batch, caller store.Origin, data []byte) (prepared, error) {
	found := prepared{Batch: stored, caller: caller}
	if caller.By != "" {
		creator, err := s.store.Origin(ctx, stored)
		if err != nil {
			return prepared{}, err
		}
		found.creator = creator
	}
	if stored.IsFilling() {
		first, err := s.store.Data(ctx, stored)
		if err != nil {
			return prepared{}, err
		}
		found.otherData = !isSameJSON(first, data)
	}
	return found, nil
}

// create stores a new batch. It refuses text that is not valid. A batch that is stored with U+FFFD in the place of such text
// can still be continued with the same data.
func (s *Set[T]) create(ctx context.Context, h store.Header, caller store.Origin, data T) (store.Batch, error) {
	value, err := userjson.Marshal(data)
	if err != nil {
		return store.Batch{}, fmt.Errorf("%w: the data must encode as JSON: %w", ErrInvalid, err)
	}
	return s.store.Create(ctx, h, caller, value)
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
	if depth := jsondepth.Of(value); depth > jsondepth.Max {
		return nil, fmt.Errorf("%w: the data has %d levels of nesting; the limit is %d", ErrInvalid, depth, jsondepth.Max)
	}
	if err := userjson.Unmarshal(value, new(T)); err != nil {
		return nil, fmt.Errorf("%w: the data must decode from its JSON: %w", ErrInvalid, err)
	}
	return value, nil
}

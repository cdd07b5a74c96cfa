package producer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/bulk"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file redrives dead letters in batches. Each letter is a nested transaction with its own conditions, so one that has
// changed does not hold up the others. A batch takes rounds: read what decides about its letters, write, and again for the
// letters that were refused.

// lettersPerRead letters have up to 126 keys that decide about them.
const lettersPerRead = 42

// letter is a dead letter in a batch.
type letter struct {
	kv   schema.KV
	item *schema.Item

	void     bool // it needs a pointer, and has none
	sent     bool // a transaction has refused it
	repeated bool // a transaction that would move it has got no response
	settled  bool // it was moved or deleted, is gone, or stays dead
}

// redrive is one call of Redrive.
type redrive struct {
	enqueuer  *Enqueuer
	queue     *store.Queue
	moved     int   // by the current call of write
	duplicate error // of the last letter that stays dead
}

// Redrive moves dead letters back into the queue in their order, and returns how many. It deletes the void ones instead. A
// letter whose unique key is taken stays dead, and after the others the error is ErrDuplicate. It needs no space in the store.
func (e *Enqueuer) Redrive(ctx context.Context, q *store.Queue, letters iter.Seq2[client.KV, error]) (int, error) {
	r := &redrive{enqueuer: e, queue: q}
	w := bulk.NewWriter(r.write, ErrFull)
	for kv, err := range letters {
		if err == nil {
			err = addLetter(ctx, w, store.KV(kv))
		}
		if err != nil {
			return w.Done(), err
		}
	}
	err := w.Flush(ctx)
	return w.Done(), cmp.Or(err, r.duplicate)
}

func addLetter(ctx context.Context, w *bulk.Writer[*letter], kv schema.KV) error {
	it, err := schema.DecodeItem(kv)
	if _, _, _, ok := schema.ParseJobID(it.Job); err != nil || !ok {
		return cmp.Or(w.Flush(ctx), schema.ErrDamaged)
	}
	l := &letter{kv: kv, item: it}
	if slices.ContainsFunc(w.Pending(), l.overtakes) {
		if err := w.Flush(ctx); err != nil {
			return err
		}
	}
	return w.Add(ctx, l, bulk.Cost{Ops: 1, Bytes: len(kv.Value)})
}

// overtakes reports whether l would run before an earlier letter of its group if both were in one transaction. Workers order
// such jobs by their records.
func (l *letter) overtakes(earlier *letter) bool {
	return l.item.Group != "" && l.item.Group == earlier.item.Group && l.record() < earlier.record()
}

func (l *letter) record() string {
	_, _, record, _ := schema.ParseJobID(l.item.Job)
	return record
}

// write settles all letters of a batch, and returns how many it has moved.
func (r *redrive) write(ctx context.Context, batch []*letter) (int, error) {
	ctx, cancel := retry.Bounded(client.WithReserve(ctx), r.enqueuer.store.Client)
	defer cancel()
	r.moved = 0
	for len(unsettled(batch)) > 0 {
		err := r.examine(ctx, unsettled(batch))
		if err == nil {
			err = r.commit(ctx, onePerKey(unsettled(batch)))
		}
		if err == nil {
			continue
		}
		mayMove := slices.ContainsFunc(unsettled(batch), func(l *letter) bool { return l.repeated })
		if mayMove && !errors.Is(err, client.ErrUncertain) {
			err = fmt.Errorf("%w: %w", client.ErrUncertain, err)
		}
		return r.moved, err
	}
	return r.moved, nil
}

func unsettled(letters []*letter) []*letter {
	return slices.DeleteFunc(slices.Clone(letters), func(l *letter) bool { return l.settled })
}

// onePerKey leaves out the letters whose unique key an earlier one takes, because a transaction cannot put a key twice.
func onePerKey(letters []*letter) (first []*letter) {
	taken := make(map[string]bool)
	for _, l := range letters {
		if key := l.item.Unique; key != "" && !l.void {
			if taken[key] {
				continue
			}
			taken[key] = true
		}
		first = append(first, l)
	}
	return first
}

// examine reads the state of the letters that have a unique key or were refused, and the queue's configuration.
func (r *redrive) examine(ctx context.Context, letters []*letter) error {
	letters = slices.DeleteFunc(letters, func(l *letter) bool { return l.item.Unique == "" && !l.sent })
	for some := range slices.Chunk(letters, lettersPerRead) {
		reads := []schema.Op{schema.Get(schema.ConfigKey)}
		for _, l := range some {
			reads = append(reads, l.reads()...)
		}
		res, _, err := r.queue.Commit(ctx, schema.Txn{Then: reads})
		if err != nil {
			return err
		}
		current, err := r.queue.Updated(res.Results[0].First())
		if err != nil {
			return err
		}
		r.queue = current
		results := res.Results[1:]
		for _, l := range some {
			n := len(l.reads())
			if err := r.judge(ctx, l, results[:n]); err != nil {
				return err
			}
			results = results[n:]
		}
	}
	return nil
}

// reads returns the reads of the letter's key, and of its unique key and its pointer if it has a unique key.
func (l *letter) reads() []schema.Op {
	reads := []schema.Op{{Kind: schema.OpGet, Key: l.kv.Key, KeysOnly: true}}
	if l.item.Unique == "" {
		return reads
	}
	return append(reads, schema.Get(schema.UniqueKey(l.item.Unique)), schema.Get(schema.PointerKey(l.item)))
}

// judge applies the results of a letter's reads.
func (r *redrive) judge(ctx context.Context, l *letter, results []schema.Result) error {
	if results[0].First().Create != l.kv.Create {
		l.settled = true
		if l.repeated {
			r.moved++
		}
		return nil
	}
	if l.item.Unique == "" {
		return nil
	}
	holder, pointer := results[1].First(), results[2].First()
	l.void = l.item.Pointed && pointer.Key == ""
	if l.void || holder.Key == "" {
		return nil
	}
	freed, err := r.queue.Windows().Expire(ctx, client.LeaseID(holder.Lease))
	if err != nil || freed {
		return err
	}
	r.duplicate = fmt.Errorf("job %s: %w", l.item.Job, r.enqueuer.duplicate([]string{string(holder.Value)}))
	if l.repeated { // the lost transaction may still move it when the key is free
		return r.duplicate
	}
	l.settled = true
	return nil
}

// commit moves or deletes the letters in one transaction. No two of them may take the same unique key.
func (r *redrive) commit(ctx context.Context, letters []*letter) error {
	if len(letters) == 0 {
		return nil
	}
	t, jobs, err := r.transaction(letters)
	if err != nil {
		return err
	}
	if jobs > 0 {
		release, err := r.enqueuer.reserve(ctx, jobs, false, nil)
		if err != nil {
			return err
		}
		defer release()
	}
	res, repeated, err := r.queue.Commit(ctx, t)
	if err != nil {
		return err
	}
	for i, l := range letters {
		switch {
		case l.void:
			l.settled = true
			r.enqueuer.store.Log.Info("deleted a dead letter instead of redriving it, because its unique key was replaced or canceled", "job", l.item.Job)
		case res.Results[i].Txn.Succeeded:
			l.settled = true
			r.moved++
		default:
			l.sent = true
			l.repeated = l.repeated || repeated
		}
	}
	return nil
}

// transaction returns one nested transaction for each letter, and how many jobs they add to the queue.
func (r *redrive) transaction(letters []*letter) (t schema.Txn, jobs int, _ error) {
	now := time.Now().UnixMilli()
	for _, l := range letters {
		if l.void {
			t.Then = append(t.Then, schema.Nest(schema.DeleteVoid(l.kv)))
			continue
		}
		move, err := schema.Redrive(l.kv, &r.queue.Config, now)
		if err != nil {
			return schema.Txn{}, 0, err
		}
		t.Then = append(t.Then, schema.Nest(move))
		jobs++
	}
	return t, jobs, nil
}

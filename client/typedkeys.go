package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/internal/recipekey"
)

// This file keeps the keys of locks and elections out of typed reads, and typed writes away from them.

const (
	// checksAtOnce is how many keys one request reads for a transaction's check; a server allows 128 by default.
	checksAtOnce = 64
	// verdictsMax bounds what a typed watch remembers of the keys that it has looked up.
	verdictsMax = 4096
)

// keyReader reads one key, given with its namespace.
type keyReader func(key string) (*GetResult, error)

func recipeKV(kv KV) recipekey.KV {
	return recipekey.KV{Key: kv.Key, Value: kv.Value, Lease: int64(kv.Lease)}
}

func (t *Typed[T]) filter() recipekey.Filter[T] {
	return recipekey.Filter[T]{Prefix: t.client.ns, Codec: t.codec}
}

// reader returns a keyReader that makes a request.
func (t *Typed[T]) reader(ctx context.Context, opts ...ReadOption) keyReader {
	return func(key string) (*GetResult, error) {
		get := make([]GetOption, len(opts))
		for i, o := range opts {
			get[i] = o
		}
		return (&Client{core: t.client.core}).Get(ctx, key, get...)
	}
}

// data removes the markers and the recipes' keys from the result of a list.
func (t *Typed[T]) data(kvs []KV) []KV {
	f := t.filter()
	for _, kv := range kvs {
		f.Note(recipeKV(kv))
	}
	return slices.DeleteFunc(kvs, func(kv KV) bool { return IsMarker(kv.Key) || f.Hides(recipeKV(kv)) })
}

// hides reports whether kv is a recipe's key. It reads a candidate's record only if that begins with within.
func (t *Typed[T]) hides(kv KV, within string, read keyReader) (bool, error) {
	f := t.filter()
	if f.Hides(recipeKV(kv)) {
		return true, nil
	}
	record := recipekey.RecordOf(t.client.ns, recipeKV(kv))
	if record == "" || !strings.HasPrefix(record, within) {
		return false, nil
	}
	res, err := read(record)
	if errors.Is(err, ErrPermissionDenied) {
		return false, nil // a user who runs the election may read its records
	}
	if err != nil {
		return false, err
	}
	return len(res.KVs) > 0 && recipekey.IsRecord("", recipeKV(res.KVs[0])), nil
}

// found returns the item of a key that was read by its name, or ErrNotFound for one that a list would skip.
func (t *Typed[T]) found(kv KV, read keyReader) (Item[T], error) {
	hidden, err := t.hides(kv, t.client.ns, read)
	if err != nil {
		return Item[T]{}, err
	}
	if hidden {
		return Item[T]{}, fmt.Errorf("get %q: %w: it belongs to a lock or an election", kv.Key, ErrNotFound)
	}
	return t.item(kv)
}

// refusal returns an error if kv is a recipe's key, which must not be written.
func (t *Typed[T]) refusal(kv KV, read keyReader) error {
	hidden, err := t.hides(kv, "", read)
	if hidden {
		return fmt.Errorf("write %q: %w: the key belongs to a lock or an election", kv.Key, ErrInvalid)
	}
	return err
}

// mayHarm reports whether op could take a recipe's key off its lease, judging by the key's name. It also returns the
// lease that the key is named after, if any.
func (t *Typed[T]) mayHarm(key string, op Op) (LeaseID, bool) {
	lease, possible := recipekey.ByName(t.client.ns, key)
	if lease != 0 && op.put != nil && (op.put.pb.IgnoreLease || op.put.pb.Lease == lease) {
		return 0, false
	}
	return LeaseID(lease), possible
}

// commit executes op, a write of key, if the conditions hold. It refuses a recipe's key.
func (t *Typed[T]) commit(ctx context.Context, key string, op Op, conditions ...Compare) (*TxnResult, error) {
	write := t.client.Txn().If(conditions...).Then(op)
	lease, possible := t.mayHarm(key, op)
	if !possible {
		return write.Commit(ctx)
	}
	ctx, cancel := t.client.core.bounded(ctx)
	defer cancel()
	harmless := Missing(key)
	if lease != 0 {
		harmless = Lease(key).NotEqual(lease)
	}
	res, err := t.client.Txn().If(harmless).Then(Op{txn: write}).Else(OpGet(key)).Commit(ctx)
	switch {
	case errors.Is(err, ErrPermissionDenied): // the user may be allowed to write only
		return write.Commit(ctx)
	case err != nil:
		return nil, err
	case res.Succeeded:
		inner := res.Results[0].Txn
		inner.Revision = res.Revision
		return inner, nil
	}
	for _, kv := range res.Results[0].Get.KVs {
		if err := t.refusal(kv, t.reader(ctx)); err != nil {
			return nil, err
		}
	}
	return write.Commit(ctx)
}

// protect makes the transaction fail if op, a write of key, would harm a recipe's key.
func (t *Typed[T]) protect(tx *Tx, key string, op Op) {
	if _, possible := t.mayHarm(key, op); !possible {
		return
	}
	checks := TxLocal[keyChecks](tx)
	if len(*checks) == 0 {
		tx.StageLate(0, func(ctx context.Context, _ int) ([]Compare, []Op, error) { return nil, nil, checks.run(ctx, tx.run) })
	}
	*checks = append(*checks, keyCheck{key: t.client.ns + key, refusal: func(ctx context.Context, kv KV) error {
		kv.Key = key
		return t.refusal(kv, t.reader(ctx))
	}})
}

// keyCheck is a typed write of a transaction whose key may be a recipe's.
type keyCheck struct {
	key     string // with its namespace
	refusal func(context.Context, KV) error
}

type keyChecks []keyCheck

// run returns the first refusal. It reads the keys that the transaction has not read, without making them conditions.
func (checks *keyChecks) run(ctx context.Context, r *txRun) error {
	var unread []keyCheck
	for _, check := range *checks {
		if kv, ok := r.read[check.key]; !ok {
			unread = append(unread, check)
		} else if err := check.refusal(ctx, kv); err != nil {
			return err
		}
	}
	for batch := range slices.Chunk(unread, checksAtOnce) {
		reads := r.client.Txn()
		for _, check := range batch {
			reads.Then(OpGet(check.key))
		}
		res, err := reads.Commit(ctx)
		if errors.Is(err, ErrPermissionDenied) {
			continue // the user may be allowed to write only
		}
		if err != nil {
			return err
		}
		for i, check := range batch {
			for _, kv := range res.Results[i].Get.KVs {
				if err := check.refusal(ctx, kv); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// eventFilter removes the markers and the recipes' keys from one typed watch.
type eventFilter[T any] struct {
	typed    *Typed[T]
	keys     keyRange        // of the watch, with the namespace
	verdicts map[string]bool // whether a key that was looked up is a candidate
}

// subject returns the key as it shows what an event is about: a deletion has no value or lease of its own.
func subject(ev Event) KV {
	if ev.Type == EventDelete && ev.Prev != nil {
		return *ev.Prev
	}
	return ev.KV
}

// data returns the events of a batch that are about data. The batch is shared, and stays unchanged.
func (e *eventFilter[T]) data(ctx context.Context, events []Event) []Event {
	f := e.typed.filter()
	for _, ev := range events {
		f.Note(recipeKV(subject(ev)))
	}
	out := make([]Event, 0, len(events))
	for _, ev := range events {
		if ev.Created() || ev.Type == EventDelete { // a candidate's record is in the same batch
			delete(e.verdicts, ev.KV.Key)
		} else if e.isCandidate(ctx, ev.KV) {
			continue
		}
		if !IsMarker(ev.KV.Key) && !f.Hides(recipeKV(subject(ev))) {
			out = append(out, ev)
		}
	}
	return out
}

// isCandidate reports whether a key that has changed is a candidate, whose record may be older than the watch. If the
// cluster cannot tell, the key counts as data.
func (e *eventFilter[T]) isCandidate(ctx context.Context, kv KV) bool {
	t := e.typed
	record := recipekey.RecordOf(t.client.ns, recipeKV(kv))
	if record == "" || !e.keys.holds(record) {
		return false
	}
	if verdict, ok := e.verdicts[kv.Key]; ok {
		return verdict
	}
	verdict, err := t.hides(kv, "", t.reader(ctx, AtRevision(kv.ModRevision)))
	if err != nil {
		return false
	}
	if e.verdicts == nil || len(e.verdicts) >= verdictsMax {
		e.verdicts = make(map[string]bool)
	}
	e.verdicts[kv.Key] = verdict
	return verdict
}

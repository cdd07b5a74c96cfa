package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/internal/layout"
)

// This file keeps the keys of locks, elections and barriers out of typed reads, and typed writes away from them. A write
// is refused if reads skip its key as it is stored, or would skip it afterwards.

const (
	// checksAtOnce is how many keys one request reads for a transaction's check; a server allows 128 by default.
	checksAtOnce = 64
	// verdictsMax bounds what a typed watch remembers of the keys that it has looked up.
	verdictsMax = 4096
)

// keyReader reads one key, given with its namespace.
type keyReader func(key string) (*GetResult, error)

func recipeKV(kv KV) layout.KV {
	return layout.KV{Key: kv.Key, Value: kv.Value, Lease: int64(kv.Lease)}
}

func (t *Typed[T]) filter() layout.RecipeFilter[T] {
	return layout.RecipeFilter[T]{Prefix: t.client.ns, Codec: t.codec}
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
	record := layout.CandidateRecordKey(t.client.ns, recipeKV(kv))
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
	return len(res.KVs) > 0 && layout.IsCandidateRecord("", recipeKV(res.KVs[0])), nil
}

// found returns the item of a key that was read by its name, or ErrNotFound for one that a list would skip.
func (t *Typed[T]) found(kv KV, read keyReader) (Item[T], error) {
	hidden, err := t.hides(kv, t.client.ns, read)
	if err != nil {
		return Item[T]{}, err
	}
	if hidden {
		return Item[T]{}, fmt.Errorf("get %q: %w: it belongs to a lock, an election or a barrier", kv.Key, ErrNotFound)
	}
	return t.item(kv)
}

// refusal returns an error if the stored key is a recipe's, or if put would make it look like one. put may be nil.
func (t *Typed[T]) refusal(stored KV, put *pb.PutRequest, read keyReader) error {
	hidden, err := t.hides(stored, "", read)
	if hidden {
		return fmt.Errorf("write %q: %w: the key belongs to a lock, an election or a barrier", stored.Key, ErrInvalid)
	}
	if err != nil || put == nil {
		return err
	}
	after := overlay(stored, put)
	return t.checkVisible(stored.Key, after.Value, after.Lease)
}

// checkVisible returns an error if reads would skip the key with this value and lease.
func (t *Typed[T]) checkVisible(key string, value []byte, lease LeaseID) error {
	if IsMarker(key) {
		return fmt.Errorf("write %q: %w: typed reads skip the names of idempotency markers; use another key", key, ErrInvalid)
	}
	f := t.filter()
	if f.Hides(layout.KV{Key: key, Value: value, Lease: int64(lease)}) {
		return fmt.Errorf("write %q: %w: the key and its value cannot be told from those of a lock, an election or a barrier, "+
			"which typed reads skip; use another key, or add a field to the value", key, ErrInvalid)
	}
	return nil
}

// checkPut is checkVisible, unless the result depends on the stored key. That case is left to refusal.
func (t *Typed[T]) checkPut(key string, put *pb.PutRequest) error {
	if keeps(put) && !IsMarker(key) {
		return nil
	}
	return t.checkVisible(key, put.Value, LeaseID(put.Lease))
}

// needsStored reports whether a write needs the stored key for refusal, and the condition under which it does not after all.
// put is nil for a deletion.
func (t *Typed[T]) needsStored(key string, put *pb.PutRequest) (unless Compare, needed bool) {
	lease, possible := layout.MayBeRecipeKey(t.client.ns, key)
	if !possible {
		return Compare{}, false
	}
	if lease == 0 || put.GetIgnoreValue() {
		return Missing(key), true
	}
	f := t.filter()
	staysOnLease := put.GetIgnoreLease() || put.GetLease() == lease
	if staysOnLease && !f.MayHide(layout.KV{Key: key, Value: put.Value, Lease: lease}) {
		return Compare{}, false
	}
	return Lease(key).NotEqual(LeaseID(lease)), true
}

// commit executes op, a write of key, if the conditions hold. It refuses a recipe's key.
func (t *Typed[T]) commit(ctx context.Context, key string, op Op, conditions ...Compare) (*TxnResult, error) {
	write := t.client.Txn().If(conditions...).Then(op)
	var put *pb.PutRequest
	if op.put != nil {
		put = &op.put.pb
	}
	harmless, needed := t.needsStored(key, put)
	if !needed {
		return write.Commit(ctx)
	}
	ctx, cancel := t.client.core.bounded(ctx)
	defer cancel()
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
		if err := t.refusal(kv, put, t.reader(ctx)); err != nil {
			return nil, err
		}
	}
	return write.Commit(ctx)
}

// protect makes the transaction fail if a write of key meets a refusal. put is nil for a deletion.
func (t *Typed[T]) protect(tx *Tx, key string, put *pb.PutRequest) {
	if _, needed := t.needsStored(key, put); !needed {
		return
	}
	checks := TxLocal[keyChecks](tx)
	if len(*checks) == 0 {
		tx.StageLate(0, func(ctx context.Context, _ int) ([]Compare, []Op, error) { return nil, nil, checks.run(ctx, tx.run) })
	}
	*checks = append(*checks, keyCheck{key: t.client.ns + key, refusal: func(ctx context.Context, kv KV) error {
		kv.Key = key
		return t.refusal(kv, put, t.reader(ctx))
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
	record := layout.CandidateRecordKey(t.client.ns, recipeKV(kv))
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

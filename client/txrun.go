package client

import (
	"errors"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// This file has the reads and the staged writes of one run of a transaction.

var errTxEnded = errors.New("transaction has ended")

// fail makes sure that the run is not committed.
func (r *txRun) fail(err error) {
	if r.err == nil {
		r.err = err
	}
}

// open returns nil if the run still takes writes. Otherwise it logs the call, because most have no result, and Update
// must not report a failure for a transaction that was applied.
func (r *txRun) open(call, key string) error {
	if !r.ended {
		return nil
	}
	log := r.client.core.log.With("call", call)
	log.Error("dropping a write in a transaction that has ended; after the commit, write with the client", "key", key)
	return errTxEnded
}

// keeps reports whether a staged write keeps a part of the stored key, which must then exist.
func keeps(put *pb.PutRequest) bool { return put.GetIgnoreValue() || put.GetIgnoreLease() }

// get returns a key as the run sees it, and whether it exists.
func (r *txRun) get(key string) (KV, bool, error) {
	put, written := r.written[key]
	if written && put == nil {
		return KV{}, false, nil
	}
	if written && !keeps(put) {
		return overlay(r.read[key], put), true, nil
	}
	kv, err := r.snapshot(key)
	if written {
		return overlay(kv, put), kv.ModRevision > 0, err
	}
	return kv, kv.ModRevision > 0, err
}

// overlay returns a key as it will be after a staged write, with what is known of it from before.
func overlay(kv KV, put *pb.PutRequest) KV {
	kv.Key = string(put.Key)
	if !put.IgnoreValue {
		kv.Value = put.Value
	}
	if !put.IgnoreLease {
		kv.Lease = LeaseID(put.Lease)
	}
	return kv
}

// snapshot returns a key as it was at the run's revision. A key that did not exist has a ModRevision of zero.
func (r *txRun) snapshot(key string) (KV, error) {
	if kv, ok := r.read[key]; ok {
		r.note(key, kv)
		return kv, nil
	}
	if slices.ContainsFunc(r.ranges, func(k keyRange) bool { return k.holds(key) }) {
		return KV{}, nil // it would be in read
	}
	res, err := r.fetch(keyRange{key: key}, 0)
	if err != nil {
		return KV{}, err
	}
	var kv KV
	if len(res.KVs) > 0 {
		kv = res.KVs[0]
	}
	r.note(key, kv)
	return kv, nil
}

// list returns the first keys of a range as the run sees them, without the namespace ns; all for a limit of zero. Only the
// keys that keep returns count.
func (r *txRun) list(keys keyRange, limit int64, ns string, keep func([]KV) []KV) ([]KV, error) {
	// Each staged deletion may take one key from the answer, which others behind it replace.
	fetch := limit
	for _, key := range r.order {
		if limit > 0 && r.written[key] == nil && keys.holds(key) {
			fetch++
		}
	}
	for ; ; fetch *= 2 {
		res, err := r.fetch(keys, fetch)
		if err != nil {
			return nil, err
		}
		seen := keys
		if res.More {
			seen.end = afterKey(res.KVs[len(res.KVs)-1].Key)
		}
		out := r.overlayRange(seen, res.KVs)
		for i := range out {
			out[i].Key = strings.TrimPrefix(out[i].Key, ns)
		}
		out = keep(out)
		if res.More && int64(len(out)) < limit {
			continue
		}
		if limit > 0 && int64(len(out)) > limit {
			out = out[:limit]
			seen.end = afterKey(ns + out[limit-1].Key)
		}
		r.noteRange(seen, res.KVs, ns, out)
		return out, nil
	}
}

// overlayRange returns the stored keys of a range as they will be after the staged writes, in order.
func (r *txRun) overlayRange(keys keyRange, stored []KV) []KV {
	out := make([]KV, 0, len(stored))
	for _, kv := range stored {
		if put, written := r.written[kv.Key]; !written {
			out = append(out, kv)
		} else if put != nil {
			out = append(out, overlay(kv, put))
		}
	}
	for _, key := range r.order {
		if put := r.written[key]; put != nil && !keeps(put) && keys.holds(key) && !hasKey(stored, key) {
			out = append(out, overlay(KV{}, put))
		}
	}
	slices.SortFunc(out, func(a, b KV) int { return strings.Compare(a.Key, b.Key) })
	return out
}

func hasKey(sorted []KV, key string) bool {
	_, found := slices.BinarySearchFunc(sorted, key, func(kv KV, key string) int { return strings.Compare(kv.Key, key) })
	return found
}

// noteRange remembers a range as it was read. A key that is neither listed nor written needs no condition of its own.
func (r *txRun) noteRange(keys keyRange, stored []KV, ns string, listed []KV) {
	if !slices.Contains(r.ranges, keys) {
		r.ranges = append(r.ranges, keys)
	}
	for _, kv := range stored {
		_, known := r.read[kv.Key]
		_, written := r.written[kv.Key]
		switch {
		case !keys.holds(kv.Key):
		case written || hasKey(listed, strings.TrimPrefix(kv.Key, ns)):
			r.note(kv.Key, kv)
		case !known:
			if r.skipped == nil {
				r.skipped = make(map[string]bool)
			}
			r.skipped[kv.Key] = true
			r.read[kv.Key] = kv
		}
	}
}

// fetch reads from the server at the run's revision, which the first read sets.
func (r *txRun) fetch(keys keyRange, limit int64) (*GetResult, error) {
	if r.ended {
		return nil, errTxEnded
	}
	if r.err != nil {
		return nil, r.err
	}
	if r.client.core == nil { // see NewMemoryTx
		return &GetResult{}, nil
	}
	if err := r.overdue(); err != nil {
		r.fail(err)
		return nil, err
	}
	resp, err := r.client.get(r.ctx, &getRequest{
		pb: pb.RangeRequest{Revision: int64(r.rev), Limit: limit}, keys: keys,
	})
	if r.client.Epoch() != r.epoch {
		// The same revision of another cluster has other data.
		err = &Error{Op: methodRange.name, Kind: ErrClusterChanged}
	}
	if err != nil {
		r.stale = errors.Is(err, ErrCompacted) || errors.Is(err, ErrClusterChanged)
		r.fail(err)
		return nil, err
	}
	res := getResult(resp, r.client.ns)
	if r.rev == 0 {
		r.rev = res.Revision
	}
	return res, nil
}

// note remembers a key as it was read, and makes it a condition.
func (r *txRun) note(key string, kv KV) {
	if _, ok := r.read[key]; !ok || r.skipped[key] {
		r.readKeys = append(r.readKeys, key)
		delete(r.skipped, key)
	}
	r.read[key] = kv
}

// write stages a write, or a deletion if put is nil. It refuses what a server would refuse in a call of its own, because the
// commit may have only a later write of the key.
func (r *txRun) write(key string, put *pb.PutRequest) error {
	call := "Put"
	if put == nil {
		call = "Delete"
	}
	if err := r.open(call, key); err != nil {
		return err
	}
	switch {
	case put.GetIgnoreValue() && len(put.Value) > 0:
		return &Error{Op: "stage", Kind: ErrInvalid, Message: "KeepValue needs an empty value"}
	case put.GetIgnoreLease() && put.Lease != 0:
		return &Error{Op: "stage", Kind: ErrInvalid, Message: "KeepLease cannot be combined with WithLease"}
	}
	earlier, written := r.written[key]
	if !written {
		r.order = append(r.order, key)
	} else if err := r.merge(key, earlier, put); err != nil {
		return err
	}
	r.written[key] = put
	return nil
}

// merge gives put what it keeps of an earlier staged write. Either may be nil, for a deletion.
func (r *txRun) merge(key string, earlier, put *pb.PutRequest) error {
	if earlier == nil && keeps(put) {
		return &Error{Op: "stage", Kind: ErrKeyNotFound}
	}
	if put.GetIgnoreValue() {
		put.Value, put.IgnoreValue = earlier.Value, earlier.IgnoreValue
	}
	if put.GetIgnoreLease() {
		put.Lease, put.IgnoreLease = earlier.Lease, earlier.IgnoreLease
	}
	if !keeps(earlier) || keeps(put) {
		return nil
	}
	// The earlier write needs the key to exist, which the commit will no longer check.
	kv, err := r.snapshot(key)
	if err == nil && kv.ModRevision == 0 {
		return &Error{Op: "stage", Kind: ErrKeyNotFound}
	}
	return err
}

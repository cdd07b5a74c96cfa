package client

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// Revision is a point in the store's history. Every transaction that changes a key increments it. Zero means none.
type Revision int64

// LeaseID identifies a lease. Zero means none.
type LeaseID int64

// String returns the id in hexadecimal without padding, as recipes put it into keys.
func (id LeaseID) String() string { return strconv.FormatInt(int64(id), 16) }

// KV is one key as it was at one revision.
type KV struct {
	Key   string
	Value []byte
	// CreateRevision is the revision at which the key was last created.
	CreateRevision Revision
	// ModRevision is the revision of the last change.
	ModRevision Revision
	// Version counts the writes since the key was created, starting at 1.
	Version int64
	// Lease is the lease that the key is attached to, or zero. Some servers omit it with KeysOnly.
	Lease LeaseID
}

// GetResult is the result of Get.
type GetResult struct {
	// Revision is the store's revision when the read was served, also for a read at an older revision. A watch from
	// Revision+1 misses nothing after this read.
	Revision Revision
	// KVs are the keys that were found, in ascending order of keys unless the request said otherwise.
	KVs []KV
	// Count is the number of keys in the range, ignoring the limit and the revision filters.
	Count int64
	// More reports whether the limit truncated the result.
	More bool
}

// PutResult is the result of Put.
type PutResult struct {
	Revision Revision // at which the key was written
	Prev     *KV      // what it replaced; only with PrevKV, and nil when there was nothing
}

// DeleteResult is the result of Delete.
type DeleteResult struct {
	Revision Revision // at which the keys were deleted, or the current one when there was nothing to delete
	Deleted  int64    // how many keys there were
	Prev     []KV     // what was deleted; only with PrevKV
}

// Get reads a key, or a range if an option selects one. Unless [Serializable] is given, the read is linearizable: it
// sees every write acknowledged before it began. If no key matches, KVs is empty and the error is nil. It is a request.
//
// A read at a revision can return [ErrCompacted] or [ErrFutureRevision].
func (c *Client) Get(ctx context.Context, key string, opts ...GetOption) (*GetResult, error) {
	resp, err := c.get(ctx, OpGet(key, opts...).get)
	if err != nil {
		return nil, err
	}
	return getResult(resp, c.ns), nil
}

// GetOne reads one key, or returns [ErrNotFound]. It is a request.
func (c *Client) GetOne(ctx context.Context, key string, opts ...ReadOption) (KV, error) {
	r := OpGet(key).get
	for _, o := range opts {
		o.applyGet(r)
	}
	resp, err := c.get(ctx, r)
	if err != nil {
		return KV{}, err
	}
	if len(resp.Kvs) == 0 {
		return KV{}, fmt.Errorf("get %q: %w", key, ErrNotFound)
	}
	return keyValue(resp.Kvs[0], c.ns), nil
}

// get uses r up.
func (c *Client) get(ctx context.Context, r *getRequest) (*pb.RangeResponse, error) {
	req, err := r.address(c.ns, &r.pb)
	if err != nil {
		return nil, &Error{Op: methodRange.name, Kind: err}
	}
	m := methodRange
	if req.Serializable {
		m = methodRangeLocal
	}
	resp := new(pb.RangeResponse)
	return resp, c.core.call(ctx, m, req, resp)
}

// Put writes a key. Without [WithLease] or [KeepLease], the key is detached from its lease. It is a request.
//
// Errors include [ErrLeaseNotFound], [ErrUncertain] and, with KeepValue or KeepLease, [ErrKeyNotFound].
func (c *Client) Put(ctx context.Context, key string, value []byte, opts ...PutOption) (*PutResult, error) {
	return c.put(ctx, OpPut(key, value, opts...).put)
}

// put uses r up.
func (c *Client) put(ctx context.Context, r *putRequest) (*PutResult, error) {
	req, err := r.address(c.ns, &r.pb)
	if err != nil {
		return nil, &Error{Op: methodPut.name, Kind: err}
	}
	var resp pb.PutResponse
	if err := c.core.call(ctx, methodPut, req, &resp); err != nil {
		return nil, err
	}
	return putResult(&resp, c.ns), nil
}

// Delete deletes a key, or a range if an option selects one. It is not an error if no key matches. Like every write, it
// can return [ErrUncertain]. It is a request.
func (c *Client) Delete(ctx context.Context, key string, opts ...DeleteOption) (*DeleteResult, error) {
	req, err := OpDelete(key, opts...).delete.wire(c.ns)
	if err != nil {
		return nil, &Error{Op: methodDelete.name, Kind: err}
	}
	var resp pb.DeleteRangeResponse
	if err := c.core.call(ctx, methodDelete, req, &resp); err != nil {
		return nil, err
	}
	return deleteResult(&resp, c.ns), nil
}

// Compact discards the history before rev. Versions that were overwritten or deleted at or before rev can no longer be
// read or watched. Compact retries after an uncertain outcome. It is a request.
//
// Errors include [ErrFutureRevision], and [ErrCompacted] if rev is already compacted.
func (c *Client) Compact(ctx context.Context, rev Revision, opts ...CompactOption) error {
	req := &pb.CompactionRequest{Revision: int64(rev)}
	for _, o := range opts {
		o.applyCompact(req)
	}
	var resp pb.CompactionResponse
	m := methodCompact
	if req.Physical {
		m = m.long(ctx)
	}
	m.epoch = new(c.Epoch()) // a retry must not discard the history of another cluster
	return c.core.callRepeatable(ctx, m, req, &resp, ErrCompacted)
}

// ---- from the wire

// keyValue returns a key as a client with namespace ns sees it.
func keyValue(kv *mvccpb.KeyValue, ns string) KV {
	return KV{
		Key:            strings.TrimPrefix(string(kv.Key), ns),
		Value:          kv.Value,
		CreateRevision: Revision(kv.CreateRevision),
		ModRevision:    Revision(kv.ModRevision),
		Version:        kv.Version,
		Lease:          LeaseID(kv.Lease),
	}
}

func keyValues(kvs []*mvccpb.KeyValue, ns string) []KV {
	if len(kvs) == 0 {
		return nil
	}
	out := make([]KV, len(kvs))
	for i, kv := range kvs {
		out[i] = keyValue(kv, ns)
	}
	return out
}

func keyValueOrNil(kv *mvccpb.KeyValue, ns string) *KV {
	if kv == nil {
		return nil
	}
	out := keyValue(kv, ns)
	return &out
}

func getResult(r *pb.RangeResponse, ns string) *GetResult {
	return &GetResult{Revision: revisionOf(r.Header), KVs: keyValues(r.Kvs, ns), Count: r.Count, More: r.More}
}

func putResult(r *pb.PutResponse, ns string) *PutResult {
	return &PutResult{Revision: revisionOf(r.Header), Prev: keyValueOrNil(r.PrevKv, ns)}
}

func deleteResult(r *pb.DeleteRangeResponse, ns string) *DeleteResult {
	return &DeleteResult{Revision: revisionOf(r.Header), Deleted: r.Deleted, Prev: keyValues(r.PrevKvs, ns)}
}

func revisionOf(h *pb.ResponseHeader) Revision { return Revision(h.GetRevision()) }

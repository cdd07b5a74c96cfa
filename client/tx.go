package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// Tx is an optimistic transaction, run by [Client.Update]. Reads see the store at one revision, plus the transaction's
// own writes. Every read becomes a condition of the commit, and writes are staged until then. Use a Tx from one
// goroutine, and only inside the function that received it.
type Tx struct {
	run  *txRun
	ns   string // of the keys that this view's methods are given
	lent bool   // see Lend
}

// txRun is one run of a transaction: what it has read and what it will write. Keys in it have their namespace.
type txRun struct {
	client *Client // without a namespace
	ctx    context.Context
	epoch  uint64 // the client's, when the run began
	ended  bool
	begun  bool  // by Begin: its holder commits it
	unsure bool  // an earlier Commit may have been applied, or may still be
	err    error // a read failed, or a call can not be carried out: nothing may be committed
	stale  bool  // the run's revision is compacted or of another cluster, or a conflict is known: it must run again

	rev      Revision                  // that all reads see; 0 before the first
	read     map[string]KV             // by key; ModRevision is 0 when the key does not exist
	readKeys []string                  // the keys of read that are conditions, in order
	skipped  map[string]bool           // the other keys of read, which a typed list has left out
	ranges   []keyRange                // read in whole
	written  map[string]*pb.PutRequest // by key; nil for a deletion
	order    []string                  // the keys of written, in the order of their first write
	staged   []*Staged
	late     lateWrites
	drains   bool
	ifs      []*pb.Compare
	guards   []txGuard
	holds    []*pb.Compare // the conditions of guards that are from AsHold
	before   []func() error
	after    []func(Revision)
	locals   sync.Map // see TxLocal
}

// Staged is an operation added by [Tx.Stage]. It holds the result after the commit.
type Staged struct {
	op     *pb.RequestOp
	ns     string
	result OpResult
}

// Result returns the operation's result after the commit. It is the zero value before that, and also if the commit's
// response was lost and [ExactlyOnce] determined that it had been applied.
func (s *Staged) Result() OpResult { return s.result }

func newTx(ctx context.Context, c *Client) *Tx {
	var epoch uint64
	if c.core != nil { // see NewMemoryTx
		epoch = c.Epoch()
	}
	return &Tx{ns: c.ns, run: &txRun{
		client: &Client{core: c.core}, ctx: ctx, epoch: epoch,
		read: make(map[string]KV), written: make(map[string]*pb.PutRequest),
	}}
}

// Context returns the context of the Update.
func (tx *Tx) Context() context.Context { return tx.run.ctx }

// Revision returns the revision that all reads of this run see; zero before the first read.
func (tx *Tx) Revision() Revision { return tx.run.rev }

// In returns the same transaction, using the namespace of c. It is for the recipes only, and may change in any release.
//
// Recipes use it because their namespace can differ from the caller's. The transaction fails if c is not a view of the
// same client.
func (tx *Tx) In(c *Client) *Tx {
	if own := tx.run.client.core; own != nil && c.core != own { // a NewMemoryTx has no client
		tx.run.fail(errors.New("Tx.In called with a different client; pass the transaction's client or a Namespace view of it"))
	}
	return &Tx{run: tx.run, ns: c.ns, lent: tx.lent}
}

// Get reads one key, or returns [ErrNotFound]. The commit conflicts if the key changes in the meantime. For a key that
// the transaction has written, Get returns the staged value and lease, with the earlier revisions if they are known.
func (tx *Tx) Get(key string) (KV, error) {
	if key == "" {
		return KV{}, fmt.Errorf("get: %w", ErrEmptyKey)
	}
	kv, ok, err := tx.run.get(tx.ns + key)
	if err != nil {
		return KV{}, fmt.Errorf("get %q: %w", key, err)
	}
	if !ok {
		return KV{}, fmt.Errorf("get %q: %w", key, ErrNotFound)
	}
	kv.Key = key
	kv.Value = bytes.Clone(kv.Value) // the run keeps its own
	return kv, nil
}

// List reads the keys of a range in ascending order, or the first ones with [Limit]. The commit conflicts if one of
// them is changed or deleted, or if a key is added to the range (with Limit, before the last key read).
//
// Each key read becomes a compare, so the server's limit (128 by default) caps how many keys a transaction can list.
func (tx *Tx) List(key string, opts ...ListOption) ([]KV, error) {
	return tx.list(key, opts, func(kvs []KV) []KV { return kvs })
}

// list is List of the keys that keep returns. keep may reuse its argument.
func (tx *Tx) list(key string, opts []ListOption, keep func([]KV) []KV) ([]KV, error) {
	req := listRequest{keys: keyRange{key: key}}
	for _, o := range opts {
		o.applyList(&req)
	}
	if req.keys.single() {
		if key == "" {
			return nil, fmt.Errorf("list: %w", ErrEmptyKey)
		}
		req.keys.end = afterKey(key) // the range of this one key
	}
	kvs, err := tx.run.list(req.keys.in(tx.ns), req.limit, tx.ns, keep)
	if err != nil {
		return nil, fmt.Errorf("list %q: %w", key, err)
	}
	for i := range kvs {
		kvs[i].Value = bytes.Clone(kvs[i].Value)
	}
	return kvs, nil
}

// Put stages a write. It replaces an earlier one for the key, of which [KeepValue] and [KeepLease] keep their part. It
// does not read the key, so transactions that only put never conflict, unless they write a key again after keeping
// a part of it. value is copied.
func (tx *Tx) Put(key string, value []byte, opts ...PutOption) {
	put, err := OpPut(key, bytes.Clone(value), opts...).put.wire(tx.ns)
	if err == nil {
		err = tx.run.write(tx.ns+key, put)
	}
	if err != nil {
		tx.run.fail(fmt.Errorf("put %q: %w", key, err))
	}
}

// Delete stages the deletion of a key. The key need not exist. A commit changes a key only once, so one that is deleted
// and put again keeps its CreateRevision.
func (tx *Tx) Delete(key string) {
	if key == "" {
		tx.run.fail(fmt.Errorf("delete: %w", ErrEmptyKey))
		return
	}
	if err := tx.run.write(tx.ns+key, nil); err != nil {
		tx.run.fail(fmt.Errorf("delete %q: %w", key, err))
	}
}

// If adds conditions to the commit. One that does not hold is a conflict: the transaction is run again. A condition
// that was already added is sent only once.
func (tx *Tx) If(compares ...Compare) { tx.run.ifs = appendDistinct(tx.run.ifs, tx.wire(compares)) }

// appendDistinct appends the conditions that the list does not have yet.
func appendDistinct(list, more []*pb.Compare) []*pb.Compare {
	for _, c := range more {
		if !slices.ContainsFunc(list, func(d *pb.Compare) bool { return bytes.Equal(c.Key, d.Key) && proto.Equal(c, d) }) {
			list = append(list, c)
		}
	}
	return list
}

func (tx *Tx) wire(compares []Compare) []*pb.Compare {
	out, err := wireCompares(compares, tx.ns)
	if err != nil {
		tx.run.fail(err)
	}
	for _, c := range out {
		if v, ok := c.TargetUnion.(*pb.Compare_Value); ok {
			c.TargetUnion = &pb.Compare_Value{Value: bytes.Clone(v.Value)} // the caller may reuse it before the commit
		}
	}
	return out
}

// Stage adds a raw operation, executed after the staged writes. The transaction's reads do not see it, and it must not
// touch keys staged by Put or Delete.
func (tx *Tx) Stage(op Op) *Staged {
	if tx.run.open("Stage", "") != nil {
		return &Staged{}
	}
	wire, err := op.wire(tx.ns)
	if err != nil {
		tx.run.fail(fmt.Errorf("stage: %w", err))
	}
	s := &Staged{op: proto.CloneOf(wire), ns: tx.ns}
	tx.run.staged = append(tx.run.staged, s)
	return s
}

// BeforeCommit runs f after the Update's function has returned without error, in the order of the calls. It may read
// and stage more; an error ends the Update.
func (tx *Tx) BeforeCommit(f func() error) {
	if tx.run.open("BeforeCommit", "") == nil {
		tx.run.before = append(tx.run.before, f)
	}
}

// AfterCommit calls f with the revision once the transaction is known to have committed. Hooks run in the order added.
// Those added by an attempt that did not commit are dropped. f cannot write in the transaction any more: such a write
// is refused and logged as an error. Use the client for it.
func (tx *Tx) AfterCommit(f func(rev Revision)) { tx.run.after = append(tx.run.after, f) }

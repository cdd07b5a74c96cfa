package maintenance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// hashTriesMax is how often a hash is restarted because a compaction was applied meanwhile.
const hashTriesMax = 10

// errHashMoved: a compaction or a received checkpoint overtook the hash.
var errHashMoved = errors.New("compacted meanwhile")

// hashKV hashes this member's versions up to a revision, or all for 0, as etcd
// does. It saves the checkpoint first, which it then reads.
func (k *Checkpointer) hashKV(ctx context.Context, rev int64) (checkpoint.KVHash, error) {
	for range hashTriesMax {
		if err := k.Save(ctx); err != nil {
			return checkpoint.KVHash{}, err
		}
		h, err := k.cfg.File.HashKV(ctx, rev, keptIn(k.cfg.Store.View()))
		if !errors.Is(err, errHashMoved) {
			return h, err
		}
	}
	return checkpoint.KVHash{}, fmt.Errorf("%w: history is compacted faster than it can be hashed", rpcresult.ErrTooManyRequests)
}

// keptIn selects the versions at or below the compact revision that etcd hashes: those that can be read at rev, and if
// nothing can be, all that the compaction has left. The view is taken before the checkpoint's transaction begins: taking
// it waits for the applier, which may wait for the checkpoint.
func keptIn(view *state.View) func(compact, rev int64) (checkpoint.Kept, error) {
	return func(compact, rev int64) (checkpoint.Kept, error) {
		if view.CompactRevision() != compact || view.Revision() < rev { // or a checkpoint was saved or installed just now
			return nil, errHashMoved
		}
		at := rev
		if view.EmptyAt(rev) {
			at = compact
		}
		return func(key string, r state.Revision) bool {
			found, ok := view.At(key, at)
			return ok && found == r
		}, nil
	}
}

// HashKV implements rpc.Custodian.
func (k *Checkpointer) HashKV(ctx context.Context, rev int64) (rpcresult.KVHash, error) {
	if h, ok := k.given.at(rev); ok && rev == k.cfg.Store.CompactRevision() {
		h.Current = k.cfg.Store.Revision()
		return h, nil
	}
	found, err := k.hashKV(ctx, rev)
	h := rpcresult.KVHash(found)
	if err == nil {
		k.given.add(h)
	}
	return h, err
}

// givenHashes caches the newest results of HashKV. As in etcd, a cached hash is returned once history has been compacted
// at its revision, because it can no longer be computed.
type givenHashes struct {
	mu   sync.Mutex // protects list
	list []rpcresult.KVHash
}

// givenHashesMax is how many are remembered, as in etcd.
const givenHashesMax = 10

func (g *givenHashes) add(h rpcresult.KVHash) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.list = slices.DeleteFunc(g.list, func(old rpcresult.KVHash) bool { return old.Revision == h.Revision })
	if len(g.list) == givenHashesMax {
		g.list = slices.Delete(g.list, 0, 1)
	}
	g.list = append(g.list, h)
}

func (g *givenHashes) at(rev int64) (rpcresult.KVHash, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	i := slices.IndexFunc(g.list, func(h rpcresult.KVHash) bool { return h.Revision == rev })
	if i < 0 {
		return rpcresult.KVHash{}, false
	}
	return g.list[i], true
}

// Hash implements rpc.Custodian.
func (k *Checkpointer) Hash(ctx context.Context) (sum uint32, rev int64, err error) {
	if err := k.Save(ctx); err != nil {
		return 0, 0, err
	}
	rev = k.cfg.Store.Revision()
	sum, err = k.cfg.File.Hash(ctx)
	return sum, rev, err
}

// Snapshot implements rpc.Custodian: what was acknowledged before the call is
// in the copy.
func (k *Checkpointer) Snapshot(ctx context.Context) (rpcresult.Snapshot, error) {
	if err := k.Save(ctx); err != nil {
		return nil, err
	}
	return k.cfg.File.Snapshot()
}

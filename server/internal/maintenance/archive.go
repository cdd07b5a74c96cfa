package maintenance

import (
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-go/latchkey/server/internal/checkpoint"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

// archive reads for watchers what the event history in memory no longer holds.
type archive struct {
	*checkpoint.Store // has Scan
	store             *node.Store
}

// At implements watch.Archive.
func (a archive) At(key string, rev int64) (*mvccpb.KeyValue, error) {
	got, err := a.store.View().Range(&pb.RangeRequest{Key: []byte(key), Revision: rev})
	switch {
	case errors.Is(err, state.ErrCompacted):
		return nil, nil
	case err != nil || len(got.Kvs) == 0:
		return nil, err
	default:
		return got.Kvs[0], nil
	}
}

// Archive returns the events that only the checkpoint still has, for watchers.
func (k *Checkpointer) Archive() watch.Archive { return archive{k.cfg.File, k.cfg.Store} }

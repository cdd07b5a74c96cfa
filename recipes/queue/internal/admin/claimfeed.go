package admin

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// claimsPause is the least time between two reads of a claimFeed's leader.
const claimsPause = 250 * time.Millisecond

// claimFeed follows the journals of one shard for all of a client's callers that wait for a claim there.
//
// The journals of a busy shard change too often to receive each version. So the feed watches them only until their first
// change, and then reads them. An idle shard costs no request, and a busy one a read and a watch in each claimsPause,
// however many callers wait. The feed has no goroutine: one caller leads, and when it leaves, another takes over.
type claimFeed struct {
	leader chan struct{} // full while a caller leads
	latest atomic.Pointer[shardClaims]
}

// shardClaims is one read of a shard's journals. It is immutable.
type shardClaims struct {
	epoch    uint64
	revision client.Revision
	claims   map[string]*claim
	replaced chan struct{} // closed when the feed has a later read
}

// isAfter reports whether the journals were read after a revision of an epoch.
func (s *shardClaims) isAfter(epoch uint64, rev client.Revision) bool {
	return s.epoch > epoch || s.epoch == epoch && s.revision > rev
}

func newClaimFeed() *claimFeed {
	f := &claimFeed{leader: make(chan struct{}, 1)}
	f.latest.Store(&shardClaims{replaced: make(chan struct{})})
	return f
}

// awaitClaims waits until done holds for a read of a shard's journals. That read can be older than the call.
func (a *Admin) awaitClaims(ctx context.Context, shard int, done func(*shardClaims) bool) error {
	f, release := shared.NewRef(a.store.Client, shard, shared.Config[claimFeed]{New: newClaimFeed, Brief: true}).Hold()
	defer release()
	for read := f.latest.Load(); !done(read); read = f.latest.Load() {
		select {
		case <-read.replaced:
		case f.leader <- struct{}{}:
			return f.lead(ctx, a.store, shard, done)
		case <-ctx.Done():
			return retry.Why(ctx)
		}
	}
	return nil
}

// lead reads the journals for all callers, until done holds. Then it lets another caller lead.
func (f *claimFeed) lead(ctx context.Context, s *store.Store, shard int, done func(*shardClaims) bool) error {
	defer func() { <-f.leader }()
	var claims map[string]*claim
	conf := follow.Config{Key: schema.JournalsOf(shard), Range: client.Prefix()}
	conf.Read = func(ctx context.Context) (_ *client.GetResult, err error) {
		r := s.Snapshot()
		claims, err = readClaims(ctx, r, conf.Key)
		return &client.GetResult{Revision: r.Revision}, err
	}
	for {
		nextRead := time.Now().Add(claimsPause)
		for u, err := range follow.Changes(ctx, s.Client, conf) {
			if err != nil {
				return err
			}
			if !u.Reset {
				break
			}
			read := &shardClaims{epoch: u.Epoch, revision: u.Revision, claims: claims, replaced: make(chan struct{})}
			close(f.latest.Swap(read).replaced)
			if done(read) {
				return nil
			}
		}
		if !backoff.Sleep(ctx, time.Until(nextRead)) {
			return retry.Why(ctx)
		}
	}
}

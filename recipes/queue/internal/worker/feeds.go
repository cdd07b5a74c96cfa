package worker

import (
	"context"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/scheduler"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// shardFeedsConfig is what shardFeeds needs.
type shardFeedsConfig struct {
	ctx    context.Context // ends all watches
	client *client.Client  // has the queue's namespace
	watch  watchFunc
}

// shardFeeds keeps the watches that the scheduler needs for the shards from which the member claims jobs. Each such
// shard has a watch of its new items, which are the keys of jobs. While other workers still run jobs of the shard, it
// also has a watch of the journals, which are the keys that list each worker's claims.
//
// Only the loop uses shardFeeds.
type shardFeeds struct {
	conf  shardFeedsConfig
	feeds map[int]*shardFeed // by the shard's number
}

// shardFeed has the watches of one shard.
type shardFeed struct {
	epoch        int // of the shard, when the feed started
	ctx          context.Context
	stop         context.CancelFunc // ends both watches
	stopJournals context.CancelFunc // nil while the journals are not watched
}

// outdated reports whether the scheduler no longer wants the feed's updates. The scheduler says so by changing the
// shard's epoch, for example when the member loses the shard.
func (f *shardFeed) outdated(shard *scheduler.Shard) bool {
	return shard.Epoch() != f.epoch
}

func newShardFeeds(conf shardFeedsConfig) *shardFeeds {
	return &shardFeeds{conf: conf, feeds: make(map[int]*shardFeed)}
}

// update starts and stops the watches of a shard, so that they match what the shard needs now.
func (s *shardFeeds) update(shard *scheduler.Shard) {
	feed := s.feeds[shard.Number()]
	if feed != nil && feed.outdated(shard) {
		feed.stop()
		delete(s.feeds, shard.Number())
		feed = nil
	}
	if !shard.Following() {
		return
	}
	if feed == nil {
		feed = &shardFeed{epoch: shard.Epoch()}
		feed.ctx, feed.stop = context.WithCancel(s.conf.ctx)
		s.feeds[shard.Number()] = feed
		s.watchItems(feed, shard)
	}
	watchesJournals := feed.stopJournals != nil
	switch {
	case shard.HasForeignClaims() && !watchesJournals:
		s.watchJournals(feed, shard)
	case !shard.HasForeignClaims() && watchesJournals:
		feed.stopJournals()
		feed.stopJournals = nil
	}
}

// watchItems passes new items to the shard. The shard reads the older items itself, in pages.
func (s *shardFeeds) watchItems(feed *shardFeed, shard *scheduler.Shard) {
	conf := follow.Config{
		Key:   schema.ItemsOf(shard.Number()),
		Read:  s.readRevisionOnly(client.Revision(shard.Watched())),
		Watch: []client.WatchOption{client.WithoutDeletes()},
	}
	started := false
	s.conf.watch(feed.ctx, conf, func(update follow.Update) {
		if feed.outdated(shard) {
			return
		}
		switch {
		case !update.Reset:
			shard.NoteItems(keysOf(update.Events), int64(update.Revision))
		case started: // the first update is always a reset, but a later reset means that events were missed
			shard.Restart(int64(update.Revision))
		}
		started = true
	})
}

// readRevisionOnly replaces the listing with which a watch starts and restarts, because a shard can have millions of
// items. The returned function only yields the revision to watch from: start at first, and later the current revision.
func (s *shardFeeds) readRevisionOnly(start client.Revision) func(context.Context) (*client.GetResult, error) {
	first := true
	return func(ctx context.Context) (*client.GetResult, error) {
		if first {
			first = false
			return &client.GetResult{Revision: start}, nil
		}
		return s.conf.client.Get(ctx, schema.ConfigKey, client.KeysOnly()) // any small read has the revision
	}
}

// watchJournals passes the journals and their changes to the shard.
func (s *shardFeeds) watchJournals(feed *shardFeed, shard *scheduler.Shard) {
	ctx, stop := context.WithCancel(feed.ctx)
	feed.stopJournals = stop
	conf := follow.Config{Key: schema.JournalsOf(shard.Number())}
	s.conf.watch(ctx, conf, func(update follow.Update) {
		if feed.outdated(shard) {
			return
		}
		if update.Reset {
			shard.NoteJournals(store.KVs(update.KVs))
		}
		for _, kv := range keysOf(update.Events) {
			shard.NoteJournal(kv)
		}
	})
}

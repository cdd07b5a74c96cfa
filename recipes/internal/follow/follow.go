// Package follow is the recipes' list-then-watch loop: it reads a key or a range,
// watches it from the next revision, and reads again whenever the watch cannot
// continue (compaction, an expired token, a re-created or restored cluster).
package follow

import (
	"context"
	"errors"
	"iter"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Source is the part of a [*client.Client] that is followed.
type Source interface {
	Get(ctx context.Context, key string, opts ...client.GetOption) (*client.GetResult, error)
	WatchBatches(ctx context.Context, key string, opts ...client.WatchOption) iter.Seq2[client.WatchBatch, error]
	Epoch() uint64
}

// Config says what to follow.
type Config struct {
	Key string
	// Range widens Key to a range, such as client.Prefix(). Nil follows one key.
	Range client.RangeOption
	// Read, if set, replaces the Get of the range: to page, filter or read in a
	// transaction. It must be linearizable; the watch starts after its Revision.
	Read func(ctx context.Context) (*client.GetResult, error)
	// Watch are further options of the watch, such as client.WithoutPuts().
	Watch []client.WatchOption
	// Trouble, if set, is called on the loop's goroutine with each transient
	// error, and once for each outage that an established watch waits out.
	Trouble func(error)
	// OnLimit, if set, is called by [Held] when a watch was refused for a limit.
	OnLimit func()
}

// Update is either a complete read or one batch of the watch that follows it.
type Update struct {
	// Revision is the revision that the consumer has reached with this update.
	// It only grows within one Epoch.
	Revision client.Revision
	// Epoch is the client's epoch at the last read. When it differs from that of
	// the previous update, revisions from before cannot be compared with new ones.
	Epoch uint64
	// Reset says that KVs replace all that the consumer knows. The first update
	// is a reset; before any later one, events were missed.
	Reset bool
	KVs   []client.KV
	// Events are the changes since the previous update, shared with other watches
	// and read-only. There are none in a progress report (client.WithProgress).
	Events []client.Event
}

// ByRevision splits an update into one for each revision of its events. A batch can span
// many revisions, after a reconnect or behind a slow consumer, and a consumer that
// compares only the states before and after it misses what came and went in between.
func (u Update) ByRevision() iter.Seq[Update] {
	return func(yield func(Update) bool) {
		if len(u.Events) == 0 {
			yield(u)
		}
		for events := u.Events; len(events) > 0; {
			rev, n := events[0].KV.ModRevision, 1
			for n < len(events) && events[n].KV.ModRevision == rev {
				n++
			}
			if !yield(Update{Revision: rev, Epoch: u.Epoch, Events: events[:n:n]}) {
				return
			}
			events = events[n:]
		}
	}
}

// errStopped says that the consumer has left the loop.
var errStopped = errors.New("consumer stopped")

// Changes yields a reset, and then every change. Keys are as the source returns
// them; the client's idempotency markers are left out of a range.
//
// While the cluster is unreachable, nothing is yielded. The loop ends with a
// break, or with an error when ctx is done or the error is permanent.
func Changes(ctx context.Context, src Source, conf Config) iter.Seq2[Update, error] {
	return func(yield func(Update, error) bool) {
		err := retry.Loop(ctx, conf.trouble, func() error {
			return readAndWatch(ctx, src, conf, func(u Update) bool { return yield(u, nil) })
		})
		if !errors.Is(err, errStopped) {
			yield(Update{}, err)
		}
	}
}

// Key yields the key, or nil while it does not exist, now and after each change.
// Of the changes that arrive together, only the last is yielded. It ends like
// [Changes].
func Key(ctx context.Context, src Source, key string, trouble func(error)) iter.Seq2[*client.KV, error] {
	return func(yield func(*client.KV, error) bool) {
		for u, err := range Changes(ctx, src, Config{Key: key, Trouble: trouble}) {
			var kv *client.KV
			if n := len(u.Events); n > 0 && u.Events[n-1].Type == client.EventPut {
				kv = &u.Events[n-1].KV
			} else if len(u.KVs) > 0 {
				kv = &u.KVs[0]
			}
			if !yield(kv, err) {
				return
			}
		}
	}
}

// trouble reports err, unless it is a compaction, which is routine.
func (conf Config) trouble(err error) {
	if conf.Trouble != nil && !errors.Is(err, client.ErrCompacted) {
		conf.Trouble(err)
	}
}

func (conf Config) read(ctx context.Context, src Source) (*client.GetResult, error) {
	switch {
	case conf.Read != nil:
		return conf.Read(ctx)
	case conf.Range != nil:
		return src.Get(ctx, conf.Key, conf.Range)
	}
	return src.Get(ctx, conf.Key)
}

// readAndWatch is one attempt. It always ends with an error.
func readAndWatch(ctx context.Context, src Source, conf Config, yield func(Update) bool) error {
	epoch := src.Epoch()
	res, err := conf.read(ctx, src)
	switch {
	case err != nil:
		return err
	case src.Epoch() != epoch: // the result may be from either cluster
		return client.ErrClusterChanged
	}
	opts := append(slices.Clip(conf.Watch), client.FromRevision(res.Revision+1))
	if conf.Trouble != nil {
		opts = append(opts, client.OnTrouble(conf.Trouble))
	}
	if conf.Range != nil {
		opts = append(opts, conf.Range)
		res.KVs = slices.DeleteFunc(res.KVs, func(kv client.KV) bool { return client.IsMarker(kv.Key) })
	}
	if !yield(Update{Revision: res.Revision, Epoch: epoch, Reset: true, KVs: res.KVs}) {
		return errStopped
	}
	for batch, err := range src.WatchBatches(ctx, conf.Key, opts...) {
		switch {
		case err != nil:
			return err
		case src.Epoch() != epoch: // the client ends only the watches that had begun when it noticed
			return client.ErrClusterChanged
		case batch.Created:
			continue
		}
		if conf.Range != nil && slices.ContainsFunc(batch.Events, isMarker) {
			batch.Events = slices.DeleteFunc(slices.Clone(batch.Events), isMarker)
		}
		if !yield(Update{Revision: batch.Revision, Epoch: epoch, Events: batch.Events}) {
			return errStopped
		}
	}
	return client.ErrUnavailable // a watch always ends with an error, so only another Source gets here
}

func isMarker(ev client.Event) bool { return client.IsMarker(ev.KV.Key) }

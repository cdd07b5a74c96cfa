package discovery

import (
	"context"
	"iter"
	"log/slog"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// WatchOption is an option of Watch.
type WatchOption interface{ applyWatch(*watchOptions) }

type watchOptions struct {
	keepLost time.Duration
	trouble  []func(error)
}

type watchOption func(*watchOptions)

func (f watchOption) applyWatch(o *watchOptions)       { f(o) }
func (f watchOption) applyProvider(o *providerOptions) { f(&o.watch) }

// KeepLost keeps instances for d after a service has lost all of them, because they may only have failed to renew their
// leases. A snapshot that would be empty is then Stale, and lists the instances lost within d, with the state Lost. A
// new snapshot drops each one when its time is up. Zero disables this, and is Watch's default. A Provider's default is
// 5 minutes. Instances that have drained, or have withdrawn with [WithHealth], are not kept.
func KeepLost(d time.Duration) interface {
	WatchOption
	ProviderOption
} {
	return watchOption(func(o *watchOptions) { o.keepLost = d })
}

// OnTrouble calls f with each failure to read the service, once when an established watch loses the cluster, and with a
// [*client.DecodeError] for each value that is not a valid instance. If it is given several times, all functions are
// called. f should return quickly: after a second the watch continues without waiting, and a panic is logged.
func OnTrouble(f func(err error)) interface {
	WatchOption
	ProviderOption
} {
	return watchOption(func(o *watchOptions) { o.trouble = append(o.trouble, f) })
}

// Snapshot is a service at one revision, and what has changed since the snapshot
// before. The instances' Meta may be shared with other snapshots.
type Snapshot[M any] struct {
	Service  string
	Revision client.Revision
	// Instances are the service's instances, including draining ones, sorted by id.
	Instances []Instance[M]

	Joined  []Instance[M] // new; in the first snapshot, all
	Changed []Instance[M] // as they are now
	Left    []Instance[M] // removed after draining
	Lost    []Instance[M] // removed without draining: the session was lost, the health check failed, or it panicked
	Invalid []string      // keys whose values do not decode

	// Stale reports that the service has no instance, and that Instances holds the last known ones; see [KeepLost].
	Stale bool
	// Resynced reports that the service was read again after compaction or a change of cluster. Instances that came and
	// went in between are missing. It is also set if an instance has both gone and joined since the snapshot before.
	// In either case, take the state from Instances.
	Resynced bool
}

// Watch yields a snapshot of the service now and after each revision that changes it. It continues through outages,
// compaction and a re-created or restored cluster; only the last can make the revision go back. During an outage it
// yields nothing new. A slow or reconnecting loop falls behind but misses nothing. It is a wait.
//
// A loop that catches up is not shown an empty service that has instances again: those losses are in the next snapshot.
//
// The loop ends with ctx's error or a permanent one; see [client.IsTransient].
func Watch[M any](ctx context.Context, c *client.Client, service string, opts ...WatchOption) iter.Seq2[Snapshot[M], error] {
	var o watchOptions
	for _, opt := range opts {
		opt.applyWatch(&o)
	}
	o.observe(c, service)
	return retry.Stream(ctx, c, func(yield func(Snapshot[M], error) bool) {
		t := newTracker[M](service, o.keepLost, o.reporter(reporter.For(c, service).Log))
		for deltas, err := range t.follow(ctx, c) {
			if err != nil {
				yield(Snapshot[M]{}, err)
				return
			}
			for s := range t.snapshots(deltas) {
				if !yield(s, nil) {
					return
				}
			}
		}
	})
}

// reporter returns the function that reports trouble. It logs the failures of OnTrouble functions.
func (o watchOptions) reporter(log *slog.Logger) func(context.Context, error) {
	var notifiers []func(context.Context, error)
	for _, f := range o.trouble {
		notifiers = append(notifiers, callback.Notifier(log, f))
	}
	return func(ctx context.Context, err error) {
		for _, notify := range notifiers {
			notify(ctx, err)
		}
	}
}

// Losses yields each instance that is lost while the loop runs, as soon as the cluster detects it, even if it has come
// back since. Only compaction or a change of cluster can hide a loss; [Watch] reports those as Resynced. The loop ends
// like Watch. It is a wait.
func Losses[M any](ctx context.Context, c *client.Client, service string) iter.Seq2[Instance[M], error] {
	var o watchOptions
	o.observe(c, service)
	return retry.Stream(ctx, c, func(yield func(Instance[M], error) bool) {
		for deltas, err := range newTracker[M](service, 0, o.reporter(reporter.For(c, service).Log)).follow(ctx, c) {
			if err != nil {
				yield(Instance[M]{}, err)
				return
			}
			for d := range deltas {
				for _, in := range d.Removed {
					if in.State != Draining && !yield(in, nil) {
						return
					}
				}
			}
		}
	})
}

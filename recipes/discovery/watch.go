package discovery

import (
	"context"
	"iter"
	"log/slog"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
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
// 5 minutes.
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
	Lost    []Instance[M] // removed without draining: the session was lost or the health check failed
	Invalid []string      // keys whose values do not decode

	// Stale reports that the service has no instance, and that Instances holds the last known ones; see [KeepLost].
	Stale bool
	// Resynced reports that the service was read again after compaction or a change of cluster. Instances that came and
	// went in between are missing.
	Resynced bool

	undecodable []*client.DecodeError // the reasons for Invalid
}

// Watch yields a snapshot of the service now and after each change. It continues through outages, compaction and a
// re-created or restored cluster; only the last can make the revision go back. During an outage it yields nothing new.
// A slow loop falls behind but misses nothing.
//
// The loop ends with ctx's error or a permanent one; see [client.IsTransient].
func Watch[M any](ctx context.Context, c *client.Client, service string, opts ...WatchOption) iter.Seq2[Snapshot[M], error] {
	var o watchOptions
	for _, opt := range opts {
		opt.applyWatch(&o)
	}
	o.observe(c, service)
	return watch[M](ctx, c, service, o.keepLost, o.reporter(c.Logger()))
}

// reporter returns the function that reports trouble. It logs what the client does not.
func (o watchOptions) reporter(log *slog.Logger) func(context.Context, error) {
	var notifiers []func(context.Context, error)
	for _, f := range o.trouble {
		notifiers = append(notifiers, callback.Notifier(log, f))
	}
	return func(ctx context.Context, err error) {
		if !client.IsTransient(err) {
			log.Warn("service discovery error", "error", err)
		}
		for _, notify := range notifiers {
			notify(ctx, err)
		}
	}
}

func watch[M any](ctx context.Context, src follow.Source, service string, keepLost time.Duration,
	report func(context.Context, error),
) iter.Seq2[Snapshot[M], error] {
	return func(yield func(Snapshot[M], error) bool) {
		if err := checkService(service); err != nil {
			yield(Snapshot[M]{}, err)
			return
		}
		steps, stop := startFollowing(ctx, src, service)
		defer stop()
		dir, lost := newDirectory[M](service), lostSet[M]{keep: keepLost}
		for last := (Snapshot[M]{}); ; {
			select {
			case <-lost.expiry(last.Stale):
				last = Snapshot[M]{Service: service, Revision: last.Revision, Invalid: last.Invalid, undecodable: last.undecodable}
			case step := <-steps:
				if step.trouble != nil {
					report(ctx, step.trouble)
					continue
				}
				if step.err != nil {
					yield(Snapshot[M]{}, step.err)
					return
				}
				l, changed := dir.Apply(step.update)
				if !changed {
					continue
				}
				for _, err := range l.Broken {
					report(ctx, err)
				}
				last = snapshotOf(service, l)
			}
			lost.apply(&last, time.Now())
			if !yield(last, nil) {
				return
			}
		}
	}
}

// step is an update, a transient error, or the error that ends a watch.
type step struct {
	update       follow.Update
	trouble, err error
}

// startFollowing follows a service on a goroutine, so that the caller can also wait for
// a timer. stop ends the goroutine and waits for it.
func startFollowing(ctx context.Context, src follow.Source, service string) (_ <-chan step, stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	steps := make(chan step)
	go func() {
		defer close(steps)
		conf := follow.Config{Key: prefix(service), Range: client.Prefix(), Trouble: func(err error) { steps <- step{trouble: err} }}
		for u, err := range follow.Changes(ctx, src, conf) {
			steps <- step{update: u, err: err}
		}
	}()
	return steps, func() {
		cancel()
		for open := true; open; {
			_, open = <-steps
		}
	}
}

func snapshotOf[M any](service string, l follow.Listing[Instance[M]]) Snapshot[M] {
	s := Snapshot[M]{
		Service: service, Revision: l.Revision, Resynced: l.Resynced,
		Instances: l.Records, Joined: l.Added, Changed: l.Changed, Invalid: l.InvalidKeys(), undecodable: l.Invalid,
	}
	for _, in := range l.Removed {
		if in.State == Draining {
			s.Left = append(s.Left, in)
		} else {
			s.Lost = append(s.Lost, in)
		}
	}
	return s
}

// Losses yields each instance that is lost while the loop runs, as soon as the cluster detects it. It ends like Watch.
func Losses[M any](ctx context.Context, c *client.Client, service string) iter.Seq2[Instance[M], error] {
	return func(yield func(Instance[M], error) bool) {
		for s, err := range Watch[M](ctx, c, service) {
			if err != nil {
				yield(Instance[M]{}, err)
				return
			}
			for _, in := range s.Lost {
				if !yield(in, nil) {
					return
				}
			}
		}
	}
}

package discovery

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
)

// tracker keeps the instances of a service up to date, for Watch, Losses and a Provider.
// It is not safe for concurrent use.
type tracker[M any] struct {
	service string
	report  func(context.Context, error)
	dir     *follow.Directory[Instance[M]]
	lost    lostSet[M]
	expiry  time.Time // of the first instance that stale has returned; zero if it returned none
}

// deltas are the changes of one update, by revision. Iterating applies them to the tracker.
type deltas[M any] = iter.Seq[follow.Delta[Instance[M]]]

func newTracker[M any](service string, keepLost time.Duration, report func(context.Context, error)) *tracker[M] {
	return &tracker[M]{service: service, report: report, dir: newDirectory[M](service), lost: lostSet[M]{keep: keepLost}}
}

// follow yields the changes that arrive together, and an empty delta when a stale instance
// expires. It ends like [follow.Changes], and may then be called again.
func (t *tracker[M]) follow(ctx context.Context, src follow.Source) iter.Seq2[deltas[M], error] {
	return func(yield func(deltas[M], error) bool) {
		if err := checkService(t.service); err != nil {
			yield(nil, err)
			return
		}
		steps, stop := startFollowing(ctx, src, t.service)
		defer stop()
		for more := true; more; {
			var expired <-chan time.Time
			if !t.expiry.IsZero() {
				expired = time.After(time.Until(t.expiry))
			}
			select {
			case <-expired:
				more = yield(func(yield func(follow.Delta[Instance[M]]) bool) { yield(follow.Delta[Instance[M]]{}) }, nil)
			case step := <-steps:
				switch {
				case step.trouble != nil:
					t.report(ctx, step.trouble)
				case step.err != nil:
					yield(nil, step.err)
					return
				default:
					more = yield(t.apply(ctx, step.update), nil)
				}
			}
		}
	}
}

func (t *tracker[M]) apply(ctx context.Context, u follow.Update) deltas[M] {
	return func(yield func(follow.Delta[Instance[M]]) bool) {
		for revision := range u.ByRevision() {
			revision, withdrawn := withoutWithdrawn(revision)
			for d := range t.dir.Apply(revision) {
				for _, err := range d.Broken {
					t.report(ctx, err)
				}
				t.lost.apply(d, time.Now())
				for _, key := range withdrawn {
					t.lost.forget(key[len(prefix(t.service)):])
				}
				if !yield(d) {
					return
				}
			}
		}
	}
}

// stale returns the recently lost instances if the service has no others, sorted by id.
func (t *tracker[M]) stale() (instances []Instance[M]) {
	t.expiry = time.Time{}
	if t.dir.Len() == 0 {
		instances, t.expiry = t.lost.instances(time.Now())
	}
	return instances
}

// snapshots yields one snapshot for each delta, except that an empty one is merged into the
// next. An outage can make all instances lose their leases and register again; a consumer
// that replayed this afterwards would close all its connections.
func (t *tracker[M]) snapshots(deltas deltas[M]) iter.Seq[Snapshot[M]] {
	return func(yield func(Snapshot[M]) bool) {
		var empty *Snapshot[M]
		for d := range deltas {
			s := t.snapshot(d)
			if empty != nil {
				s.Left, s.Lost = append(empty.Left, s.Left...), append(empty.Lost, s.Lost...)
				s.Resynced = slices.ContainsFunc(slices.Concat(s.Left, s.Lost), func(gone Instance[M]) bool {
					_, back := slices.BinarySearchFunc(s.Joined, gone.ID, compareID)
					return back
				})
			}
			if empty = nil; len(s.Instances) == 0 {
				empty = &s
			} else if !yield(s) {
				return
			}
		}
		if empty != nil {
			yield(*empty)
		}
	}
}

// snapshot returns the service as it is after the delta.
func (t *tracker[M]) snapshot(d follow.Delta[Instance[M]]) Snapshot[M] {
	s := Snapshot[M]{
		Service: t.service, Revision: t.dir.Revision(), Resynced: d.Resynced,
		Instances: t.dir.Records(), Joined: d.Added, Changed: d.Changed, Invalid: t.dir.InvalidKeys(),
	}
	for _, in := range d.Removed {
		if in.State == Draining {
			s.Left = append(s.Left, in)
		} else {
			s.Lost = append(s.Lost, in)
		}
	}
	if stale := t.stale(); stale != nil {
		s.Instances, s.Stale = stale, true
	}
	return s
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

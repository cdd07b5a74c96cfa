package discovery

import (
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/follow"
)

// lostMax limits the lost instances that KeepLost remembers; the oldest go first.
const lostMax = 1024

// lostSet is the instances that were lost recently, for [KeepLost].
type lostSet[M any] struct {
	keep time.Duration
	lost []*lostInstance[M] // oldest first
}

type lostInstance[M any] struct {
	in    Instance[M]
	until time.Time
}

// apply records the losses of a delta, and forgets the instances that are back.
func (l *lostSet[M]) apply(d follow.Delta[Instance[M]], now time.Time) {
	if l.keep <= 0 {
		return
	}
	if len(d.Added) > 0 {
		l.lost = slices.DeleteFunc(l.lost, func(old *lostInstance[M]) bool {
			_, back := slices.BinarySearchFunc(d.Added, old.in.ID, compareID)
			return back
		})
	}
	for _, in := range d.Removed {
		if in.State != Draining {
			in.State = Lost
			l.lost = append(l.lost, &lostInstance[M]{in, now.Add(l.keep)})
		}
	}
	l.lost = l.lost[max(0, len(l.lost)-lostMax):]
}

// forget removes an instance that has withdrawn.
func (l *lostSet[M]) forget(id string) {
	l.lost = slices.DeleteFunc(l.lost, func(old *lostInstance[M]) bool { return old.in.ID == id })
}

// instances returns those that have not expired, sorted by id, and when the first of them does.
func (l *lostSet[M]) instances(now time.Time) (instances []Instance[M], expiry time.Time) {
	l.lost = slices.DeleteFunc(l.lost, func(old *lostInstance[M]) bool { return !now.Before(old.until) })
	if len(l.lost) == 0 {
		return nil, time.Time{}
	}
	for _, old := range l.lost {
		instances = append(instances, old.in)
	}
	slices.SortFunc(instances, func(a, b Instance[M]) int { return compareID(a, b.ID) })
	return instances, l.lost[0].until
}

func compareID[M any](in Instance[M], id string) int { return strings.Compare(in.ID, id) }

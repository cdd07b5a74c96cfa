package discovery

import (
	"slices"
	"strings"
	"time"
)

// lostMax limits the lost instances that KeepLost remembers; the oldest go first.
const lostMax = 1024

// lostSet is the instances that were lost recently, for [KeepLost].
type lostSet[M any] struct {
	keep time.Duration
	lost []lostInstance[M] // oldest first
}

type lostInstance[M any] struct {
	in    Instance[M]
	until time.Time
}

// apply records the losses of a snapshot, and fills an empty one with the instances
// that have not expired.
func (l *lostSet[M]) apply(s *Snapshot[M], now time.Time) {
	if l.keep <= 0 {
		return
	}
	l.lost = slices.DeleteFunc(l.lost, func(old lostInstance[M]) bool {
		_, back := slices.BinarySearchFunc(s.Instances, old.in, compareIDs)
		return back || !now.Before(old.until)
	})
	for _, in := range s.Lost {
		in.State = Lost
		l.lost = append(l.lost, lostInstance[M]{in, now.Add(l.keep)})
	}
	l.lost = l.lost[max(0, len(l.lost)-lostMax):]
	if len(s.Instances) > 0 || len(l.lost) == 0 {
		return
	}
	s.Stale = true
	for _, old := range l.lost {
		s.Instances = append(s.Instances, old.in)
	}
	slices.SortFunc(s.Instances, compareIDs)
}

// expiry returns a channel that fires when the oldest instance expires, or nil if the
// last snapshot did not show the lost instances.
func (l *lostSet[M]) expiry(shown bool) <-chan time.Time {
	if !shown {
		return nil
	}
	return time.After(time.Until(l.lost[0].until))
}

func compareIDs[M any](a, b Instance[M]) int { return strings.Compare(a.ID, b.ID) }

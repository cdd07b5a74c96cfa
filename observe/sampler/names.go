package sampler

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// Names is what is in use of the recipes that have no prefix of their own. Each list is
// sorted by name.
type Names struct {
	Locks     []Line // with read-write locks and semaphores
	Elections []Line
	// Barriers has the names with a key like that of a barrier or latch. Only
	// barrier.Inspect can tell whether the value is one too.
	Barriers []string
	Services []Roster // with membership groups
	// Incomplete means that there are more than 200,000 such keys, and some are left out.
	Incomplete bool
}

// Line is a lock with its holders and waiters, or an election with its leader and the
// other candidates.
type Line struct {
	Name             string
	Kind             Kind
	Holders, Waiters int
	// Owner and Token are those of the oldest holder.
	Owner string
	Token client.Revision
	// Since is when that holder got the lock, by this process's clock. If Earlier is
	// set, it had the lock already when the sampler started.
	Since   time.Time
	Earlier bool
}

// Roster is a service with its instances, or a membership group with its members.
type Roster struct {
	Name         string
	Kind         Kind
	Up, Draining int
}

// Names returns the locks, elections, barriers and services. The first call waits for
// the scan of the keys; later ones cost the cluster nothing.
func (s *Sampler) Names(ctx context.Context) (Names, error) {
	select {
	case <-s.index.ready:
	case <-ctx.Done():
		return Names{}, ctx.Err()
	}
	return s.names.Get(ctx, s.conf.Interval/4, s.index.sample)
}

func (x *index) sample() (Names, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.err != nil {
		return Names{}, x.err
	}
	byName := make(map[string][]*entry)
	for _, e := range x.entries {
		byName[e.name] = append(byName[e.name], e)
	}
	out := Names{Incomplete: x.full}
	left := x.left
	x.left = make(map[string]time.Time)
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		var contenders []*entry
		identities := make(map[client.LeaseID]string)
		roster, barrier := Roster{Name: name}, false
		for _, e := range byName[name] {
			switch e.kind {
			case Barrier, Latch:
				barrier = true
			case candidateRecord:
				identities[e.lease] = e.label
			case Service, Members:
				roster.add(e)
			default:
				contenders = append(contenders, e)
			}
		}
		if barrier {
			out.Barriers = append(out.Barriers, name)
		}
		if roster.Kind != "" {
			out.Services = append(out.Services, roster)
		}
		if len(contenders) == 0 {
			continue
		}
		line := lineOf(contenders, left[name])
		if line.Kind == Election || len(identities) > 0 {
			line.Kind, line.Owner = Election, cmp.Or(identities[contenders[0].lease], line.Owner)
			out.Elections = append(out.Elections, line)
		} else {
			out.Locks = append(out.Locks, line)
		}
	}
	return out, nil
}

func (r *Roster) add(e *entry) {
	r.Kind = max(r.Kind, e.kind) // Service wins over Members, in any order
	if e.waits {
		r.Draining++
	} else {
		r.Up++
	}
}

// lineOf sorts the contenders of one name and tells holders from waiters, by the rules
// in docs/keys.md. left is when a contender last left, or zero.
func lineOf(contenders []*entry, left time.Time) Line {
	slices.SortFunc(contenders, func(a, b *entry) int { return cmp.Compare(a.created, b.created) })
	line := Line{Name: contenders[0].name, Kind: contenders[0].kind}
	var exclusive, upgradeable bool // of the older contenders
	for i, e := range contenders {
		holds := i == 0
		switch {
		case e.kind == Semaphore:
			holds = !e.waits
		case e.mode == "read":
			holds = !exclusive
		case e.mode == "upgradeable":
			holds, upgradeable = !exclusive && !upgradeable, true
		default:
			exclusive = true
		}
		if !holds {
			e.held = time.Time{}
			line.Waiters++
			continue
		}
		if e.held.IsZero() {
			if e.held = e.arrived; left.After(e.arrived) {
				e.held, e.earlier = left, false
			}
		}
		if line.Holders++; line.Holders == 1 {
			line.Owner, line.Token, line.Since, line.Earlier = e.label, e.created, e.held, e.earlier
		}
	}
	return line
}

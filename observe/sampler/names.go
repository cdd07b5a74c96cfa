package sampler

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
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
	Barriers  []string
	Services  []Roster // with membership groups
	Vacancies []Vacancy
	// Incomplete means that there are more than 200,000 such keys, and some are left out.
	Incomplete bool
}

// Line is a lock with its holders and waiters, or an election with its leader and the
// other candidates. An election has no holder while a handover skips its oldest candidate.
type Line struct {
	Name             string
	Kind             Kind
	Holders, Waiters int
	// Owner and Token are those of the oldest holder.
	Owner string
	Token client.Revision
	// Since is when the sampler first saw that holder with the lock, by this process's
	// clock. For a holder that had the lock already when the sampler started, it is the time that the holder has stored.
	// If there is none, Earlier is set.
	Since   time.Time
	Earlier bool
}

// Roster is a service with its instances, or a membership group with its members.
type Roster struct {
	Name         string
	Kind         Kind
	Up, Draining int
}

// Names returns the locks, elections, barriers and services, with those of the namespaces
// below under their full names. The first call waits for the scan of the keys.
func (s *Sampler) Names(ctx context.Context) (Names, error) {
	found := s.root.index.get(ctx)
	if found.err != nil {
		return Names{}, found.err
	}
	if s.prefix == "" {
		return found.names, nil
	}
	return found.names.split(s.prefix, nil)[""], nil
}

// split returns the names below a prefix by the innermost namespace that has them, or "".
// Namespaces are relative to the prefix, and names to their namespace.
func (n Names) split(prefix string, namespaces []string) map[string]Names {
	out := map[string]Names{"": {Incomplete: n.Incomplete}}
	longest := 0
	for _, namespace := range namespaces {
		out[namespace], longest = out[""], max(longest, len(namespace))
	}
	place := func(name string, add func(to *Names, name string)) {
		name, below := strings.CutPrefix(name, prefix)
		for i := min(len(name)-1, longest); below && i >= 0; i-- {
			if names, ok := out[name[:i]]; ok {
				add(&names, name[i:])
				out[name[:i]] = names
				return
			}
		}
	}
	for _, l := range n.Locks {
		place(l.Name, func(to *Names, name string) { l.Name = name; to.Locks = append(to.Locks, l) })
	}
	for _, l := range n.Elections {
		place(l.Name, func(to *Names, name string) { l.Name = name; to.Elections = append(to.Elections, l) })
	}
	for _, b := range n.Barriers {
		place(b, func(to *Names, name string) { to.Barriers = append(to.Barriers, name) })
	}
	for _, r := range n.Services {
		place(r.Name, func(to *Names, name string) { r.Name = name; to.Services = append(to.Services, r) })
	}
	for _, v := range n.Vacancies {
		place(v.Name, func(to *Names, name string) { v.Name = name; to.Vacancies = append(to.Vacancies, v) })
	}
	return out
}

// holder identifies one hold of a lock, or one term of an election.
type holder struct {
	name  string
	token client.Revision
}

// holds measures how long locks are held, from one scan to the next.
type holds struct {
	start       time.Time // of the first scan's result
	now         time.Time
	before, met map[holder]time.Time
}

// next begins the holders of another scan, and forgets those that the last one did not have.
func (h *holds) next() {
	h.now, h.before, h.met = time.Now(), h.met, make(map[holder]time.Time)
	if h.start.IsZero() {
		h.start = h.now
	}
}

// since returns when a holder was first seen, and whether it may have had the lock earlier. The holder's own
// time is used only for that case, because its clock may be wrong.
func (h *holds) since(e *entry) (time.Time, bool) {
	key := holder{e.name, e.created}
	since := cmp.Or(h.before[key], h.now)
	h.met[key] = since
	if !since.Equal(h.start) {
		return since, false
	}
	if e.acquired > 0 && e.acquired <= since.Unix() {
		return time.Unix(e.acquired, 0), false
	}
	return since, true
}

// namesOf sums up the entries of each name.
func namesOf(byName map[string][]*entry, held *holds) Names {
	var out Names
	held.next()
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		var contenders []*entry
		var successor *entry
		identities := make(map[client.LeaseID]string)
		roster, barrier := Roster{Name: name}, false
		for _, e := range byName[name] {
			switch e.kind {
			case Barrier, Latch:
				barrier = true
			case unhealthyMarker, lastFailure: // see vacancies
			case candidateRecord:
				identities[e.lease] = e.label
			case namedSuccessor:
				successor = e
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
		slices.SortFunc(contenders, func(a, b *entry) int { return cmp.Compare(a.created, b.created) })
		if _, yields := identities[contenders[0].lease]; yields && isNamed(contenders[1:], successor) { // etcd's clients never yield
			out.Elections = append(out.Elections, Line{Name: name, Kind: Election, Waiters: len(contenders)})
			continue
		}
		line := lineOf(contenders, held)
		if line.Kind == Election || len(identities) > 0 {
			line.Kind, line.Owner = Election, cmp.Or(identities[contenders[0].lease], line.Owner)
			out.Elections = append(out.Elections, line)
		} else {
			out.Locks = append(out.Locks, line)
		}
	}
	return out
}

// isNamed reports whether one of the candidates is the successor, which may be nil.
func isNamed(candidates []*entry, successor *entry) bool {
	return successor != nil && slices.ContainsFunc(candidates, func(e *entry) bool {
		return e.lease == successor.lease && e.created == successor.created
	})
}

func (r *Roster) add(e *entry) {
	r.Kind = max(r.Kind, e.kind) // Service wins over Members, in any order
	if e.waits {
		r.Draining++
	} else {
		r.Up++
	}
}

// lineOf tells holders from waiters among the contenders of one name, the oldest first, by the rules
// in docs/internals/keys.md.
func lineOf(contenders []*entry, held *holds) Line {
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
			line.Waiters++
			continue
		}
		since, earlier := held.since(e)
		if line.Holders++; line.Holders == 1 {
			line.Owner, line.Token, line.Since, line.Earlier = e.label, e.created, since, earlier
		}
	}
	return line
}

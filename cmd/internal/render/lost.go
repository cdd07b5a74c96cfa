package render

import (
	"cmp"
	"slices"
	"time"
)

// lossWindow is the time within which instances count as lost together. Leases that were last renewed before one
// failure expire up to a third of their TTL apart.
const lossWindow = 20 * time.Second

// lastSeen is a service as it was when it last had instances.
type lastSeen struct {
	Instances []Instance
	Lost      time.Time `json:",omitzero"` // when it was first seen without instances; zero while it has some
	// Vanished are the instances that have recently gone without draining, while others stayed.
	Vanished []vanished `json:",omitempty"`
}

type vanished struct {
	Instance Instance
	At       time.Time
}

func hasID(instances []Instance, id Value) bool {
	return slices.ContainsFunc(instances, func(in Instance) bool { return in.ID == id })
}

// update records the instances that are up now. registered has the ids of all, also of those that drain.
func (s *lastSeen) update(up []Instance, registered map[Value]bool, now time.Time) {
	s.Vanished = slices.DeleteFunc(s.Vanished, func(v vanished) bool { return now.Sub(v.At) > lossWindow })
	switch {
	case len(up) == 0 && s.Lost.IsZero():
		for _, v := range s.Vanished {
			s.Instances = append(s.Instances, v.Instance)
		}
		slices.SortFunc(s.Instances, func(a, b Instance) int { return cmp.Compare(a.ID, b.ID) })
		s.Vanished = nil
		s.Lost = now
	case len(up) == 0:
	case !s.Lost.IsZero() || slices.ContainsFunc(up, func(in Instance) bool { return !hasID(s.Instances, in.ID) }):
		*s = lastSeen{Instances: up} // an instance has reached the cluster, so the earlier losses are over
	default:
		for _, in := range s.Instances {
			if !registered[in.ID] {
				s.Vanished = append(s.Vanished, vanished{in, now})
			}
		}
		s.Instances = up
	}
}

package sampler

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

const (
	// lostSpan is how long an election or service that has lost its last process is reported. It may never come back.
	lostSpan = time.Hour
	// exitsMax is how many of a service's last instances are examined, and exitsTimeout the time for that in one scan.
	exitsMax     = 4
	exitsTimeout = 2 * time.Second
)

// Vacancy is an election without a leader or a service without an instance that is up, unless an orderly shutdown is the
// reason.
type Vacancy struct {
	Name string
	Kind Kind // Election or Service
	// Unhealthy counts the candidates or instances whose health checks have failed for a minute, except those of releases
	// before 0.4.0. Error is that of the first.
	Unhealthy int
	Error     string
	// Lost is set if there are none of those. It is when the sampler saw that the service's last instances had gone without
	// draining, or that the lease of the election's last leader had expired. It is forgotten after an hour.
	Lost time.Time
}

// registration is the key of an instance, with a revision at which it existed.
type registration struct {
	key  string
	seen client.Revision
}

// subject is an election or a service.
type subject struct {
	name string
	kind Kind
}

// vacancies finds them from one scan to the next. One goroutine uses it.
type vacancies struct {
	client  *client.Client
	leaders leaders

	epoch uint64
	up    map[string][]registration // by service, in the last scan
	lost  map[subject]time.Time
}

// next returns the vacancies after a scan, sorted by name. names has its elections and services.
func (v *vacancies) next(ctx context.Context, segments []segment, names Names) []Vacancy {
	up, markers := instancesAndMarkers(segments)
	if epoch := v.client.Epoch(); epoch != v.epoch || v.lost == nil || names.Incomplete {
		v.epoch, v.up, v.lost = epoch, nil, make(map[subject]time.Time)
		v.leaders.forget()
	}
	v.noteLosses(ctx, up)
	if names.Incomplete {
		return nil // the leader or an instance may have been left out
	}
	led := leaderKeys(segments, names.Elections)
	for _, name := range v.leaders.next(led) {
		v.lost[subject{name, Election}] = time.Now()
	}
	vacant := func(s subject) bool {
		_, hasLeader := led[s.name]
		return s.kind == Election && !hasLeader || s.kind == Service && up[s.name] == nil
	}
	maps.DeleteFunc(v.lost, func(s subject, at time.Time) bool { return !vacant(s) || time.Since(at) > lostSpan })
	var out []Vacancy
	for _, vacancy := range unhealthyOf(markers) {
		if s := (subject{vacancy.Name, vacancy.Kind}); vacant(s) {
			out = append(out, vacancy)
			delete(v.lost, s) // its processes have not all crashed, and may yet be shut down
		}
	}
	for s, at := range v.lost {
		out = append(out, Vacancy{Name: s.name, Kind: s.kind, Lost: at})
	}
	slices.SortFunc(out, func(a, b Vacancy) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind)) })
	return out
}

// instancesAndMarkers returns some of the instances that are up of each service, and all keys of unhealthy processes.
func instancesAndMarkers(segments []segment) (up map[string][]registration, markers []*entry) {
	up = make(map[string][]registration)
	for _, seg := range segments {
		for key, e := range seg.entries {
			switch {
			case e.kind == unhealthyMarker:
				markers = append(markers, e)
			case e.kind == Service && !e.waits && len(up[e.name]) < exitsMax:
				up[e.name] = append(up[e.name], registration{key, max(seg.revision, e.modified)})
			}
		}
	}
	return up, markers
}

// unhealthyOf sums up the markers of each election and service.
func unhealthyOf(markers []*entry) []Vacancy {
	slices.SortFunc(markers, func(a, b *entry) int { return cmp.Compare(a.created, b.created) })
	sums := make(map[subject]Vacancy)
	for _, e := range markers {
		s := subject{e.name, e.marks}
		sum := cmp.Or(sums[s], Vacancy{Name: e.name, Kind: e.marks, Error: e.label})
		sum.Unhealthy++
		sums[s] = sum
	}
	return slices.Collect(maps.Values(sums))
}

// noteLosses compares the instances that are up with those of the last scan.
func (v *vacancies) noteLosses(ctx context.Context, up map[string][]registration) {
	ctx, cancel := context.WithTimeout(ctx, exitsTimeout)
	defer cancel()
	for name, before := range v.up {
		if up[name] == nil && slices.ContainsFunc(before, func(r registration) bool { return v.wasLost(ctx, r) }) {
			v.lost[subject{name, Service}] = time.Now()
		}
	}
	v.up = up
}

// wasLost reports whether the history of an instance's key shows a deletion without draining. Only the instances of package
// discovery drain, so others are never taken for lost.
func (v *vacancies) wasLost(ctx context.Context, r registration) bool {
	for event, err := range v.client.Watch(ctx, r.key, client.FromRevision(r.seen+1), client.PrevKV()) {
		if err != nil || event.Prev == nil {
			return false
		}
		var last record
		if event.Type == client.EventDelete {
			return json.Unmarshal(event.Prev.Value, &last) == nil && last.By != "" && last.State != draining
		}
		if json.Unmarshal(event.KV.Value, &last) != nil || last.State == draining {
			return false
		}
	}
	return false
}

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
	// exitsMax is how many of a service's oldest instances are examined, and exitsTimeout the time for that in one scan.
	exitsMax     = 4
	exitsTimeout = 2 * time.Second
)

// Vacancy is an election without a leader or a service without an instance that is up, unless an orderly shutdown is the
// reason. There are three cases:
//
//   - Unhealthy: there is no leader or no instance up, and a candidate or instance has failed its health check for a
//     minute.
//   - Failed: an election has no candidate, and its last leader has failed or the sampler saw that leader's lease
//     expire. Or the last instance of a service has panicked, its command has failed, or the sampler saw it end without
//     deregistering. This case is reported for an hour.
//   - Crash loop: three such failures are spread over one to two minutes, and no instance of the service has outlived
//     them. This case is reported until 75 s pass without a failure.
//
// The sampler cannot always tell a failure from a shutdown:
//
//   - A program that resigns, or closes its registration or client, before it exits with an error is not reported.
//   - A panic is a failure in Election.Run, and if a deferred Leadership.Resign or Registration.Close removes the key,
//     even if the program recovers. It looks like a shutdown if Client.Close or another goroutine removes the key, or
//     if the context's deadline has passed.
//   - A leader's crash differs from a shutdown only in that its lease expires. It is not reported if the sampler cannot
//     read the lease, or if the leader came and went between two scans. Nor is a failed leader reported if its
//     successor crashes before a scan has seen it lead.
//   - A full store can refuse the record of a failure; see [docs/capacity.md]. An instance's crash is missed if its
//     history is compacted before the next scan, as in a full store.
//   - An outage or a restore ends leases, which counts as a crash. A process that was shut down after the snapshot is
//     reported, and repeated outages can look like a crash loop.
//
// [docs/capacity.md]: https://github.com/latchkey-go/latchkey/blob/main/docs/capacity.md
type Vacancy struct {
	Name string
	Kind Kind // Election or Service
	// Unhealthy counts the candidates or instances whose health checks have failed for a minute.
	// Error is that of the first.
	Unhealthy int
	Error     string
	// Lost is set if there are none of those. It is when the sampler saw that the last leader or instance had crashed or
	// ended with an error, which Error then has. It is forgotten after an hour.
	Lost time.Time
	// Looping is set with Lost if the leaders or all instances have kept failing for a minute. One may exist at the moment.
	Looping bool
}

// registration is the key of an instance, with its create revision and a revision at which it existed.
type registration struct {
	key           string
	created, seen client.Revision
}

// subject is an election or a service.
type subject struct {
	name string
	kind Kind
}

// vacancies finds them from one scan to the next. One goroutine uses it.
type vacancies struct {
	client     *client.Client
	leaders    leaders
	successors successors

	epoch    uint64
	previous processes // of the last scan
	failed   map[subject]*failures
}

// next returns the vacancies after a scan, sorted by name. names has its elections and services.
func (v *vacancies) next(ctx context.Context, segments []segment, names Names) []Vacancy {
	if v.client.Epoch() != v.epoch || v.failed == nil || names.Incomplete {
		v.forget()
	}
	if names.Incomplete {
		return nil // the leader or an instance may have been left out
	}
	current := processesOf(segments, names.Elections)
	now := time.Now()
	for _, f := range v.newFailures(ctx, current) {
		if v.failed[f.subject] == nil {
			v.failed[f.subject] = &failures{}
		}
		f.seen = now
		v.failed[f.subject].add(f)
	}
	v.previous = current
	v.successors.update(v.failed)
	maps.DeleteFunc(v.failed, func(_ subject, f *failures) bool { return f.expire(now) })

	var out []Vacancy
	for _, vacancy := range unhealthyOf(current.markers) {
		if s := (subject{vacancy.Name, vacancy.Kind}); current.vacant(s) {
			out = append(out, vacancy)
			delete(v.failed, s) // its processes have not all crashed, and may yet be shut down
		}
	}
	for s, f := range v.failed {
		if !current.vacant(s) {
			f.replaced = true
		}
		if looping := f.looping(current.up[s]); looping || !f.replaced {
			out = append(out, Vacancy{Name: s.name, Kind: s.kind, Error: f.last.text, Lost: f.last.seen, Looping: looping})
		}
	}
	slices.SortFunc(out, func(a, b Vacancy) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Kind, b.Kind)) })
	return out
}

// forget drops what earlier scans have seen.
func (v *vacancies) forget() {
	v.epoch = v.client.Epoch()
	v.previous = processes{}
	v.failed = make(map[subject]*failures)
	v.leaders.forget()
	v.successors.forget()
}

// processes has the leaders and instances of one scan, and what unhealthy and failed ones have written.
type processes struct {
	leaders  map[string]leasedKey
	up       map[subject][]registration // the oldest instances of each service, in order
	markers  []*entry
	recorded map[subject]failure
}

func processesOf(segments []segment, elections []Line) processes {
	p := processes{
		leaders:  leaderKeys(segments, elections),
		up:       make(map[subject][]registration),
		recorded: make(map[subject]failure),
	}
	for _, seg := range segments {
		for key, e := range seg.entries {
			switch {
			case e.kind == unhealthyMarker:
				p.markers = append(p.markers, e)
			case e.kind == lastFailure:
				s := subject{e.name, e.marks}
				p.recorded[s] = failure{subject: s, revision: e.modified, text: e.label}
			case e.kind == Service && !e.waits:
				s := subject{e.name, Service}
				p.up[s] = append(p.up[s], registration{key, e.created, max(seg.revision, e.modified)})
			}
		}
	}
	for s, up := range p.up {
		slices.SortFunc(up, func(a, b registration) int { return cmp.Compare(a.created, b.created) })
		p.up[s] = up[:min(len(up), exitsMax)]
	}
	return p
}

func (p processes) vacant(s subject) bool {
	_, hasLeader := p.leaders[s.name]
	return s.kind == Election && !hasLeader || s.kind == Service && p.up[s] == nil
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

// newFailures returns the failures since the last scan. Those with an error come last.
func (v *vacancies) newFailures(ctx context.Context, current processes) []failure {
	found := v.lostInstances(ctx, current)
	for _, name := range v.leaders.next(current.leaders) {
		found = append(found, failure{subject: subject{name, Election}})
	}
	for s, f := range current.recorded {
		if f.revision != v.previous.recorded[s].revision {
			found = append(found, f)
		}
	}
	return found
}

// lostInstances returns a failure for each service that has lost one of its oldest instances. Empty services are examined
// first, in case the time does not suffice for all.
func (v *vacancies) lostInstances(ctx context.Context, current processes) (found []failure) {
	ctx, cancel := context.WithTimeout(ctx, exitsTimeout)
	defer cancel()
	byInstances := func(a, b subject) int { return cmp.Compare(len(current.up[a]), len(current.up[b])) }
	for _, s := range slices.SortedFunc(maps.Keys(v.previous.up), byInstances) {
		for _, before := range v.previous.up[s] {
			remains := slices.ContainsFunc(current.up[s], func(r registration) bool { return r.created == before.created })
			if !remains && v.wasLost(ctx, before) {
				found = append(found, failure{subject: s, revision: before.seen})
				break
			}
		}
	}
	return found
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

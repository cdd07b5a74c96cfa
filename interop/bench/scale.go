package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// Names for several scenarios of scale together.
const (
	scaleGroup       = "scale"
	stressGroup      = "stress"
	batchGroup       = "batch"
	groupsGroup      = "groups"
	bulkOpsGroup     = "bulkops"
	idleQueuesGroup  = "idlequeues"
	rateKeysGroup    = "ratekeys"
	outboxGroup      = "outbox"
	replaceLoadGroup = "replaceload"
	replaceFullGroup = "replacefull"
	replaceTimeGroup = "replacetime"
	tenantsGroup     = "tenants"
)

// settleTime is between the end of the work and the look at the memory: what a
// server gives back by itself, it gives back in that time.
const settleTime = 5 * time.Second

// scaleScenario fills fresh clusters and says what that took, and what they hold
// then. It is no rate: each figure is one number a cluster.
type scaleScenario struct {
	group string // or its own name
	name  string
	what  string
	fill  func(ctx context.Context, s *scaleRun) error
}

var scaleScenarios = append([]scaleScenario{
	{scaleGroup, "keys1m", "1,000,000 keys of 256 bytes: resident memory, and restarts of a member", fillKeys},
	{scaleGroup, "leases1m", "1,000,000 idle leases: resident memory", fillLeases},
	{scaleGroup, "streams100k", "100,000 watch streams of one watch each: resident memory", fillStreams},
	{scaleGroup, "watches1m", "1,000,000 watches on 1,000 streams: resident memory", fillWatches},
	{stressGroup, "sweep", "latency of puts at 10 to 90 % of each side's own most", sweepRates},
	{stressGroup, "expiry100k", "100,000 leases with a key each that end together", expireLeases},
	{stressGroup, "rejoin", "a follower catches up beside a writer, from the log and by a snapshot", rejoinFollower},
	{equalPutsName, equalPutsName, "300,000 puts of 256 bytes to 8,192 keys: resident memory after equal work", putEqually},
	{"jobs400k", "jobs400k", "400,000 waiting jobs of 256 bytes: resident memory", fillJobs},
	{batchGroup, "batch20k", "a batch of 20,000 empty jobs beside as many plain ones: time and memory", measureBatch(20_000)},
	{batchGroup, "batch200k", "the same with 200,000", measureBatch(200_000)},
	{batchGroup, "batchpair20k", "a batch of 20,000 empty jobs, beside one of the last release: time and CPU time", compareBatchWithRelease(20_000, false)},
	{batchGroup, "batchpair200k", "the same with 200,000", compareBatchWithRelease(200_000, false)},
	{batchGroup, "batchbacklog200k", "the same with a worker that starts when the batch is filled", compareBatchWithRelease(200_000, true)},
	{bulkOpsGroup, "bulkops10k", "reschedule, redrive, cancel and purge 10,000 jobs or letters: revisions, requests, bytes", measureBulkOps(10_000)},
	{bulkOpsGroup, "bulkops100k", "the same with 100,000", measureBulkOps(100_000)},
	{idleQueuesGroup, "idlequeues200", "a console beside 200 idle queues, unwatched and scraped: requests, bytes and CPU time", measureIdleQueues(200)},
	{idleQueuesGroup, "idlequeues1k", "the same with 1,000", measureIdleQueues(1000)},
	{idleQueuesGroup, "idlequeues2k", "the same with 2,000", measureIdleQueues(2000)},
	{rateKeysGroup, "ratekeys10k", "a permit of each of 10,000 keys: memory", fillRateKeys(10_000)},
	{rateKeysGroup, "ratekeys100k", "the same with 100,000", fillRateKeys(100_000)},
	{outboxGroup, "outbox10k", "one relay moves 10,000 rows of PostgreSQL: time and memory", withOutbox(relayBacklog(10_000))},
	{outboxGroup, "outbox100k", "the same with 100,000", withOutbox(relayBacklog(100_000))},
	{outboxGroup, "outboxlatency", "from an SQL commit to the handler", withOutbox(measureCommitLatency)},
	{replaceLoadGroup, "debounce", "1,000 debouncing replaces a second on 10,000 keys: the rate of other jobs, and space", measureDebouncing},
	{replaceLoadGroup, "reminders", "the same with jobs that never become due", measureReminders},
	{replaceFullGroup, "fullqueue", "a queue at its prefix's quota drains beside 1,000 replaces and removals a second", measureDrain(queueQuota, mostlyReplaces)},
	{replaceFullGroup, "fullstore", "the same at the store's quota", measureDrain(storeQuota, mostlyReplaces)},
	{replaceFullGroup, "fullqueue-absent", "fullqueue with only removals of absent keys", measureDrain(queueQuota, onlyAbsentKeys)},
	{replaceFullGroup, "fullstore-absent", "fullstore with only removals of absent keys", measureDrain(storeQuota, onlyAbsentKeys)},
	{replaceTimeGroup, "replace20k", "the time of one replace among 20,000 delayed jobs", measureReplaceTime(20_000)},
	{replaceTimeGroup, "replace200k", "the same among 200,000", measureReplaceTime(200_000)},
	{replaceTimeGroup, "replace20k-1shard", "replace20k in one shard", measureReplaceTime(20_000, queue.WithShards(1))},
	{replaceTimeGroup, "replace200k-1shard", "replace200k in one shard", measureReplaceTime(200_000, queue.WithShards(1))},
	{tenantsGroup, "tenantwait", "the wait of 20 new tenants beside one with 1,000,000 jobs", measureNewTenants},
	{tenantsGroup, "tenantreads", "what workers receive for each of 10,000 starts of tenants' jobs", measureTenantReads},
	{tenantsGroup, "tenantslots", "the slots that a tenant without a limit uses", measureTenantSlots},
	{tenantsGroup, "tenantceiling", "the slots that a tenant with a limit of 1,000 uses", measureTenantCeiling},
	{tenantsGroup, "tenantforward", "a new limit moves 20,000 jobs to their tenant's home shard", measureForwarding},
	{"pushlines", "pushlines", "latchkey queue push --lines with 100,000 lines: time and revisions", measurePushLines},
	{groupsGroup, "groupshared", "elections, locks and barriers at a size and ten times it: bytes, requests and CPU time", measureGroups(false)},
	{groupsGroup, "groupapart", "the same with a client for each caller", measureGroups(true)},
	{"defrag", "defrag", "1 GiB of 16 kB values is deleted and 64 MiB stay: files, time, and writes beside it", measureDefrag(16_000, 64*mib)},
	{"defragsmall", "defragsmall", "the same with values of 500 bytes", measureDefrag(500, 64*mib)},
	{"defraglive", "defraglive", "defrag with 1 GiB that stays", measureDefrag(16_000, 1024*mib)},
	{"sessions10k", "sessions10k", "10,000 idle sessions of 100 clients: CPU time", renewSessions},
	{"h2load", "h2load", "puts by a client in C", putByH2load},
	{"soak", "soak", "half an hour of reads, writes and compactions", soak},
}, sizeScenarios()...)

// findScale returns one scenario of scale by its name, or those of a group.
func findScale(name string) []scaleScenario {
	return slices.DeleteFunc(slices.Clone(scaleScenarios), func(s scaleScenario) bool { return s.name != name && s.group != name })
}

// figure is one number of a scenario of scale.
type figure struct {
	Name  string  `json:"name"`
	Unit  string  `json:"unit"`
	Value float64 `json:"value"`
}

// Scale is what was measured of one cluster.
type Scale struct {
	Scenario string       `json:"scenario"`
	Kind     harness.Kind `json:"kind"`
	Pair     int          `json:"pair"`
	Figures  []figure     `json:"figures"`
	Growth   []Growth     `json:"growth,omitempty"` // of the scenarios "sizes"
}

// scaleRun is a scenario on one cluster.
type scaleRun struct {
	*env
	config harness.Config // of the cluster
	result *Scale
	factor float64 // of the scenario's own number
	// release is the last release's program; "" to build it.
	release string
	// profiles is the directory for what the memory is made of; "" for none.
	profiles string
	idle     int64         // resident bytes of a member before
	usage    harness.Usage // before
}

// number is how many of n there are to be.
func (s *scaleRun) number(n int) int { return max(1, int(float64(n)*s.factor)) }

func (s *scaleRun) note(name, unit string, value float64) {
	s.result.Figures = append(s.result.Figures, figure{name, unit, value})
}

// noteMemory notes the memory of a member, the median of all, once it has settled.
func (s *scaleRun) noteMemory(ctx context.Context, what string) error {
	if err := wait(ctx, settleTime); err != nil {
		return err
	}
	resident, largest, peak, err := s.resident()
	if err != nil {
		return err
	}
	s.note("resident "+what, "MB", float64(resident)/(1<<20))
	s.note("  of the largest member", "MB", float64(largest)/(1<<20))
	s.note("  since the start", "MB", float64(resident-s.idle)/(1<<20))
	s.note("  most at any time", "MB", float64(peak)/(1<<20))
	if s.profiles == "" || s.cluster.Kind != harness.Latchkey {
		return nil
	}
	return memoryAll(ctx, s.cluster, s.profiles, s.result.Scenario)
}

// resident returns the resident bytes of a member: the median and the largest now,
// and the median of their peaks.
func (s *scaleRun) resident() (now, largest, most int64, err error) {
	_, each, err := s.cluster.Usage()
	if err != nil {
		return 0, 0, 0, err
	}
	var current, peak []float64
	for _, u := range each {
		current = append(current, float64(u.RSS))
		peak = append(peak, float64(u.PeakRSS))
	}
	return int64(median(current)), int64(slices.Max(current)), int64(median(peak)), nil
}

// measureScales measures every scenario of scale on fresh clusters, one at a
// time: the memory of two would not be on the machine together.
func measureScales(ctx context.Context, o *options, r *Report) error {
	for pair := range o.scalePairs() {
		for i, s := range o.scales {
			for j := range o.kinds {
				kind := o.kinds[(j+i+pair)%len(o.kinds)]
				result, err := measureScale(ctx, o, s, kind, pair)
				if result != nil {
					r.Scales = append(r.Scales, result)
				}
				if err != nil {
					return fmt.Errorf("%s on %s: %w", s.name, kind, err)
				}
			}
		}
	}
	return nil
}

// scalePairs is the number of pairs; there are none without scenarios.
func (o *options) scalePairs() int {
	if len(o.scales) == 0 {
		return 0
	}
	return o.pairs
}

func measureScale(ctx context.Context, o *options, s scaleScenario, kind harness.Kind, pair int) (result *Scale, err error) {
	config := harness.Config{Kind: kind, Binary: o.binaries[kind], Members: o.members, Delays: o.delays, Flags: slices.Concat(o.flags[kind], scaleFlags[kind])}
	c, err := harness.Start(ctx, config)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	e, err := openEnv(c, scaleWorkers, o.conns, false, o.duration)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, e.Close()) }()
	run := &scaleRun{env: e, config: config, factor: o.scale, profiles: o.profiles, result: &Scale{Scenario: s.name, Kind: kind, Pair: pair}}
	run.release = o.agent.release
	if run.idle, _, _, err = run.resident(); err != nil {
		return nil, err
	}
	if run.usage, _, err = c.Usage(); err != nil {
		return nil, err
	}
	err = s.fill(ctx, run)
	for _, f := range run.result.Figures {
		progress("pair %d/%d  %-12s %-8s %-30s %10.1f %s", pair+1, o.pairs, s.name, kind, f.Name, f.Value, f.Unit)
	}
	return run.result, err
}

// writeScales prints a row for each figure.
func (r *Report) writeScales(w io.Writer) error {
	if len(r.Scales) == 0 {
		return nil
	}
	fmt.Fprintln(w)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, strings.Join([]string{"scenario", "a member's, or of the whole", "etcd", "latchkey", "ratio"}, "\t"))
	for _, s := range scaleScenarios {
		etcd, latchkey := r.figuresOf(s.name, harness.Etcd), r.figuresOf(s.name, harness.Latchkey)
		for _, name := range etcd.orderedWith(latchkey) {
			e, l := etcd.values[name], latchkey.values[name]
			cells := []string{s.name, name, etcd.text(name), latchkey.text(name), ""}
			if len(e) > 0 && len(l) > 0 && median(e) > 0 {
				cells[4] = fmt.Sprintf("%.2fx", median(l)/median(e))
			}
			fmt.Fprintln(t, strings.Join(cells, "\t"))
		}
	}
	return t.Flush()
}

// figures are those of one scenario on one kind, over the pairs.
type figures struct {
	names  []string // in the order in which they were noted
	units  map[string]string
	values map[string][]float64
}

func (r *Report) figuresOf(scenario string, kind harness.Kind) figures {
	f := figures{units: make(map[string]string), values: make(map[string][]float64)}
	for _, s := range r.Scales {
		if s.Scenario != scenario || s.Kind != kind {
			continue
		}
		for _, one := range s.Figures {
			if len(f.values[one.Name]) == 0 {
				f.names = append(f.names, one.Name)
			}
			f.units[one.Name] = one.Unit
			f.values[one.Name] = append(f.values[one.Name], one.Value)
		}
	}
	return f
}

// orderedWith returns the names of both.
func (f figures) orderedWith(other figures) []string {
	names := slices.Clone(f.names)
	for _, name := range other.names {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

func (f figures) text(name string) string {
	if len(f.values[name]) == 0 {
		return "-"
	}
	v := median(f.values[name])
	if v < 10 {
		return fmt.Sprintf("%.2f %s", v, f.units[name])
	}
	return fmt.Sprintf("%.0f %s", v, f.units[name])
}

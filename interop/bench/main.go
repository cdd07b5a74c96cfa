package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// failoverName is the fault that is measured by default.
const failoverName = "failover"

// options is the command line.
type options struct {
	scenarios []scenario
	scales    []scaleScenario
	faults    []fault
	floor     bool    // each pair also measures the floor
	sizes     []int64 // of the scenario large, in bytes; empty if it is not run
	value     int     // bytes of each value that the scenario large fills in
	kinds     []harness.Kind
	pairs     int
	trials    int
	duration  time.Duration
	clients   int
	conns     int
	rate      int
	members   int
	scale     float64
	flags     map[harness.Kind][]string
	binaries  map[harness.Kind]string // empty for a build of this checkout
	jsonPath  string
	profiles  string
	logs      string
	delays    harness.Delays
	agent     clientOptions
}

func main() {
	if len(os.Args) > 2 && os.Args[1] == floorArg {
		if err := floorMember(os.Args[2:]); err != nil {
			fmt.Fprintln(os.Stderr, "bench:", err)
			os.Exit(1)
		}
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		stop()
		os.Exit(1)
	}
}

// gcPercent lets the load's own garbage collection take little of the cores that the
// servers share with it. A program that uses a client has more in memory than this
// one, and so collects as seldom.
const gcPercent = 800

func run(ctx context.Context, args []string) error {
	debug.SetGCPercent(gcPercent)
	opts, err := parse(args)
	if err != nil {
		if errors.Is(err, flag.ErrHelp) {
			return nil
		}
		return err
	}
	if err := checkLarge(opts); err != nil {
		return err
	}
	report := &Report{
		Machine:  describeMachine(opts.delays),
		Versions: make(map[string]string),
		Command:  "go run ./bench " + strings.Join(args, " "),
		Pairs:    opts.pairs,
		Window:   opts.duration,
	}
	for _, kind := range opts.kinds {
		if report.Versions[string(kind)], err = version(ctx, kind, opts.binaries[kind]); err != nil {
			return err
		}
	}
	err = measureAll(ctx, opts, report)
	if len(report.Runs)+len(report.Failovers)+len(report.Scales)+len(report.Large)+len(report.Clients) > 0 {
		err = errors.Join(err, report.write(os.Stdout))
	}
	if opts.jsonPath != "" {
		err = errors.Join(err, writeJSON(opts.jsonPath, report))
	}
	return err
}

// scenarioNames returns what -scenario accepts.
func scenarioNames() []string {
	var names []string
	for _, g := range groups {
		names = append(names, g.name)
	}
	for _, s := range allScenarios() {
		names = append(names, s.name)
	}
	for _, f := range faults {
		names = append(names, f.name)
	}
	names = append(names, scaleGroup, stressGroup, batchGroup, rateKeysGroup, outboxGroup, largeName, floorName)
	names = append(names, bulkOpsGroup)
	names = append(names, replaceLoadGroup, replaceFullGroup, replaceTimeGroup, tenantsGroup)
	names = append(names, sizesGroup, idleQueuesGroup)
	for _, s := range scaleScenarios {
		names = append(names, s.name)
	}
	names = append(names, groupsGroup, clientsGroup)
	for _, s := range clientScenarios {
		names = append(names, s.name)
	}
	return names
}

func parse(args []string) (*options, error) {
	o := &options{}
	fs := flag.NewFlagSet("bench", flag.ContinueOnError)
	list := fs.String("scenario", groups[0].name+","+failoverName, "`list` of scenarios and groups of them, comma separated")
	only := fs.String("only", "", "measure one `kind` alone: etcd or latchkey")
	fs.IntVar(&o.pairs, "pairs", 10, "pairs of runs")
	fs.IntVar(&o.trials, "trials", 20, "faults a side and client")
	fs.DurationVar(&o.duration, "duration", 5*time.Second, "measured window of a run")
	fs.IntVar(&o.clients, "clients", 0, "concurrent clients; 0 for each scenario's own number")
	fs.IntVar(&o.conns, "conns", 16, "gRPC clients that the concurrent clients share")
	fs.IntVar(&o.rate, "rate", 0, "start so many calls a second whatever the answers; 0 for each client's next after its last")
	fs.IntVar(&o.members, "members", 3, "members of each cluster")
	fs.Float64Var(&o.scale, "scale", 1, "`factor` for the numbers of the scenarios of scale and of clients")
	sizes := fs.String("size", "400", "`list` of sizes for the scenario large, in MiB, comma separated")
	fs.IntVar(&o.value, "value", largeValueBytes, "`bytes` of each value that the scenario large fills in")
	fs.StringVar(&o.logs, "logs", "", "keep the members' logs of the scenario large in this existing `directory`")
	fs.StringVar(&o.jsonPath, "json", "", "write everything measured to this `file`")
	fs.StringVar(&o.profiles, "profile", "", "write profiles of latchkey's members to this `directory`: of the CPU over all scenarios, and of the memory after them")
	cloud := fs.Bool("cloud", false, "the cloud profile: add 2 ms to each sync, and 1 ms to each round trip between members")
	etcdFlags := fs.String("etcd-flags", "", "further server `flags` for etcd")
	ourFlags := fs.String("latchkey-flags", "", "further server `flags` for latchkey")
	binary := fs.String("latchkey", "", "absolute `path` of the server to measure, such as an earlier release; default: a build of this checkout")
	o.agent.addFlags(fs)
	if err := fs.Parse(args); err != nil {
		return nil, err
	}
	if fs.NArg() > 0 {
		return nil, fmt.Errorf("unexpected argument %q: separate the items of a list with commas", fs.Arg(0))
	}
	o.binaries = map[harness.Kind]string{harness.Latchkey: *binary}
	o.flags = map[harness.Kind][]string{
		harness.Etcd:     strings.Fields(*etcdFlags),
		harness.Latchkey: strings.Fields(*ourFlags),
	}
	if *cloud {
		o.delays = harness.Cloud
	}
	if o.profiles != "" {
		o.flags[harness.Latchkey] = append(o.flags[harness.Latchkey], profileFlag)
	}
	switch harness.Kind(*only) {
	case "":
		o.kinds = []harness.Kind{harness.Etcd, harness.Latchkey}
	case harness.Etcd, harness.Latchkey:
		o.kinds = []harness.Kind{harness.Kind(*only)}
	default:
		return nil, fmt.Errorf("-only %q: want etcd or latchkey", *only)
	}
	if err := o.selectScenarios(*list, *sizes); err != nil {
		return nil, err
	}
	if err := o.check(); err != nil {
		return nil, err
	}
	if len(o.scenarios)+len(o.scales)+len(o.faults)+len(o.sizes) == 0 {
		o.kinds = []harness.Kind{harness.Latchkey} // the scenarios of clients need no build of etcd
	}
	return o, nil
}

// check refuses values that are out of range, or that a selected scenario cannot use.
func (o *options) check() error {
	if o.pairs < 1 || o.trials < 1 || o.duration <= 0 || o.conns < 1 || o.members < 1 || o.clients < 0 || o.rate < 0 || o.scale <= 0 {
		return errors.New("counts and durations must be positive")
	}
	if o.floor && o.members != floorMembers {
		return fmt.Errorf("-members %d: the floor is that of %d members", o.members, floorMembers)
	}
	if o.floor && (o.clients > 1 || o.rate > 0) {
		return errors.New("-scenario floor: the floor is that of one caller without pauses, so omit -clients and -rate")
	}
	return o.checkClients()
}

// selectScenarios takes the values of -scenario and -size.
func (o *options) selectScenarios(list, sizes string) error {
	for name := range strings.SplitSeq(list, ",") {
		found, scales := findScenarios(name), findScale(name)
		o.scenarios = append(o.scenarios, found...)
		o.scales = append(o.scales, scales...)
		ofClients := findClientScenarios(name)
		o.agent.scenarios = append(o.agent.scenarios, ofClients...)
		fault := slices.IndexFunc(faults, func(f fault) bool { return f.name == name })
		switch {
		case fault >= 0:
			o.faults = append(o.faults, faults[fault])
		case name == floorName:
			o.floor = true
			o.scenarios = append(o.scenarios, floorScenarios()...)
		case name == largeName:
			parsed, err := parseSizes(sizes)
			if err != nil {
				return err
			}
			o.sizes = parsed
		case len(found)+len(scales)+len(ofClients) == 0:
			return fmt.Errorf("-scenario: no %q; there are %s", name, strings.Join(scenarioNames(), ", "))
		}
	}
	return nil
}

func measureAll(ctx context.Context, o *options, r *Report) error {
	if len(o.scenarios) > 0 {
		for pair := range o.pairs {
			if err := measurePair(ctx, o, r, pair); err != nil {
				return fmt.Errorf("pair %d: %w", pair+1, err)
			}
		}
	}
	if err := measureScales(ctx, o, r); err != nil {
		return err
	}
	if err := measureClients(ctx, o, r); err != nil {
		return err
	}
	for _, f := range o.faults {
		if err := measureFailovers(ctx, o, r, f); err != nil {
			return err
		}
	}
	return measureLarge(ctx, o, r)
}

// startAll starts one fresh cluster of each kind.
func startAll(ctx context.Context, o *options, network bool) (clusters []*harness.Cluster, closeAll func() error, err error) {
	closeAll = func() error {
		var errs []error
		for _, c := range clusters {
			errs = append(errs, c.Close())
		}
		return errors.Join(errs...)
	}
	for _, kind := range o.kinds {
		c, err := harness.Start(ctx, harness.Config{Kind: kind, Binary: o.binaries[kind], Members: o.members, Flags: o.flags[kind], Network: network, Delays: o.delays})
		if err != nil {
			return nil, nil, errors.Join(err, closeAll())
		}
		clusters = append(clusters, c)
	}
	return clusters, closeAll, nil
}

// has reports whether a scenario of the pairs is to be run.
func (o *options) has(name string) bool {
	return slices.ContainsFunc(o.scenarios, func(s scenario) bool { return s.name == name })
}

// pairTime is about how long the scenarios of one pair take.
func (o *options) pairTime() time.Duration {
	var total time.Duration
	if o.floor {
		total += floorFor
	}
	for _, s := range o.scenarios {
		if s.name == idleName {
			total += idleTime(o.duration)
		} else {
			total += time.Duration(len(o.kinds)) * (warmUp + o.duration)
		}
	}
	return total
}

func measurePair(ctx context.Context, o *options, r *Report, pair int) (err error) {
	clusters, closeAll, err := startAll(ctx, o, false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeAll()) }()
	ops := make(map[harness.Kind]int64)
	if o.profiles != "" {
		for _, c := range clusters {
			if c.Kind != harness.Latchkey {
				continue
			}
			profiled := make(chan error, 1)
			go func() { profiled <- profileAll(ctx, c, o.profiles, pair, o.pairTime()) }()
			defer func() { err = errors.Join(err, <-profiled) }()
		}
	}
	if o.has(idleName) {
		if err := measureIdle(ctx, o, r, clusters, pair); err != nil {
			return fmt.Errorf("%s: %w", idleName, err)
		}
	}
	if o.floor {
		f, err := measureFloor(o.delays)
		if err != nil {
			return fmt.Errorf("%s: %w", floorName, err)
		}
		r.Floors = append(r.Floors, f)
		progress("pair %d/%d  %-12s p50 %v", pair+1, o.pairs, floorName, f.P50.Round(time.Microsecond))
	}
	for i, s := range o.scenarios {
		for j := range clusters {
			// A B, then B A: whatever drifts over minutes hits both alike.
			c := clusters[(j+i+pair)%len(clusters)]
			if run, _ := s.on(c.Kind); run == nil {
				continue
			}
			run, err := measureOne(ctx, o, s, c, pair)
			if err != nil {
				return fmt.Errorf("%s on %s: %w", s.name, c.Kind, err)
			}
			ops[c.Kind] += run.Ops
			r.Runs = append(r.Runs, run)
			progress("pair %d/%d  %-12s %-8s %9.0f/s  p50 %v  p99 %v  CPU %v/op, client's %v/op  load %s  errors %d", pair+1, o.pairs,
				s.name, c.Kind, run.Rate(), run.P50.Round(time.Microsecond), run.P99.Round(time.Microsecond),
				run.CPUPerOp().Round(time.Microsecond), run.perOp(run.ClientCPU).Round(time.Microsecond), run.Load, run.Errors)
		}
	}
	return measureMemory(ctx, o, r, clusters, ops, pair)
}

// measureMemory notes what the members hold after everything, and once they have
// had nothing to do for a while.
func measureMemory(ctx context.Context, o *options, r *Report, clusters []*harness.Cluster, ops map[harness.Kind]int64, pair int) error {
	first := len(r.Memory)
	for _, c := range clusters {
		m, err := memoryOf(c, pair)
		if err != nil {
			return err
		}
		m.AfterOps = ops[c.Kind]
		r.Memory = append(r.Memory, m)
	}
	if err := wait(ctx, settleTime); err != nil {
		return err
	}
	for i, c := range clusters {
		_, each, err := c.Usage()
		if err != nil {
			return err
		}
		for _, u := range each {
			r.Memory[first+i].Settled = append(r.Memory[first+i].Settled, u.RSS)
		}
		if o.profiles != "" && c.Kind == harness.Latchkey {
			if err := memoryAll(ctx, c, o.profiles, strconv.Itoa(pair)); err != nil {
				return err
			}
		}
	}
	return nil
}

// memoryOf returns what the members hold now.
func memoryOf(c *harness.Cluster, pair int) (Memory, error) {
	_, each, err := c.Usage()
	if err != nil {
		return Memory{}, err
	}
	m := Memory{Kind: c.Kind, Pair: pair}
	for _, u := range each {
		m.RSS = append(m.RSS, u.RSS)
		m.FileRSS = append(m.FileRSS, u.FileRSS)
		m.PeakRSS = append(m.PeakRSS, u.PeakRSS)
	}
	return m, nil
}

func measureOne(ctx context.Context, o *options, s scenario, c *harness.Cluster, pair int) (*Run, error) {
	workers := s.workers
	if o.clients > 0 && workers > 0 {
		workers = o.clients
	}
	conns := o.conns
	if s.conns > 0 {
		conns = s.conns
	}
	run, ours := s.on(c.Kind)
	if ours && s.shared {
		conns = 1
	}
	e, err := openEnv(c, workers, conns, ours, o.duration)
	if err != nil {
		return nil, err
	}
	e.rate, e.pair = o.rate, pair
	r, err := run(ctx, e)
	if err = errors.Join(err, e.Close()); err != nil {
		return nil, err
	}
	r.Scenario, r.Kind, r.Pair = s.name, c.Kind, pair
	return r, nil
}

func measureFailovers(ctx context.Context, o *options, r *Report, of fault) (err error) {
	clusters, closeAll, err := startAll(ctx, o, of.network)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, closeAll()) }()
	for trial := range o.trials {
		for i := range clusters {
			c := clusters[(i+trial)%len(clusters)]
			for _, p := range witnesses {
				client, err := p.open(c)
				if err != nil {
					return err
				}
				f := Failover{Fault: of.name, Kind: c.Kind, Client: p.name, Trial: trial}
				if err := errors.Join(of.try(ctx, c, client, &f), client.Close()); err != nil {
					return fmt.Errorf("%s of %s through the %s: %w", of.name, c.Kind, p.name, err)
				}
				r.Failovers = append(r.Failovers, f)
				progress("%s %d/%d  %-8s %s: gap %v, of events %v, %d failed", of.name, trial+1, o.trials,
					c.Kind, p.name, f.Gap.Round(time.Millisecond), f.WatchGap.Round(time.Millisecond), f.Failed)
			}
		}
	}
	return nil
}

// version asks the binary itself.
func version(ctx context.Context, kind harness.Kind, path string) (_ string, err error) {
	tool, arg := harness.ToolEtcd, "--version"
	if kind == harness.Latchkey {
		tool = harness.ToolLatchkey
	}
	if path == "" {
		if path, err = harness.Build(ctx, tool); err != nil {
			return "", err
		}
	}
	out, err := exec.CommandContext(ctx, path, arg).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("version of %s: %w\n%s", kind, err, out)
	}
	return oneLine(out), nil
}

func oneLine(output []byte) string {
	return strings.ReplaceAll(strings.TrimSpace(string(output)), "\n", ", ")
}

func writeJSON(path string, r *Report) error {
	data, err := json.MarshalIndent(r, "", "\t")
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	if err := os.WriteFile(path, data, 0o644); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

func progress(format string, args ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", args...)
}

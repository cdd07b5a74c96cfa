package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/internal/release"
	"github.com/latchkey-go/latchkey/interop/harness"
)

// This file compares a batch of the checkout with one of the last release. Each side has its own members, and runs its
// own build of one program as producer, worker and sweeper.

const (
	batchProgram      = "bench/testdata/batchload/main.go"
	sweeperRole  role = "sweeper"
	// batchJoinTime lets the worker take its shards, and the sweeper its key.
	batchJoinTime = 500 * time.Millisecond
)

var batchRoles = []role{producerRole, workerRole, sweeperRole}

// batchSide is the programs of the checkout or of a release.
type batchSide struct {
	name    string
	members harness.Config
	program string
}

// batchCost is what one batch has taken.
type batchCost struct {
	filled, worked, followed time.Duration // since Start
	cpu                      map[role]time.Duration
	traffic                  batchTraffic
}

// batchTraffic is what the members have counted.
type batchTraffic struct{ revisions, writes, bytes float64 }

// compareBatchWithRelease returns a scenario. With backlog, the worker starts only when the batch is filled.
func compareBatchWithRelease(jobs int, backlog bool) func(context.Context, *scaleRun) error {
	var sides []batchSide // built for the first pair
	return func(ctx context.Context, s *scaleRun) (err error) {
		if s.cluster.Kind != harness.Latchkey {
			return nil
		}
		if sides == nil {
			sides, err = buildBatchSides(ctx, s.config, s.release)
		}
		if err != nil {
			return err
		}
		costs := make(map[string]batchCost)
		for i := range sides {
			side := sides[(i+s.result.Pair)%len(sides)] // the sides take turns to go first
			rig := &batchRig{side: side, jobs: s.number(jobs), backlog: backlog}
			costs[side.name], err = rig.run(ctx)
			if err != nil {
				return fmt.Errorf("%s: %w", side.name, err)
			}
		}
		for _, side := range sides {
			costs[side.name].note(s, side.name, float64(s.number(jobs)))
		}
		ours, theirs := costs[checkoutSide], costs[releaseSide]
		s.note("jobs a second, checkout / release", "x", theirs.followed.Seconds()/ours.followed.Seconds())
		s.note("CPU time, release / checkout", "x", theirs.totalCPU().Seconds()/ours.totalCPU().Seconds())
		return nil
	}
}

// buildBatchSides builds the release's member too, if releaseMember is empty.
func buildBatchSides(ctx context.Context, members harness.Config, releaseMember string) ([]batchSide, error) {
	module, err := harness.ModuleDir()
	if err != nil {
		return nil, err
	}
	last := release.Earlier[len(release.Earlier)-1].Commit
	ours := batchSide{name: checkoutSide, members: members, program: filepath.Join(module, "bin", "batchload")}
	theirs := batchSide{name: releaseSide, members: members, program: ours.program + "-" + last}
	theirs.members.Binary = releaseMember
	if releaseMember == "" {
		theirs.members.Binary, err = harness.BuildRelease(ctx, last)
	}
	if err == nil {
		err = harness.BuildProgram(ctx, last, batchProgram, theirs.program)
	}
	if err == nil {
		err = harness.BuildProgram(ctx, "", batchProgram, ours.program)
	}
	if err != nil {
		return nil, err
	}
	return []batchSide{ours, theirs}, nil
}

func (c batchCost) totalCPU() (total time.Duration) {
	for _, used := range c.cpu {
		total += used
	}
	return total
}

func (c batchCost) note(s *scaleRun, side string, jobs float64) {
	microseconds := func(d time.Duration) float64 { return d.Seconds() * 1e6 / jobs }
	s.note(side+": until Start returns", "s", c.filled.Seconds())
	s.note(side+": until the last job", "s", c.worked.Seconds())
	s.note(side+": until the follow-up", "s", c.followed.Seconds())
	s.note(side+": CPU time of a job", "us", microseconds(c.totalCPU()))
	for _, as := range append(batchRoles, serverRole) {
		s.note(side+":   in the "+string(as), "us", microseconds(c.cpu[as]))
	}
	s.note(side+": revisions of 1,000 jobs", "", 1000*c.traffic.revisions/jobs)
	s.note(side+": writes of a job", "", c.traffic.writes/jobs)
	s.note(side+": traffic of a job", "B", c.traffic.bytes/jobs)
}

// batchRig is the members and the programs of one batch.
type batchRig struct {
	side    batchSide
	jobs    int
	backlog bool

	cluster   *harness.Cluster
	processes *processSet
	reports   *os.File // the end of the pipe that the programs write to
	lines     *bufio.Scanner
	events    map[string]time.Time // when each was last reported
}

// run runs the batch on fresh members.
func (r *batchRig) run(ctx context.Context) (_ batchCost, err error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	reader, writer, err := os.Pipe()
	if err != nil {
		return batchCost{}, err
	}
	context.AfterFunc(ctx, func() { _ = errors.Join(reader.Close(), writer.Close()) }) // ends await
	r.reports = writer
	r.lines = bufio.NewScanner(reader)
	r.events = make(map[string]time.Time)

	r.cluster, err = harness.Start(ctx, r.side.members)
	if err != nil {
		return batchCost{}, err
	}
	defer func() { err = errors.Join(err, r.cluster.Close()) }()
	r.processes, err = newProcessSet(fail)
	if err != nil {
		return batchCost{}, err
	}
	defer func() { err = errors.Join(err, r.processes.close()) }()
	cost, err := r.measure(ctx)
	if err != nil {
		return batchCost{}, fmt.Errorf("%w\n%s", err, r.processes.output())
	}
	return cost, nil
}

func (r *batchRig) measure(ctx context.Context) (batchCost, error) {
	producer, err := r.start(ctx, producerRole)
	if err == nil {
		_, err = r.start(ctx, sweeperRole)
	}
	if err == nil && !r.backlog {
		_, err = r.start(ctx, workerRole)
	}
	if err == nil {
		err = wait(ctx, batchJoinTime)
	}
	if err != nil {
		return batchCost{}, err
	}
	before, err := r.used(ctx)
	if err != nil {
		return batchCost{}, err
	}
	began := time.Now()
	if err := r.runBatch(ctx, producer); err != nil {
		return batchCost{}, err
	}
	cost, err := r.used(ctx)
	if err != nil {
		return batchCost{}, err
	}
	cost.filled = r.events["filled"].Sub(began)
	cost.worked = r.events["worked"].Sub(began)
	cost.followed = r.events["followed"].Sub(began)
	for as, used := range before.cpu {
		cost.cpu[as] -= used
	}
	cost.traffic.revisions -= before.traffic.revisions
	cost.traffic.writes -= before.traffic.writes
	cost.traffic.bytes -= before.traffic.bytes
	return cost, nil
}

// runBatch returns when the follow-up has started.
func (r *batchRig) runBatch(ctx context.Context, producer io.Writer) error {
	if _, err := fmt.Fprintln(producer); err != nil {
		return err
	}
	if err := r.await(ctx, "filled"); err != nil {
		return err
	}
	if r.backlog {
		if _, err := r.start(ctx, workerRole); err != nil {
			return err
		}
	}
	return r.await(ctx, "followed")
}

// start starts the program in a role, and returns its standard input when it is ready.
func (r *batchRig) start(ctx context.Context, as role) (io.Writer, error) {
	cmd := exec.Command(r.side.program, strings.Join(r.cluster.Endpoints(), ","), string(as), strconv.Itoa(r.jobs))
	cmd.ExtraFiles = []*os.File{r.reports}
	input, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	if err := r.processes.start(as, cmd); err != nil {
		return nil, err
	}
	delete(r.events, "ready")
	return input, r.await(ctx, "ready")
}

// await notes the times of events until one has been reported.
func (r *batchRig) await(ctx context.Context, event string) error {
	for r.events[event].IsZero() {
		if !r.lines.Scan() {
			return fmt.Errorf("wait for %q: %w", event, errors.Join(context.Cause(ctx), r.lines.Err()))
		}
		r.events[r.lines.Text()] = time.Now()
	}
	return nil
}

// used returns the CPU time and the traffic so far. Every member applies each write, so the furthest one counts.
func (r *batchRig) used(ctx context.Context) (cost batchCost, err error) {
	cost.cpu, err = r.processes.cpu()
	if err != nil {
		return batchCost{}, err
	}
	members, _, err := r.cluster.Usage()
	if err != nil {
		return batchCost{}, err
	}
	cost.cpu[serverRole] = members.CPU
	for _, m := range r.cluster.Members {
		var revision, puts, deletes, received, sent float64
		wanted := metrics{
			"etcd_debugging_mvcc_current_revision":          &revision,
			"etcd_mvcc_put_total":                           &puts,
			"etcd_mvcc_delete_total":                        &deletes,
			"etcd_network_client_grpc_received_bytes_total": &received,
			"etcd_network_client_grpc_sent_bytes_total":     &sent,
		}
		if err := get(ctx, m.ClientURL+"/metrics", wanted.parse); err != nil {
			return batchCost{}, err
		}
		cost.traffic.revisions = max(cost.traffic.revisions, revision)
		cost.traffic.writes = max(cost.traffic.writes, puts+deletes)
		cost.traffic.bytes += received + sent
	}
	return cost, nil
}

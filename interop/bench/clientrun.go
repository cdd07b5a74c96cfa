package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"time"

	"github.com/latchkey-go/latchkey/interop/harness"
)

const clientHandlers = 16

// clientRig is the servers and the scripts of one run.
type clientRig struct {
	programs *clientPrograms
	scenario clientScenario
	language string
	side     clientSide

	processes *processSet
	records   *recordPipe
	cluster   *harness.Cluster // nil for a peer
	address   string           // of the agent, or of Redis
	producers []io.Writer      // their standard inputs
}

// measureClientRun runs a case on one side, with fresh servers.
func measureClientRun(ctx context.Context, programs *clientPrograms, c clientCase, side clientSide) (_ *ClientRun, err error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	rig := &clientRig{programs: programs, scenario: c.scenario, language: c.language, side: side}
	if rig.records, err = newRecordPipe(); err != nil {
		return nil, err
	}
	defer rig.records.close()
	if rig.processes, err = newProcessSet(fail); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("%w\n%s", err, rig.processes.output())
		}
		err = errors.Join(err, rig.close())
	}()
	if err := rig.startServers(ctx); err != nil {
		return nil, err
	}
	if err := rig.startScripts(); err != nil {
		return nil, err
	}
	return rig.measure(ctx)
}

func (r *clientRig) close() error {
	err := r.processes.close()
	if r.cluster != nil {
		err = errors.Join(err, r.cluster.Close())
	}
	return err
}

func (r *clientRig) startServers(ctx context.Context) error {
	addresses, err := harness.ReservePorts(1)
	if err != nil {
		return err
	}
	r.address = addresses[0]
	if r.side.peer {
		return r.startRedis(ctx)
	}
	if r.cluster, err = harness.Start(ctx, r.programs.member); err != nil {
		return err
	}
	agent := exec.Command(r.programs.agents[r.side.name].program, "agent", "--listen="+r.address, "--endpoints="+r.cluster.Endpoints()[0])
	return r.processes.serve(ctx, agentRole, agent, r.address)
}

// startRedis starts a Redis that syncs each write before it responds, as a member does. It takes no snapshots.
func (r *clientRig) startRedis(ctx context.Context) error {
	host, port, err := net.SplitHostPort(r.address)
	if err != nil {
		return err
	}
	redis := exec.Command(r.programs.redis, "--bind", host, "--port", port, "--loglevel", "warning",
		"--appendonly", "yes", "--appendfsync", "always", "--save", "", "--auto-aof-rewrite-percentage", "0")
	return r.processes.serve(ctx, serverRole, redis, r.address)
}

func (r *clientRig) startScripts() error {
	if r.scenario.operation == enqueueOperation {
		if err := r.processes.start(workerRole, r.script("work", clientHandlers)); err != nil {
			return err
		}
	}
	for range r.scenario.processes {
		cmd := r.script(string(r.scenario.operation), r.scenario.callers)
		input, err := cmd.StdinPipe()
		if err != nil {
			return err
		}
		if err := r.processes.start(producerRole, cmd); err != nil {
			return err
		}
		r.producers = append(r.producers, input)
	}
	return nil
}

// script returns a command that follows scripts/protocol.py.
func (r *clientRig) script(task string, concurrency int) *exec.Cmd {
	cmd := r.programs.script(r.language, r.side, r.address, task, strconv.Itoa(concurrency))
	cmd.ExtraFiles = []*os.File{r.records.writer}
	return cmd
}

func (r *clientRig) measure(ctx context.Context) (*ClientRun, error) {
	warmUp := r.scenario.warmUp()
	if _, err := r.perform(ctx, 0, warmUp); err != nil {
		return nil, fmt.Errorf("warm-up: %w", err)
	}
	before, err := r.cpu()
	if err != nil {
		return nil, err
	}
	totalBefore, stealBefore := cpuTimes()
	records, err := r.perform(ctx, warmUp, r.scenario.count)
	if err != nil {
		return nil, err
	}
	total, steal := cpuTimes()
	used, err := r.cpu()
	if err != nil {
		return nil, err
	}
	for as := range used {
		used[as] -= before[as]
	}
	run := &ClientRun{
		Scenario: r.scenario.name,
		Language: r.language,
		Side:     r.side.name,
		Callers:  r.scenario.processes * r.scenario.callers,
		Ops:      len(records) * r.scenario.operation.weight(),
		CPU:      used,
		Steal:    float64(steal-stealBefore) / float64(max(1, total-totalBefore)),
	}
	run.Elapsed, run.P50 = summarize(records)
	return run, nil
}

// perform divides count operations among the producers, and waits until all have run.
func (r *clientRig) perform(ctx context.Context, first, count int) ([]record, error) {
	for i, producer := range r.producers {
		from := first + count*i/len(r.producers)
		to := first + count*(i+1)/len(r.producers)
		if _, err := fmt.Fprintln(producer, from, to, r.scenario.pause.Milliseconds()); err != nil {
			return nil, fmt.Errorf("write to a producer: %w", err)
		}
	}
	return r.records.collect(ctx, first, count)
}

func (r *clientRig) cpu() (map[role]time.Duration, error) {
	used, err := r.processes.cpu()
	if err != nil || r.cluster == nil {
		return used, err
	}
	member, _, err := r.cluster.Usage()
	used[serverRole] = member.CPU
	return used, err
}

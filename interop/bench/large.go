package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// largeName is the scenario that operates a large store. It is in no group.
const largeName = "large"

const (
	// stepTimeout is the limit of a step, and is added again for each GiB.
	stepTimeout = 2 * time.Minute
	// stepTail is how long the writes continue after a step, to show a stall that follows it.
	stepTail     = time.Second
	samplePeriod = 100 * time.Millisecond
	// memoryReserve is the free memory at which a run ends, before the kernel kills an arbitrary process.
	memoryReserve = 512 * mib
)

// parseSizes converts a list of MiB to ascending bytes.
func parseSizes(list string) ([]int64, error) {
	var sizes []int64
	for text := range strings.SplitSeq(list, ",") {
		n, err := strconv.ParseInt(text, 10, 32)
		if err != nil || n < 1 {
			return nil, fmt.Errorf("-size %q: want a positive number of MiB", text)
		}
		sizes = append(sizes, n*mib)
	}
	slices.Sort(sizes)
	return slices.Compact(sizes), nil
}

// checkLarge refuses a run of the scenario that cannot succeed.
func checkLarge(o *options) error {
	if len(o.sizes) == 0 {
		return nil
	}
	if o.members == 2 {
		return errors.New("-members 2: the scenario large kills a member, so it needs 1, or at least 3")
	}
	if o.value < smallValueBytes || o.value > largeValueBytes {
		return fmt.Errorf("-value %d: want %d to %d bytes", o.value, smallValueBytes, largeValueBytes)
	}
	free, err := freeResources()
	if err != nil {
		return err
	}
	return checkFit(slices.Max(o.sizes), o.members, free)
}

// measureLarge runs each size once on each kind, one cluster at a time. A failure ends only its own run.
func measureLarge(ctx context.Context, o *options, r *Report) error {
	var errs []error
	for _, size := range o.sizes {
		for _, kind := range o.kinds {
			result := &Large{Kind: kind, Members: o.members, Size: size, Value: o.value}
			r.Large = append(r.Large, result)
			if err := runLarge(ctx, o, result); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", result.title(), err))
			}
			if ctx.Err() != nil {
				return errors.Join(errs...)
			}
		}
	}
	return errors.Join(errs...)
}

// largeRun takes one cluster through the steps, and observes each.
type largeRun struct {
	store  *largeStore
	client *clientv3.Client // of the writes and the lock
	logs   string           // directory of the members' logs
	limit  time.Duration    // of a step
}

func runLarge(ctx context.Context, o *options, result *Large) (err error) {
	logs, err := os.MkdirTemp(o.logs, fmt.Sprintf("large-%s-%dx%d-", result.Kind, result.Members, result.Size/mib))
	if err != nil {
		return fmt.Errorf("make a directory for logs: %w", err)
	}
	if o.logs == "" {
		defer func() { err = errors.Join(err, os.RemoveAll(logs)) }()
	}
	// etcd's quota counts the whole file, with the history of the writes.
	quota := fmt.Sprint("--quota-backend-bytes=", 2*result.Size+2*gib)
	c, err := harness.Start(ctx, harness.Config{
		Kind: result.Kind, Binary: o.binaries[result.Kind], Members: o.members, Delays: o.delays,
		Flags: append([]string{quota}, o.flags[result.Kind]...), LogDir: logs,
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	client, err := reconnectingClient(c.Endpoints())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	run := &largeRun{
		store: &largeStore{
			cluster: c,
			keys:    int(result.Size / int64(result.Value)),
			value:   largeValue[:result.Value],
			route:   client.SetEndpoints,
		},
		client: client,
		logs:   logs,
		limit:  stepTimeout * time.Duration(1+result.Size/gib),
	}
	return run.steps(ctx, result)
}

// reconnectingClient returns an official client that finds a restarted member at once. With gRPC's default backoff,
// it could return later than a lease ends.
func reconnectingClient(endpoints []string) (*clientv3.Client, error) {
	params := grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: retryPeriod, Multiplier: 1, MaxDelay: retryPeriod},
		MinConnectTimeout: writeTimeout,
	}
	return clientv3.New(clientv3.Config{
		Endpoints:   endpoints,
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(params)},
		Logger:      zap.NewNop(),
	})
}

// steps adds each step to result as it ends.
func (r *largeRun) steps(ctx context.Context, result *Large) error {
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	defer background(ctx, func(ctx context.Context) { abort(awaitLowMemory(ctx)) })()
	progress("%s\n%s", result.title(), stepHeader())
	var errs []error
	for _, step := range largeSteps(result.Members) {
		seen := Step{Name: step.name, Outage: step.outage, Began: time.Now()}
		err := r.observe(ctx, step, &seen)
		if err != nil {
			err = errors.Join(context.Cause(ctx), err)
			seen.Error = err.Error()
			errs = append(errs, fmt.Errorf("%s: %w", step.name, err))
		}
		result.Steps = append(result.Steps, seen)
		progress("%s", seen.row())
		if ctx.Err() != nil || err != nil && step.essential {
			break
		}
	}
	return errors.Join(errs...)
}

// awaitLowMemory returns an error when less than memoryReserve is free, or ctx ends.
func awaitLowMemory(ctx context.Context) error {
	for wait(ctx, samplePeriod) == nil {
		free, err := freeMemory(os.DirFS("/"))
		if err != nil {
			return err
		}
		if free < memoryReserve {
			return fmt.Errorf("stopped with only %d MiB of memory free", free/mib)
		}
	}
	return context.Cause(ctx)
}

// observe runs a step beside the writes and with a lock held. It fills in seen even if the step fails.
func (r *largeRun) observe(ctx context.Context, step largeStep, seen *Step) error {
	before, err := r.totals()
	if err != nil {
		return err
	}
	lock, err := holdLock(ctx, r.client, step.name)
	if err != nil {
		return fmt.Errorf("take the lock: %w", err)
	}
	stopSampling := background(ctx, func(ctx context.Context) { seen.Peak = samplePeak(ctx, r.store.cluster.Members) })
	stopWrites := startWrites(ctx, func(ctx context.Context, key string) error {
		_, err := r.client.Put(ctx, key, largeValue)
		return err
	})

	limited, cancel := context.WithTimeout(ctx, r.limit)
	defer cancel()
	start := time.Now()
	stepErr := step.run(r.store, limited)
	seen.Took = time.Since(start)
	seen.Load = loadAverage()
	_ = wait(ctx, stepTail) // the release reports the end of ctx

	seen.Writes = stopWrites()
	stopSampling()
	var lockErr error
	seen.Lock, lockErr = lock.release(ctx)
	after, err := r.totals()
	if err == nil {
		seen.ServerCPU = after.cpu - before.cpu
		seen.Snapshots = after.snapshots - before.snapshots
	}
	return errors.Join(r.checkRunning(), stepErr, lockErr, err)
}

func (r *largeRun) checkRunning() error {
	for _, m := range r.store.cluster.Members {
		if !m.Running() {
			return fmt.Errorf("%s is not running", m.Name)
		}
	}
	return nil
}

// largeTotals are sums over all members since the cluster's start.
type largeTotals struct {
	cpu       time.Duration
	snapshots int
}

// snapshotMessages are logged by a member that has sent a snapshot to another, or has failed to. The two kinds have
// no metric for that in common.
var snapshotMessages = map[harness.Kind][]string{
	harness.Etcd:     {`"sent database snapshot"`, `"failed to send database snapshot"`},
	harness.Latchkey: {"sent a snapshot", "could not send a snapshot"},
}

func (r *largeRun) totals() (largeTotals, error) {
	c := r.store.cluster
	usage, _, err := c.Usage()
	if err != nil {
		return largeTotals{}, err
	}
	totals := largeTotals{cpu: usage.CPU}
	for _, m := range c.Members {
		log, err := os.ReadFile(filepath.Join(r.logs, m.Name+".log"))
		if err != nil {
			return largeTotals{}, err
		}
		for _, message := range snapshotMessages[c.Kind] {
			totals.snapshots += bytes.Count(log, []byte(message))
		}
	}
	return totals, nil
}

// samplePeak returns the most that any member held until the end of ctx.
func samplePeak(ctx context.Context, members []*harness.Member) Peak {
	var peak Peak
	for wait(ctx, samplePeriod) == nil {
		for _, m := range members {
			u, err := m.Usage()
			if err != nil { // the process is ending
				continue
			}
			peak.Resident = max(peak.Resident, u.RSS)
			peak.Anonymous = max(peak.Anonymous, u.RSS-u.FileRSS)
			peak.File = max(peak.File, u.FileRSS)
		}
	}
	return peak
}

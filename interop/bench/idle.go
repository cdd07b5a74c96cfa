package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"text/tabwriter"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-go/latchkey/interop/harness"
)

// The scenario idle has two runs on each cluster. These are their names in a report.
const (
	idleName      = "idle"
	idleLeaseName = "idle-lease"
)

// idleTime is how long measureIdle takes with windows of a duration.
func idleTime(window time.Duration) time.Duration { return settleTime + window + warmUp + window }

// measureIdle measures fresh clusters that no client is connected to: as they are, and then with one lease each.
func measureIdle(ctx context.Context, o *options, r *Report, clusters []*harness.Cluster, pair int) error {
	if err := wait(ctx, settleTime); err != nil {
		return err
	}
	// The memory comes first, because a run may read the members' metrics, which takes them megabytes.
	for _, c := range clusters {
		m, err := memoryOf(c, pair)
		if err != nil {
			return err
		}
		r.IdleMemory = append(r.IdleMemory, m)
	}
	if err := observeIdle(ctx, o, r, clusters, pair, idleName); err != nil {
		return err
	}
	return measureIdleLease(ctx, o, r, clusters, pair)
}

// measureIdleLease gives each cluster a lease that nobody renews, and revokes it after the run.
func measureIdleLease(ctx context.Context, o *options, r *Report, clusters []*harness.Cluster, pair int) error {
	leases := make([]clientv3.LeaseID, len(clusters))
	for i, c := range clusters {
		err := withClient(c, func(cli *clientv3.Client) error {
			granted, err := cli.Grant(ctx, scaleLeaseTTL)
			if err != nil {
				return err
			}
			leases[i] = granted.ID
			return nil
		})
		if err != nil {
			return fmt.Errorf("grant a lease on %s: %w", c.Kind, err)
		}
	}
	if err := wait(ctx, warmUp); err != nil {
		return err
	}
	if err := observeIdle(ctx, o, r, clusters, pair, idleLeaseName); err != nil {
		return err
	}
	for i, c := range clusters {
		err := withClient(c, func(cli *clientv3.Client) error {
			_, err := cli.Revoke(ctx, leases[i])
			return err
		})
		if err != nil {
			return fmt.Errorf("revoke the lease on %s: %w", c.Kind, err)
		}
	}
	return nil
}

// withClient connects to a cluster only for the time of use.
func withClient(c *harness.Cluster, use func(*clientv3.Client) error) error {
	cli, err := c.Client()
	if err != nil {
		return err
	}
	err = use(cli)
	return errors.Join(err, cli.Close())
}

// observeIdle adds a run for each cluster. All have the same window, so the machine's changes of speed affect them alike.
func observeIdle(ctx context.Context, o *options, r *Report, clusters []*harness.Cluster, pair int, name string) error {
	runs := make([]*Run, len(clusters))
	observers, ctx := errgroup.WithContext(ctx)
	for i, c := range clusters {
		observers.Go(func() error {
			e := &env{cluster: c, pair: pair, duration: o.duration}
			run, err := e.observe(ctx, &window{})
			if err != nil {
				return fmt.Errorf("%s: %w", c.Kind, err)
			}
			run.Scenario = name
			run.Kind = c.Kind
			run.Pair = pair
			runs[i] = run
			return nil
		})
	}
	if err := observers.Wait(); err != nil {
		return err
	}
	for _, run := range runs {
		progress("pair %d/%d  %-12s %-8s CPU %.2f ms/s  load %s", pair+1, o.pairs, name, run.Kind, cpuMillisPerSecond(run), run.Load)
	}
	r.Runs = append(r.Runs, runs...)
	return nil
}

func cpuMillisPerSecond(r *Run) float64 { return 1e3 * r.ServerCPU.Seconds() / r.Window.Seconds() }

// writeIdle prints what idle clusters cost.
func (r *Report) writeIdle(w io.Writer) error {
	if len(r.IdleMemory) == 0 {
		return nil
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "\nidle\tetcd\tlatchkey\tratio\t[95 %]\t")
	writeIdleRow(t, "all members' CPU ms/s", r.idleCPU(idleName))
	writeIdleRow(t, "the same with a lease", r.idleCPU(idleLeaseName))
	writeIdleRow(t, "a member's resident MiB", r.idleMiB(func(m Memory, i int) int64 { return m.RSS[i] }))
	writeIdleRow(t, "the same without mapped files", r.idleMiB(func(m Memory, i int) int64 { return m.RSS[i] - m.FileRSS[i] }))
	return t.Flush()
}

func (r *Report) idleCPU(name string) map[harness.Kind]byPair {
	values := map[harness.Kind]byPair{harness.Etcd: {}, harness.Latchkey: {}}
	for _, run := range r.Runs {
		if run.Scenario == name {
			values[run.Kind][run.Pair] = cpuMillisPerSecond(run)
		}
	}
	return values
}

// idleMiB returns the median of each idle cluster's members.
func (r *Report) idleMiB(bytes func(m Memory, member int) int64) map[harness.Kind]byPair {
	values := map[harness.Kind]byPair{harness.Etcd: {}, harness.Latchkey: {}}
	for _, m := range r.IdleMemory {
		var members []float64
		for i := range m.RSS {
			members = append(members, float64(bytes(m, i))/(1<<20))
		}
		values[m.Kind][m.Pair] = median(members)
	}
	return values
}

func writeIdleRow(w io.Writer, name string, values map[harness.Kind]byPair) {
	etcd, latchkey := values[harness.Etcd], values[harness.Latchkey]
	fmt.Fprintf(w, "%s\t%s\t%s\t%s\t\n", name, etcd.text("%.1f"), latchkey.text("%.1f"), ratioCells(latchkey.over(etcd), "%.3f"))
}

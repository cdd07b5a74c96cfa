package admin

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/clientutil/health"
)

// newHealthCommand is for `health`, by which a supervisor decides whether to restart a member, and for `endpoint
// health`, which also fails on an alarm: a restart does not clear one. With --cluster they are the same.
func newHealthCommand(a *app, alarms bool) *cobra.Command {
	var all bool
	c := &cobra.Command{
		Use:   "health",
		Short: "check the health of each endpoint, or of the cluster",
		Long: `Do a linearizable read on each endpoint, which needs a running member, a leader and a majority. The exit code is
0 if all of them respond and agree on the cluster id and the leader, and 1 otherwise.
An endpoint that demands a login counts as healthy.
With --cluster the exit code is 0 only if every member in the member list has started, serves such a read at one of
its client URLs, responds there with its own id, and has no alarm or expired peer certificate.
Notes on standard error, or fields of the JSON, say how many voters can fail, and name learners and an unfinished
upgrade. They do not affect the exit code: read them before you stop a member.
A learner need not serve the read. If the user may not read a member's status, a note says so.`,
		Example: "  latchkey health\n  latchkey health --cluster --timeout=2s --output=json",
		Args:    cmdutil.Exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			if all {
				return a.healthOfMembers(c.Context())
			}
			return a.healthOfEndpoints(c.Context(), alarms)
		},
	}
	c.Flags().BoolVar(&all, "cluster", false, "check all members and their alarms, not only the endpoints given")
	return a.AddGlobals(c)
}

// healthCheck is one line of the output.
type healthCheck struct {
	endpoint string
	took     time.Duration
	err      error
}

func (a *app) healthOfEndpoints(ctx context.Context, alarms bool) error {
	probes := a.probeAll(ctx, a.Endpoints, requests{read: true, status: alarms || len(a.Endpoints) > 1})
	var checks []healthCheck
	for _, p := range probes {
		check := healthCheck{endpoint: p.endpoint, took: p.took}
		if p.Err != nil && !health.IsRefusal(p.Err) {
			check.err = p.Err
		} else if alarms {
			check.err = health.Reported(p.Status)
		}
		checks = append(checks, check)
	}
	if err := a.Print(healthAnswer(checks, nil)); err != nil {
		return err
	}
	if err := a.checkNotSplit(ctx, statusesOf(probes)); err != nil {
		return err
	}
	return countUnhealthy(checks)
}

// countUnhealthy returns an error with the number of checks that have failed, or nil if none has.
func countUnhealthy(checks []healthCheck) error {
	failed := 0
	for _, c := range checks {
		if c.err != nil {
			failed++
		}
	}
	if failed == 0 {
		return nil
	}
	return fmt.Errorf("%d of %d endpoints are not healthy", failed, len(checks))
}

// probe is the result of asking one endpoint. Its error is that of the read or of the status request.
type probe struct {
	endpoint string
	took     time.Duration
	health.Response
}

// requests says what a probe sends.
type requests struct{ read, status bool }

// healthKey is what is read to see whether a member serves; etcdctl reads the same.
const healthKey = "health"

// probeAll asks all endpoints concurrently. Each has its own client, so that none responds for another.
func (a *app) probeAll(ctx context.Context, endpoints []string, send requests) []probe {
	probes := make([]probe, len(endpoints))
	var asking sync.WaitGroup
	for i, endpoint := range endpoints {
		asking.Go(func() { probes[i] = a.probe(ctx, endpoint, send) })
	}
	asking.Wait()
	return probes
}

func (a *app) probe(ctx context.Context, endpoint string, send requests) probe {
	p := probe{endpoint: endpoint}
	began := time.Now()
	p.Err = a.WithEndpoint(endpoint, func(cl *client.Client) (err error) {
		if send.read {
			if _, err := cl.Get(ctx, healthKey); err != nil && !health.IsRefusal(err) {
				return err
			}
		}
		if send.status {
			p.Status, err = cl.Status(ctx, endpoint)
		}
		return err
	})
	p.took = time.Since(began)
	return p
}

// statusesOf returns the status of each endpoint that has sent one.
func statusesOf(probes []probe) (statuses []client.Status) {
	for _, p := range probes {
		if p.Status.ClusterID != 0 {
			statuses = append(statuses, p.Status)
		}
	}
	return statuses
}

// healthAnswer has a line for each check. summary is nil unless the whole cluster was checked.
func healthAnswer(checks []healthCheck, summary *clusterSummary) cmdutil.Answer {
	type healthJSON struct {
		Endpoint string  `json:"endpoint"`
		Healthy  bool    `json:"healthy"`
		Took     float64 `json:"took_seconds"`
		Error    string  `json:"error,omitempty"`
	}
	object := []healthJSON{}
	t := &cmdutil.Table{Header: []string{"ENDPOINT", "HEALTHY", "TOOK", "ERROR"}}
	for _, c := range checks {
		took := c.took.Round(10 * time.Microsecond)
		object = append(object, healthJSON{c.endpoint, c.err == nil, took.Seconds(), cmdutil.MessageOf(c.err)})
		t.Add(c.endpoint, strconv.FormatBool(c.err == nil), took.String(), cmdutil.MessageOf(c.err))
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, c := range checks {
				if c.err == nil {
					fmt.Fprintf(w, "%s is healthy: took = %v\n", c.endpoint, c.took.Round(10*time.Microsecond))
				} else {
					fmt.Fprintf(w, "%s is unhealthy: %s\n", c.endpoint, cmdutil.MessageOf(c.err))
				}
			}
		},
		Table: t,
		JSON: struct {
			Endpoints []healthJSON `json:"endpoints"`
			*clusterSummary
		}{object, summary},
	}
}

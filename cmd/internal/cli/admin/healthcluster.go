package admin

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/clientutil/health"
)

// clusterCheck is the verdict on the cluster, with what its two output formats need.
type clusterCheck struct {
	grade     health.Grade
	split     error
	summary   clusterSummary
	unchecked []error // of the healthy members that refused to give their status
	members   []memberHealth
	endpoints []healthCheck // of every client URL, and of each member that has none
}

// memberHealth is a member, with the check of its first client URL that is healthy, or else of its first.
type memberHealth struct {
	member client.Member
	check  healthCheck
}

// checkCluster asks every member of the member list at its own client URLs.
func (a *app) checkCluster(ctx context.Context) (clusterCheck, error) {
	var members []client.Member
	err := a.WithClient(func(cl *client.Client) (err error) {
		members, err = cl.Members(ctx)
		return err
	})
	if err != nil {
		return clusterCheck{}, err
	}
	probes := make([][]probe, len(members))
	var asking sync.WaitGroup
	for i, m := range members {
		send := requests{read: !m.Learner, status: true} // a learner refuses a linearizable read
		asking.Go(func() { probes[i] = a.probeAll(ctx, m.ClientURLs, send) })
	}
	asking.Wait()
	out := judgeProbes(members, probes)
	for _, err := range out.unchecked {
		a.Notef("%s", cmdutil.MessageOf(err))
	}
	if out.split == nil {
		out.split = a.checkNotSplit(ctx, statusesOf(slices.Concat(probes...)))
	}
	if out.split != nil {
		out.grade = health.Unhealthy
		out.summary.FailureTolerance = 0
	}
	return out, nil
}

// judgeProbes judges the members, given the probes of the client URLs of each.
func judgeProbes(members []client.Member, probes [][]probe) clusterCheck {
	cluster := health.Cluster{Size: len(members), Now: time.Now()}
	var out clusterCheck
	var observations []health.Observation
	for i, m := range members {
		own := probes[i]
		if len(own) == 0 {
			own = []probe{{Response: health.Response{Err: health.ErrNotAsked}}}
		}
		var checks []healthCheck
		for _, p := range own {
			checks = append(checks, checkOf(cluster, m, p))
		}
		best := max(0, slices.IndexFunc(checks, func(c healthCheck) bool { return c.err == nil }))
		for j, p := range own {
			if checks[best].err == nil && reachedAnAdvertiser(cluster, p, members) {
				checks[j].err = nil
			}
		}
		observations = append(observations, health.Observation{Member: m, Response: own[best].Response})
		out.members = append(out.members, memberHealth{m, checks[best]})
		if len(m.ClientURLs) == 0 {
			checks[0].endpoint = "member " + cmdutil.HexID(m.ID).String()
		}
		out.endpoints = append(out.endpoints, checks...)
	}
	verdict := health.Judge(observations, cluster.Now)
	out.grade = verdict.Grade
	out.split = verdict.Split
	out.summary = summarize(members, verdict)
	for i, d := range verdict.Members {
		if d.Condition == health.Refused {
			out.unchecked = append(out.unchecked, fmt.Errorf("member %s: %w", cmdutil.HexID(members[i].ID), d.Err))
		}
	}
	return out
}

// checkOf judges a member by the probe of one of its URLs.
func checkOf(cluster health.Cluster, m client.Member, p probe) healthCheck {
	check := healthCheck{endpoint: p.endpoint, took: p.took}
	if d := cluster.Diagnose(m, p.Response); !d.Condition.Healthy() {
		check.err = d.Err
	}
	return check
}

// reachedAnAdvertiser reports whether a healthy member that advertises the probe's URL responded there. Beside its own
// URL, each member may advertise that of a load balancer.
func reachedAnAdvertiser(cluster health.Cluster, p probe, members []client.Member) bool {
	return slices.ContainsFunc(members, func(m client.Member) bool {
		return slices.Contains(m.ClientURLs, p.endpoint) && cluster.Diagnose(m, p.Response).Condition == health.Sound
	})
}

// healthOfMembers is `health --cluster`.
func (a *app) healthOfMembers(ctx context.Context) error {
	c, err := a.checkCluster(ctx)
	if err != nil {
		return err
	}
	if err := a.Print(healthAnswer(c.endpoints, &c.summary)); err != nil {
		return err
	}
	a.noteSummary(c.summary)
	if c.split != nil || c.grade == health.Healthy {
		return c.split
	}
	return countUnhealthy(c.endpoints)
}

func newClusterHealthCommand(a *app) *cobra.Command {
	return a.AddGlobals(&cobra.Command{
		Use:   "cluster-health",
		Short: "check the health of each member and of the cluster",
		Long: `The check of latchkey health --cluster, with one line for each member. The cluster is healthy if all members are,
degraded if a majority is, and unhealthy otherwise, or if no member returns the member list. The exit code is 0 only
for a healthy one.`,
		Example: "  latchkey cluster-health",
		Args:    cmdutil.Exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := a.checkCluster(cmd.Context())
			if err != nil {
				return err
			}
			if err := a.Print(clusterHealthAnswer(c.members, c.grade)); err != nil {
				return err
			}
			a.noteUnfinished(c.summary)
			if c.split != nil || c.grade == health.Healthy {
				return c.split
			}
			return fmt.Errorf("cluster is %s", c.grade)
		},
	})
}

func clusterHealthAnswer(states []memberHealth, grade health.Grade) cmdutil.Answer {
	type memberJSON struct {
		ID       cmdutil.HexID `json:"id"`
		Name     string        `json:"name"`
		Healthy  bool          `json:"healthy"`
		Endpoint string        `json:"endpoint"`
		Error    string        `json:"error,omitempty"`
	}
	object := []memberJSON{}
	t := &cmdutil.Table{Header: []string{"ID", "NAME", "HEALTHY", "ENDPOINT", "ERROR"}}
	for _, s := range states {
		id, well := cmdutil.HexID(s.member.ID), s.check.err == nil
		object = append(object, memberJSON{id, s.member.Name, well, s.check.endpoint, cmdutil.MessageOf(s.check.err)})
		t.Add(id.String(), s.member.Name, strconv.FormatBool(well), s.check.endpoint, cmdutil.MessageOf(s.check.err))
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, s := range states {
				if s.check.err == nil {
					fmt.Fprintf(w, "member %s is healthy: got healthy result from %s\n", cmdutil.HexID(s.member.ID), s.check.endpoint)
				} else {
					fmt.Fprintf(w, "member %s is unhealthy: %s\n", cmdutil.HexID(s.member.ID), cmdutil.MessageOf(s.check.err))
				}
			}
			fmt.Fprintf(w, "cluster is %s\n", grade)
		},
		Table: t,
		JSON:  map[string]any{"cluster": grade, "members": object},
	}
}

package recipes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const queueTenantsLong = `List the tenants that have jobs, are paused or have limits of their own. Those with the most jobs come first.

A line has a tenant's name and its numbers of ready, delayed and running jobs, separated by tabs. Those of these fields
that apply follow: oldest= is how long its oldest ready job has waited. max-running=, rate= and burst= are its limits,
and own-limits=true means that they replace the queue's. paused=true is a pause of this tenant.`

func newQueueTenantsCommand(a *app) *cobra.Command {
	var limit int
	c := &cobra.Command{
		Use:   "tenants QUEUE",
		Short: "list the tenants of a queue, the largest first",
		Long:  queueTenantsLong,
		Example: `  latchkey queue tenants exports --output=table
  latchkey queue tenants exports --limit=0 --output=json`,
		Args: oneQueue,
		RunE: func(c *cobra.Command, args []string) error {
			return a.withQueue(c.Context(), args[0], func(q *queue.Queue[[]byte]) error {
				tenants, err := q.Tenants(c.Context())
				if err != nil {
					return err
				}
				sortLargestFirst(tenants)
				return a.Print(tenantsAnswer(cutList(a, tenants, limit), time.Now()))
			})
		},
	}
	c.Flags().IntVar(&limit, "limit", listDefault, "how many are listed at most; 0 for all")
	return a.AddGlobals(c)
}

// sortLargestFirst keeps the order of tenants with equally many jobs.
func sortLargestFirst(tenants []queue.TenantStats) {
	jobs := func(t queue.TenantStats) int { return t.Ready + t.Delayed + t.Running }
	slices.SortStableFunc(tenants, func(a, b queue.TenantStats) int { return cmp.Compare(jobs(b), jobs(a)) })
}

// tenantJSON is a tenant in JSON.
type tenantJSON struct {
	Name      cmdutil.Text `json:"name"`
	Ready     int          `json:"ready"`
	Delayed   int          `json:"delayed"`
	Running   int          `json:"running"`
	Oldest    time.Time    `json:"oldest,omitzero"`
	Limits    limitsJSON   `json:"limits"`
	OwnLimits bool         `json:"own_limits"`
	Paused    bool         `json:"paused"`
}

// line is the simple form of a tenant, without a line break.
func (t tenantJSON) line(now time.Time) string {
	line := fmt.Sprintf("%s\t%d\t%d\t%d", cmdutil.Printable(string(t.Name)), t.Ready, t.Delayed, t.Running)
	line += labeled("oldest", ageText(t.Oldest, now))
	line += labeled("max-running", limitText(t.Limits.Running))
	line += labeled("rate", limitText(t.Limits.PerSecond))
	line += labeled("burst", limitText(t.Limits.Burst))
	if t.OwnLimits {
		line += labeled("own-limits", "true")
	}
	if t.Paused {
		line += labeled("paused", "true")
	}
	return line
}

// ageText returns "" for the zero time. since is from another machine's clock, so it may be after now.
func ageText(since, now time.Time) string {
	if since.IsZero() {
		return ""
	}
	return max(0, now.Sub(since)).Truncate(time.Second).String()
}

func tenantsAnswer(tenants []queue.TenantStats, now time.Time) cmdutil.Answer {
	table := &cmdutil.Table{
		Header: []string{"TENANT", "READY", "DELAYED", "RUNNING", "OLDEST", "MAX RUNNING", "RATE", "BURST", "OWN LIMITS", "PAUSED"},
	}
	out := make([]tenantJSON, 0, len(tenants))
	for _, t := range tenants {
		out = append(out, tenantJSON{
			Name: cmdutil.Text(t.Name), Ready: t.Ready, Delayed: t.Delayed, Running: t.Running, Oldest: t.Oldest.UTC(),
			Limits: limitsJSON(t.Limits), OwnLimits: t.OwnLimits, Paused: t.Paused,
		})
		table.Add(t.Name, strconv.Itoa(t.Ready), strconv.Itoa(t.Delayed), strconv.Itoa(t.Running), ageText(t.Oldest, now),
			limitText(t.Limits.Running), limitText(t.Limits.PerSecond), limitText(t.Limits.Burst),
			strconv.FormatBool(t.OwnLimits), strconv.FormatBool(t.Paused))
	}
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			for _, t := range out {
				fmt.Fprintln(w, t.line(now))
			}
		},
		Table: table,
		JSON:  map[string]any{"tenants": out},
	}
}

// completeTenants makes c complete its flag --tenant with the tenants of the queue in its first argument.
func completeTenants(shared *cmdutil.App, c *cobra.Command) {
	complete := func(c *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(args) == 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return shared.Complete(c, prefix, func(ctx context.Context, cl *client.Client) []string {
			return tenantNames(ctx, cl, args[0])
		}), cobra.ShellCompDirectiveNoFileComp
	}
	_ = c.RegisterFlagCompletionFunc("tenant", complete) // it fails only for a flag that is not there
}

func tenantNames(ctx context.Context, c *client.Client, queueName string) (names []string) {
	q, err := queue.Open[[]byte](ctx, c, queueName, queue.MustExist())
	if err != nil {
		return nil
	}
	tenants, _ := q.Tenants(ctx)
	for _, t := range tenants {
		names = append(names, t.Name)
	}
	return names
}

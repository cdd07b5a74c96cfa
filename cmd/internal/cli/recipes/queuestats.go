package recipes

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/cmdline"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func newQueueStatsCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "stats QUEUE",
		Short: "count jobs and workers",
		Long: `Count jobs and workers. If for five minutes jobs have been due, running, snoozed or waiting for a retry, and none has
succeeded, "stalled" says for how many seconds.

A group is blocked if its job has been failing for a minute. "blocked" counts such groups. The 20 that have been blocked
longest follow, each with its error and the command that buries its job.

If the queue keeps finished jobs (see latchkey queue keep), "finished" counts them, and "keep-age" and "keep-jobs" are
the limits. Packed jobs that have ended together count as one.

"tenant-running", "tenant-rate" and "tenant-burst" are the limits of each tenant (see latchkey queue limit).
"paused-tenants" counts the tenants that are paused. The 20 with the most jobs follow, each with the command that
resumes it.`,
		Example: `  latchkey queue stats mail --output=json`,
		Args:    oneQueue,
		RunE: func(c *cobra.Command, args []string) error {
			return a.withClientAndQueue(c.Context(), args[0], func(cl *client.Client, q *queue.Queue[[]byte]) error {
				st, err := q.Stats(c.Context())
				if err != nil {
					return err
				}
				paused, err := readPausedTenants(c.Context(), q, st, cl.Prefix())
				if err != nil {
					return err
				}
				return a.Print(statsAnswer(st, blockedGroupsOf(st, cl.Prefix(), q.Name()), paused))
			})
		},
	}
	return a.AddGlobals(c)
}

// workerJSON is a worker in JSON.
type workerJSON struct {
	ID          string    `json:"id"`
	Host        string    `json:"host"`
	PID         int       `json:"pid"`
	Concurrency int       `json:"concurrency"`
	Shards      int       `json:"shards"`
	Since       time.Time `json:"since"`
	Abandoned   int       `json:"abandoned,omitempty"`
}

// blockedGroupJSON is a blocked group in JSON.
type blockedGroupJSON struct {
	Group    string    `json:"group"`
	Job      queue.ID  `json:"job"`
	Attempts int       `json:"attempts"`
	Error    string    `json:"error"`
	Since    time.Time `json:"since"`
	Bury     string    `json:"bury"` // the command
}

func blockedGroupsOf(st queue.Stats, namespace, name string) (groups []blockedGroupJSON) {
	for _, g := range st.BlockedGroups {
		groups = append(groups, blockedGroupJSON{
			Group: g.Group, Job: g.Job, Attempts: g.Attempts, Error: g.Error, Since: g.Since.UTC(),
			Bury: cmdline.Latchkey(namespace, "queue bury", name, string(g.Job)),
		})
	}
	return groups
}

// blockedText describes each blocked group in two lines.
func blockedText(groups []blockedGroupJSON) string {
	var text strings.Builder
	for _, g := range groups {
		fmt.Fprintf(&text, "group %q is blocked since %s, after %d attempts: %q\n  %s\n",
			g.Group, g.Since.Format(time.RFC3339), g.Attempts, g.Error, cmdutil.Printable(g.Bury))
	}
	return text.String()
}

// pausedTenantsMax is how many paused tenants stats names.
const pausedTenantsMax = 20

// pausedTenantJSON is a paused tenant in JSON.
type pausedTenantJSON struct {
	Tenant cmdutil.Text `json:"tenant"`
	Ready  int          `json:"ready"`
	Resume cmdutil.Text `json:"resume"` // the command
}

// readPausedTenants returns the paused tenants with the most jobs. It reads nothing if st counts none.
func readPausedTenants(ctx context.Context, q *queue.Queue[[]byte], st queue.Stats, namespace string) (paused []pausedTenantJSON, _ error) {
	if st.PausedTenants == 0 {
		return nil, nil
	}
	tenants, err := q.Tenants(ctx)
	if err != nil {
		return nil, err
	}
	sortLargestFirst(tenants)
	for _, t := range tenants {
		if t.Paused && len(paused) < pausedTenantsMax {
			resume := cmdline.Latchkey(namespace, "queue resume "+cmdline.Flag("tenant", t.Name), q.Name())
			paused = append(paused, pausedTenantJSON{Tenant: cmdutil.Text(t.Name), Ready: t.Ready, Resume: cmdutil.Text(resume)})
		}
	}
	return paused, nil
}

// pausedText describes each paused tenant in two lines.
func pausedText(tenants []pausedTenantJSON) string {
	var text strings.Builder
	for _, t := range tenants {
		fmt.Fprintf(&text, "tenant %q is paused, with %d ready\n  %s\n", t.Tenant, t.Ready, cmdutil.Printable(string(t.Resume)))
	}
	return text.String()
}

// stalledSeconds returns for how long a queue or group has been stalled, or 0.
func stalledSeconds(since time.Time) int64 {
	if since.IsZero() {
		return 0
	}
	return int64(time.Since(since).Seconds())
}

// statsJSON returns the JSON of stats, without the fields that report trouble.
func statsJSON(st queue.Stats) map[string]any {
	workers := make([]workerJSON, 0, len(st.Workers))
	for _, w := range st.Workers {
		workers = append(workers, workerJSON{
			ID: w.ID, Host: w.Host, PID: w.PID, Concurrency: w.Concurrency, Shards: w.Shards, Since: w.Since, Abandoned: w.Abandoned,
		})
	}
	out := map[string]any{
		"ready": st.Ready, "delayed": st.Delayed, "running": st.Running, "dead": st.Dead, "paused": st.Paused,
		"shards": st.Shards, "priorities": st.Priorities, "workers": workers,
		"finished": st.Finished, "keep": keepSetting{st.KeepAge, st.KeepJobs}.toJSON(),
	}
	if !st.Oldest.IsZero() {
		out["oldest"] = st.Oldest.UTC()
	}
	if f := st.Failures; f.Count > 0 {
		out["failures"] = map[string]any{"count": f.Count, "error": f.Error, "job": f.Job, "last": f.Last.UTC()}
	}
	if st.HasTenants {
		out["tenant_limits"] = limitsJSON(st.TenantLimits)
		out["paused_tenant_count"] = st.PausedTenants
	}
	return out
}

func statsAnswer(st queue.Stats, blocked []blockedGroupJSON, paused []pausedTenantJSON) cmdutil.Answer {
	out := statsJSON(st)
	lines := fmt.Sprintf("ready %d\ndelayed %d\nrunning %d\ndead %d\npaused %v\nworkers %d\n",
		st.Ready, st.Delayed, st.Running, st.Dead, st.Paused, len(st.Workers))
	t := &cmdutil.Table{Header: []string{"READY", "DELAYED", "RUNNING", "DEAD", "PAUSED", "WORKERS", "SHARDS"}}
	row := []string{
		fmt.Sprint(st.Ready), fmt.Sprint(st.Delayed), fmt.Sprint(st.Running), fmt.Sprint(st.Dead), fmt.Sprint(st.Paused),
		fmt.Sprint(len(st.Workers)), fmt.Sprint(st.Shards),
	}
	// These come last and only if there are any, so the other lines and columns keep their positions.
	addField := func(name string, value any) {
		lines += fmt.Sprintf("%s %v\n", name, value)
		t.Header = append(t.Header, strings.ToUpper(name))
		row = append(row, fmt.Sprint(value))
	}
	if st.KeepJobs > 0 {
		addField("finished", st.Finished)
		addField("keep-age", st.KeepAge)
		addField("keep-jobs", st.KeepJobs)
	}
	addTrouble := func(name string, n int64) {
		if n > 0 {
			out[name] = n
			addField(name, n)
		}
	}
	addTrouble("expired", st.Expired)
	addTrouble("abandoned", int64(st.Abandoned))
	addTrouble("stalled", stalledSeconds(st.StalledSince))
	addTrouble("blocked", int64(st.BlockedGroupCount))
	if st.TenantLimits.Running > 0 {
		addField("tenant-running", st.TenantLimits.Running)
	}
	if st.TenantLimits.PerSecond > 0 {
		addField("tenant-rate", limitText(st.TenantLimits.PerSecond))
		addField("tenant-burst", st.TenantLimits.Burst)
	}
	if st.PausedTenants > 0 {
		addField("paused-tenants", st.PausedTenants)
	}
	if len(blocked) > 0 {
		out["blocked_groups"] = blocked
		lines += blockedText(blocked)
	}
	if len(paused) > 0 {
		out["paused_tenants"] = paused
		lines += pausedText(paused)
	}
	t.Add(row...)
	return cmdutil.Answer{Simple: func(w *cmdutil.Printer) { fmt.Fprint(w, lines) }, Table: t, JSON: out}
}

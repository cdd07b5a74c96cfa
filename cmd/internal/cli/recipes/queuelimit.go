package recipes

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const queueLimitLong = `Limit each tenant of a queue, in all workers together, and print the limits that result. They also apply to the jobs
that are waiting. Jobs without a tenant have no limits.

A limit that is left out stays as it is, and 0 removes one. Without --running, --rate, --burst or --reset, nothing
changes.

With --tenant, that tenant gets limits of its own. They start from those that apply to it now, and later changes of the
queue's limits do not affect them. --reset gives the tenant the queue's limits again.

Once a queue has had limits or a job with a tenant, releases up to 0.8.0 cannot use it.`

// limitNames are the flags that set a limit.
var limitNames = []string{"running", "rate", "burst"}

// limitFlags are the flags of limit.
type limitFlags struct {
	set    *pflag.FlagSet
	tenant string // empty for the queue's limits
	given  queue.TenantLimits
	reset  bool
}

func newQueueLimitCommand(a *app) *cobra.Command {
	var flags limitFlags
	c := &cobra.Command{
		Use:   "limit QUEUE",
		Short: "limit each tenant's running jobs and rate, or show the limits",
		Long:  queueLimitLong,
		Example: `  latchkey queue limit exports --running=3 --rate=10 --burst=20
  latchkey queue limit exports
  latchkey queue limit exports --running=0 --rate=0         # no limits
  latchkey queue limit exports --tenant=acme --running=20
  latchkey queue limit exports --tenant=acme --reset        # like the others again`,
		Args: oneQueue,
		RunE: func(c *cobra.Command, args []string) error {
			ctx := c.Context()
			if err := flags.check(); err != nil {
				return err
			}
			return a.withQueue(ctx, args[0], func(q *queue.Queue[[]byte]) error {
				if err := flags.store(ctx, q); err != nil {
					return err
				}
				limits, own, err := readLimits(ctx, q, flags.tenant)
				if err != nil {
					return err
				}
				return a.Print(limitsAnswer(flags.tenant, limits, own))
			})
		},
	}
	flags.set = c.Flags()
	flags.set.StringVar(&flags.tenant, "tenant", "", "only the limits of the tenant with this `NAME`")
	flags.set.IntVar(&flags.given.Running, "running", 0, "how many jobs of a tenant run at once; 0 for no limit")
	flags.set.Float64Var(&flags.given.PerSecond, "rate", 0, "how many jobs of a tenant start per second; 0 for no limit")
	flags.set.IntVar(&flags.given.Burst, "burst", 0, "how many of them may start at once within that rate; at least 1 and rate/100")
	flags.set.BoolVar(&flags.reset, "reset", false, "delete the own limits of --tenant, so that the queue's apply")
	return a.AddGlobals(c)
}

// setsLimit reports whether the command line has one of limitNames, with any value.
func (f limitFlags) setsLimit() bool { return slices.ContainsFunc(limitNames, f.set.Changed) }

// check refuses the flags that cannot take effect.
func (f limitFlags) check() error {
	switch {
	case f.reset && f.tenant == "":
		return cmdutil.UsageErrorf("--reset needs --tenant=NAME; --running=0 --rate=0 removes the queue's limits")
	case f.reset && f.setsLimit():
		return cmdutil.UsageErrorf("--reset contradicts --running, --rate and --burst")
	}
	return nil
}

// applyTo returns the limits with those that the flags give.
func (f limitFlags) applyTo(limits queue.TenantLimits) (queue.TenantLimits, error) {
	if f.set.Changed("running") {
		limits.Running = f.given.Running
	}
	if f.set.Changed("rate") {
		limits.PerSecond = f.given.PerSecond
	}
	if f.set.Changed("burst") {
		limits.Burst = f.given.Burst
	}
	if limits.PerSecond > 0 {
		return limits, nil
	}
	if f.given.Burst > 0 {
		return limits, cmdutil.UsageErrorf("--burst has no effect without a rate: give --rate too")
	}
	limits.Burst = 0
	return limits, nil
}

// store makes the change that the flags ask for, if any.
func (f limitFlags) store(ctx context.Context, q *queue.Queue[[]byte]) error {
	if f.reset {
		return q.ResetTenantLimits(ctx, f.tenant)
	}
	if !f.setsLimit() {
		return nil
	}
	current, _, err := readLimits(ctx, q, f.tenant)
	if err != nil {
		return err
	}
	next, err := f.applyTo(current)
	if err != nil {
		return err
	}
	if f.tenant == "" {
		return q.SetTenantLimits(ctx, next)
	}
	return q.LimitTenant(ctx, f.tenant, next)
}

// readLimits returns the limits that apply to a tenant, and whether they are its own. For "" it returns the queue's.
func readLimits(ctx context.Context, q *queue.Queue[[]byte], tenant string) (limits queue.TenantLimits, own bool, err error) {
	st, _, err := q.EstimateCounts(ctx)
	limits, own = st.OwnLimits[tenant]
	if !own {
		limits = st.TenantLimits
	}
	return limits, own, err
}

// limitsJSON is [queue.TenantLimits] in JSON.
type limitsJSON struct {
	Running   int     `json:"running"`
	PerSecond float64 `json:"rate"`
	Burst     int     `json:"burst"`
}

// limitText returns "" for no limit.
func limitText[N int | float64](limit N) string {
	if limit == 0 {
		return ""
	}
	return strconv.FormatFloat(float64(limit), 'f', -1, 64)
}

// limitsAnswer shows the limits of a tenant, or for "" those of the queue.
func limitsAnswer(tenant string, limits queue.TenantLimits, own bool) cmdutil.Answer {
	running := cmp.Or(limitText(limits.Running), "none")
	rate := cmp.Or(limitText(limits.PerSecond), "none")
	burst := cmp.Or(limitText(limits.Burst), "none")
	t := &cmdutil.Table{Header: []string{"RUNNING", "RATE", "BURST"}}
	out := map[string]any{"limits": limitsJSON(limits)}
	if tenant == "" {
		t.Add(running, rate, burst)
		return cmdutil.Answer{Simple: cmdutil.Lines("running %s\nrate %s\nburst %s", running, rate, burst), Table: t, JSON: out}
	}
	t.Header = append(t.Header, "OWN LIMITS")
	t.Add(running, rate, burst, strconv.FormatBool(own))
	out["tenant"] = cmdutil.Text(tenant)
	out["own_limits"] = own
	return cmdutil.Answer{Simple: cmdutil.Lines("running %s\nrate %s\nburst %s\nown-limits %v", running, rate, burst, own), Table: t, JSON: out}
}

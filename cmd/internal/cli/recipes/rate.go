package recipes

import (
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/rate"
)

const rateWaitLong = `Wait for permits of the rate limiter NAME, and take them. Each KEY, such as a tenant, has its own token bucket, which
all scripts and all Go programs that use package rate share. NAME and KEY may be any strings, also empty ones.

Give the same --rate and --burst everywhere: they are not stored, and each caller applies its own. A smaller burst,
such as the default of 1, caps the shared bucket for the other callers too.

It outlasts outages and a full store, and warns of them. Only exit code 0 grants permits.

Exit codes:
  0    the permits were taken
  124  --try found too few permits, or --wait expired first
  1    another error, such as a cluster that is unavailable from the start
  2    invalid command line`

const (
	rateExample = `  latchkey rate wait crm "$tenant" --rate=10 --burst=20 && ./sync.sh "$tenant"
  latchkey rate wait mail example.com --rate=100/m --burst=50 --permits=25 --wait=5m && ./send.sh
  latchkey rate wait pages disk-full --rate=1/15m --try && ./page.sh`

	rateRule = `a positive number of permits a second, or in a period, like "10", "100/m" or "1/15m"`
)

func newRateCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:     "rate",
		Short:   "limit how often all processes together do something",
		Example: rateExample,
		RunE:    cmdutil.RunGroup,
	}
	c.AddCommand(newRateWaitCommand(a))
	return c
}

// rateWaitOptions are the flags of rate wait.
type rateWaitOptions struct {
	rate           string
	burst, permits int
	wait           time.Duration
	try            bool
	bounded        bool // wait or try was given
}

func newRateWaitCommand(a *app) *cobra.Command {
	var o rateWaitOptions
	c := &cobra.Command{
		Use:     "wait NAME KEY --rate=RATE",
		Short:   "wait for permits of a shared rate limit, and take them",
		Long:    rateWaitLong,
		Example: rateExample,
		Args:    cmdutil.Exactly("NAME", "KEY"),
		RunE: func(c *cobra.Command, args []string) error {
			o.bounded = o.try || c.Flags().Changed("wait")
			return a.waited(c.Context(), a.runRateWait(c.Context(), args[0], args[1], o))
		},
	}
	f := c.Flags()
	f.StringVar(&o.rate, "rate", "", "the `RATE` of permits: 10 (a second), 100/m, 5/h, 2/d or 1/15m (required)")
	f.IntVar(&o.burst, "burst", 1, "how many permits an idle key saves up")
	f.IntVar(&o.permits, "permits", 1, "how many permits to take; at most --burst")
	f.DurationVar(&o.wait, "wait", 0, "how long to wait at most; 0 is --try (no limit)")
	f.BoolVar(&o.try, "try", false, "do not wait at all")
	return a.AddGlobals(c)
}

// runRateWait checks the flags, takes the permits and prints them.
func (a *app) runRateWait(ctx context.Context, name, key string, o rateWaitOptions) error {
	limit, valid := parseRate(o.rate)
	switch {
	case o.rate == "":
		return cmdutil.UsageErrorf("--rate is required: give %s", rateRule)
	case !valid:
		return cmdutil.UsageErrorf("--rate %.60q: must be %s", o.rate, rateRule)
	case o.permits > o.burst:
		return cmdutil.UsageErrorf("--permits %d is more than --burst %d, the most that a key can have", o.permits, o.burst)
	}
	return a.WithMember(ctx, func(cl *client.Client) error {
		if err := takePermits(ctx, rate.New(cl, name, limit, o.burst), key, o); err != nil {
			return err
		}
		return a.Print(cmdutil.Answer{
			Simple: cmdutil.Lines("OK"),
			JSON: struct {
				Name    cmdutil.Text `json:"name"`
				Key     cmdutil.Text `json:"key"`
				Permits int          `json:"permits"`
			}{cmdutil.Text(name), cmdutil.Text(key), o.permits},
		})
	})
}

// takePermits takes permits within --try and --wait. It uses no waitLimit, because the limiter needs the real deadline:
// otherwise it would reserve permits that come too late, and they would be lost to all callers.
func takePermits(ctx context.Context, limiter *rate.Limiter, key string, o rateWaitOptions) error {
	if !o.bounded {
		return limiter.WaitN(ctx, key, o.permits)
	}
	waiting, cancel := context.WithTimeout(ctx, o.wait)
	defer cancel()
	err := limiter.AllowN(ctx, key, o.permits) // it has --timeout, so the shortest wait gets what is free
	if o.wait == 0 && errors.Is(err, rate.ErrLimited) {
		return cmdutil.ExitCode{Code: cmdutil.ExitNotAcquired, Err: err}
	}
	if o.wait == 0 || !delaysPermits(err) {
		return err
	}
	if waiting.Err() == nil {
		err = limiter.WaitN(waiting, key, o.permits)
		if err == nil || waiting.Err() == nil {
			return err
		}
		err = limiter.AllowN(ctx, key, o.permits) // its error names the present obstacle
	}
	if delaysPermits(err) {
		return &expiredError{o.wait, err}
	}
	return err
}

// delaysPermits reports whether waiting can resolve an error of Allow.
func delaysPermits(err error) bool { return errors.Is(err, rate.ErrLimited) || client.IsTransient(err) }

// parseRate reads a number of permits a second, or a number, a slash, and a duration or its unit.
func parseRate(text string) (limit rate.Limit, valid bool) {
	number, per, hasPeriod := strings.Cut(text, "/")
	permits, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	if err != nil {
		return 0, false
	}
	per = strings.TrimSpace(per)
	switch {
	case !hasPeriod:
		per = "1s"
	case slices.Contains([]string{"s", "m", "h", "d"}, per):
		per = "1" + per
	}
	period, err := cmdutil.ParseDuration(per)
	if err != nil || period <= 0 {
		return 0, false
	}
	perSecond := permits / period.Seconds()
	return rate.Limit(perSecond), perSecond > 0 && !math.IsInf(perSecond, 0)
}

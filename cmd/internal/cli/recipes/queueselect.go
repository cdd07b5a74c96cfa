package recipes

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const selectorsLong = `A job must match all of --error, --group, --tenant, --since and --until. The last two take a time, such as
"2026-01-02 15:04", or a duration ago, such as 1h. They apply to when a job has died or finished, or else to when it
was enqueued.`

// selectorNames are the flags that narrow a selection of jobs.
var selectorNames = []string{"state", "group", "tenant", "error", "since", "until"}

// jobStates are the values of --state.
var jobStates = []string{
	string(queue.Ready), string(queue.Delayed), string(queue.Running), string(queue.Dead),
	string(queue.Finished), string(queue.Succeeded), string(queue.Canceled), string(queue.Replaced), string(queue.Expired),
}

// selectors are the flags with which list, dead, redrive, reschedule and purge select jobs.
type selectors struct {
	state, group, tenant, errorText, since, until string
	count                                         bool
}

// bind adds all flags but --state.
func (s *selectors) bind(c *cobra.Command) {
	f := c.Flags()
	f.StringVar(&s.group, "group", "", "only the jobs of this group")
	f.StringVar(&s.tenant, "tenant", "", "only the jobs of the tenant with this `NAME`")
	f.StringVar(&s.errorText, "error", "", "only the jobs whose last error contains this `TEXT`")
	f.StringVar(&s.since, "since", "", "only the jobs from this `TIME` on, or from this long ago")
	f.StringVar(&s.until, "until", "", "only the jobs before this `TIME`, or before this long ago")
	f.BoolVar(&s.count, "count", false, "only print how many jobs match, and change nothing")
}

// bindWithState adds all flags.
func (s *selectors) bindWithState(c *cobra.Command) {
	c.Flags().StringVar(&s.state, "state", "", "ready, delayed, running, dead, or finished: done (or succeeded), canceled, replaced, expired")
	// It fails only for a flag that is not there.
	_ = c.RegisterFlagCompletionFunc("state", cobra.FixedCompletions(jobStates, cobra.ShellCompDirectiveNoFileComp))
	s.bind(c)
}

// filter returns what the flags select.
func (s *selectors) filter(now time.Time) (f queue.Filter, err error) {
	state := strings.ToLower(s.state)
	if state == "succeeded" { // as the console shows it, and Go names it
		state = string(queue.Succeeded)
	}
	if state != "" && !slices.Contains(jobStates, state) {
		return f, cmdutil.UsageErrorf("--state %q: choose one of %s", s.state, strings.Join(jobStates, ", "))
	}
	f = queue.Filter{State: queue.State(state), Group: s.group, Tenant: s.tenant, Error: s.errorText}
	if f.Since, err = timeLimit("since", s.since, now); err != nil {
		return f, err
	}
	if f.Until, err = timeLimit("until", s.until, now); err != nil {
		return f, err
	}
	if !f.Until.IsZero() && !f.Since.Before(f.Until) {
		return f, cmdutil.UsageErrorf("--since %s must be earlier than --until %s", s.since, s.until)
	}
	return f, nil
}

// timeLimit reads --since or --until. Without the flag it returns the zero time, which is no limit to a filter.
func timeLimit(flag, text string, now time.Time) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	limit, err := cmdutil.ParseTimeOrAgo(flag, text, now)
	if err == nil && limit.IsZero() {
		return limit, cmdutil.UsageErrorf("--%s %s is a time that was not set: give a later one, or leave the flag out", flag, text)
	}
	return limit, err
}

// letterSelection is some dead letters: those with the ids, or without ids those that match the filter.
type letterSelection struct {
	ids    []string
	filter queue.Filter
}

// letters returns the selection of a command that takes either IDs or selectors.
func (s *selectors) letters(c *cobra.Command, ids []string) (letterSelection, error) {
	if len(ids) > 0 {
		return letterSelection{ids: ids}, cmdutil.RefuseBeside(c.Flags(), "an ID argument", selectorNames...)
	}
	filter, err := s.filter(time.Now())
	filter.State = queue.Dead
	return letterSelection{filter: filter}, err
}

// read returns the letters. Of those that a filter selects, it returns all or, if limit is not 0, up to one more than that.
func (l letterSelection) read(ctx context.Context, q *queue.Queue[[]byte], limit int) ([]queue.Info, error) {
	if len(l.ids) > 0 {
		return deadJobs(ctx, q, l.ids)
	}
	return readJobs(ctx, q, l.filter, limit)
}

func (l letterSelection) count(ctx context.Context, q *queue.Queue[[]byte]) (int, error) {
	if len(l.ids) > 0 {
		letters, err := deadJobs(ctx, q, l.ids)
		return len(letters), err
	}
	return countJobs(ctx, q, l.filter, anyJob)
}

// readJobs returns the jobs that match: all or, if limit is not 0, up to one more than that.
func readJobs(ctx context.Context, q *queue.Queue[[]byte], filter queue.Filter, limit int) ([]queue.Info, error) {
	if limit > 0 {
		filter.Limit = limit + 1
	}
	return collect(q.Items(ctx, filter), limit)
}

func anyJob(queue.Info) bool { return true }

// countJobs counts the jobs that match the filter, and for which counts returns true.
func countJobs(ctx context.Context, q *queue.Queue[[]byte], filter queue.Filter, counts func(queue.Info) bool) (n int, _ error) {
	for job, err := range q.Items(ctx, filter) {
		if err != nil {
			return 0, err
		}
		if counts(job) {
			n++
		}
	}
	return n, nil
}

// printMatches prints the result of --count.
func (a *app) printMatches(n int, err error) error { return a.printCount("count", n, err) }

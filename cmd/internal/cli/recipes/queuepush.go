package recipes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// pushFlags are the flags of push.
type pushFlags struct {
	delay, ttl    time.Duration
	timeout       time.Duration
	group, unique string
	tenant        string
	until         string
	replace       bool
	priority      int
	attempts      int
	lines         bool
	kubernetes    bool
}

// untilValues has the values of --until.
var untilValues = map[string]queue.Until{"done": queue.Done(), "start": queue.Start()}

// check refuses the flags that cannot take effect. untilGiven reports whether the command line has --until.
func (f pushFlags) check(untilGiven bool) error {
	_, known := untilValues[strings.ToLower(f.until)]
	switch {
	case f.ttl > 0 && f.delay >= f.ttl:
		return cmdutil.UsageErrorf("--delay %v and --ttl %v contradict each other: the TTL drops the job before it is due", f.delay, f.ttl)
	case f.tenant != "" && f.group != "":
		return cmdutil.UsageErrorf("--tenant and --group contradict each other: a tenant's jobs have no order, and a group's take no turns")
	case !known:
		return cmdutil.UsageErrorf("--until %q: choose done or start", f.until)
	case f.replace && f.unique == "":
		return cmdutil.UsageErrorf("--replace needs --unique=KEY, which names the job to replace")
	case untilGiven && f.unique == "":
		return cmdutil.UsageErrorf("--until needs --unique=KEY, which names the key to free")
	}
	return nil
}

// explain adds what to do about an error of Enqueue. Without --replace, a duplicate's error ends with the other job's ID,
// which scripts read.
func (f pushFlags) explain(err error) error {
	switch {
	case f.replace && errors.Is(err, client.ErrUncertain):
		return cmdutil.Uncertain(err, "it is safe to repeat the command, although a job that has started meanwhile then runs again")
	case f.replace && errors.Is(err, queue.ErrDuplicate):
		return fmt.Errorf("%w: a program has enqueued that job with a window, and --replace cannot take its key before the window ends", err)
	}
	return err
}

// streams reports whether lines are enqueued as they arrive. With --unique, the input must prove to be one job first.
func (f pushFlags) streams() bool { return f.lines && f.unique == "" }

func (f pushFlags) options() (opts []queue.EnqueueOption) {
	if f.delay > 0 {
		opts = append(opts, queue.Delay(f.delay))
	}
	if f.group != "" {
		opts = append(opts, queue.Group(f.group))
	}
	if f.tenant != "" {
		opts = append(opts, queue.Tenant(f.tenant))
	}
	if f.unique != "" {
		opts = append(opts, queue.Unique(f.unique, untilValues[strings.ToLower(f.until)]))
	}
	if f.replace {
		opts = append(opts, queue.Replace())
	}
	return append(opts, queue.Priority(f.priority), queue.Attempts(f.attempts), queue.TTL(f.ttl), queue.Timeout(f.timeout))
}

const queuePushLong = `Put jobs into a queue, each of them durable when its id is printed. With - or without a JOB, the standard input is one
job, byte for byte; otherwise it is not read. With --lines, each line of it that is not blank is a job, and is enqueued
as soon as it has been read. The command stops at the first line that fails, and says which lines it has stored.

--unique gives one job a key, and the push fails while another job holds that key. With --replace, that job is canceled
instead, in the same transaction, and the new job gets a new id. A job that runs is stopped too. To let it finish, push
each job with --until=start; with a --group as well, the next job waits for it.

--tenant says whose jobs they are. Tenants take turns, so one tenant's backlog does not hold back the others. After a
queue's first tenant, releases up to 0.8.0 cannot use the queue, so the push fails while one of their workers runs.`

func newQueuePushCommand(a *app) *cobra.Command {
	var flags pushFlags
	c := &cobra.Command{
		Use:   "push QUEUE [JOB|-]...",
		Short: "put jobs into a queue, creating it if necessary",
		Long:  queuePushLong,
		Example: `  latchkey queue push mail '{"to":"ada"}' '{"to":"bob"}'
  latchkey queue push reports --delay=1h --unique=monthly <report.json
  latchkey queue push urls --lines <urls.txt
  latchkey queue push exports invoices --tenant=acme

  # Add a reminder, or move it. "latchkey queue cancel reminders --unique=user-7" removes it.
  latchkey queue push reminders '{"user":7}' --unique=user-7 --replace --delay=24h

  # Debounce: run 5s after the last push. Pushes during a run cause one more run.
  latchkey queue push index doc-7 --unique=doc-7 --replace --until=start --group=doc-7 --delay=5s`,
		Args: someOf(0),
		RunE: func(c *cobra.Command, args []string) error {
			if err := flags.check(c.Flags().Changed("until")); err != nil {
				return err
			}
			jobs, err := a.jobsOf(c.Context(), args[1:], flags)
			if err != nil {
				return err
			}
			opts := beside(flags.kubernetes)
			if flags.priority > 0 { // a new queue would have one priority, for good
				opts = append(opts, queue.MustExist())
			}
			err = a.openQueue(c.Context(), args[0], opts, func(q *queue.Queue[[]byte]) error {
				return a.push(c.Context(), q, jobs, flags)
			})
			if flags.priority > 0 && errors.Is(err, queue.ErrNoQueue) {
				return fmt.Errorf("%w: --priority %d needs a queue from latchkey queue create --priorities", err, flags.priority)
			}
			return err
		},
	}
	f := c.Flags()
	f.DurationVar(&flags.delay, "delay", 0, "how long the jobs wait first")
	cmdutil.TTLVar(f, &flags.ttl, 0, "drop them if they were not started by then (no limit)")
	f.DurationVar(&flags.timeout, "job-timeout", 0, "how long each run of the job may take (the worker's setting)")
	f.StringVar(&flags.group, "group", "", "jobs of a group run one after the other, in order")
	f.StringVar(&flags.tenant, "tenant", "", "the `NAME` of the tenant whose jobs they are; tenants take turns")
	f.StringVar(&flags.unique, "unique", "", "refuse the job while one with this key is in the queue")
	f.BoolVar(&flags.replace, "replace", false, "cancel the job that holds the key of --unique, and take the key")
	f.StringVar(&flags.until, "until", "done", "when the job frees the key of --unique: done or start")
	f.IntVar(&flags.priority, "priority", 0, "priority of the jobs; 0 runs first")
	f.IntVar(&flags.attempts, "attempts", 0, "how often it may fail (the worker's setting)")
	f.BoolVar(&flags.lines, "lines", false, "each line of the standard input is a job")
	f.BoolVar(&flags.kubernetes, "beside-kubernetes", false, "create it even in a cluster that Kubernetes uses")
	_ = c.RegisterFlagCompletionFunc("until", cobra.FixedCompletions([]string{"done", "start"}, cobra.ShellCompDirectiveNoFileComp))
	return a.AddGlobals(c)
}

// jobsOf returns the jobs that the arguments stand for; none if they are lines that are enqueued as they arrive.
func (a *app) jobsOf(ctx context.Context, args []string, flags pushFlags) (jobs [][]byte, err error) {
	if len(args) == 0 {
		args = []string{cmdutil.StdinArg}
	}
	switch {
	case flags.lines && (len(args) > 1 || args[0] != cmdutil.StdinArg):
		return nil, cmdutil.UsageErrorf("--lines reads the jobs from standard input, and contradicts a JOB argument")
	case flags.streams():
		return nil, nil
	case flags.lines:
		err = a.EachRecord(ctx, cmdutil.ValueBytesMax, func(line cmdutil.InputLine) error {
			if len(jobs) > 0 {
				return cmdutil.UsageErrorf("--unique is for one job, and --lines has found a second")
			}
			jobs = append(jobs, line.Text)
			return nil
		})
		return jobs, err
	case flags.unique != "" && len(args) > 1:
		return nil, cmdutil.UsageErrorf("--unique is for one job, not %d", len(args))
	}
	for _, arg := range args {
		job, err := a.Payload(ctx, arg, "job")
		if err != nil {
			return nil, err
		}
		jobs = append(jobs, job)
	}
	return jobs, nil
}

// push enqueues the jobs or, with --lines, the lines of the standard input.
func (a *app) push(ctx context.Context, q *queue.Queue[[]byte], jobs [][]byte, flags pushFlags) error {
	if flags.streams() {
		return a.pushLines(ctx, q, flags.options())
	}
	for _, job := range jobs {
		id, err := q.Enqueue(ctx, job, flags.options()...)
		if err != nil {
			return flags.explain(err)
		}
		if err := a.Print(jobIDAnswer(id)); err != nil {
			return err
		}
	}
	return nil
}

func jobIDAnswer(id queue.ID) cmdutil.Answer {
	return cmdutil.Answer{Simple: cmdutil.Lines("%s", id), JSON: map[string]any{"id": id}}
}

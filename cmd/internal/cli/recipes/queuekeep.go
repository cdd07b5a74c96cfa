package recipes

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const queueKeepLong = `Make a queue keep a record of about its last --jobs finished jobs, each for at most --age, and print the setting. A job
is finished when it has succeeded, expired, or was canceled or replaced. "queue get" and "queue list --state=finished"
show the record. It is off by default: it costs CPU time, and keeps payloads after their jobs have ended.

A limit that is left out stays as it is. If the record was off, that is 24h or 10000 jobs. Without flags, nothing
changes. --age=0 --jobs=0 turns the record off, and deletes it.`

// keepDefault has the limits that a flag does not set when the record is turned on.
var keepDefault = keepSetting{age: 24 * time.Hour, jobs: 10_000}

// keepSetting is the limits of a queue's record. It is zero if the record is off.
type keepSetting struct {
	age  time.Duration
	jobs int
}

func newQueueKeepCommand(a *app) *cobra.Command {
	var given keepSetting
	c := &cobra.Command{
		Use:   "keep QUEUE",
		Short: "keep a record of finished jobs, or show that setting",
		Long:  queueKeepLong,
		Example: `  latchkey queue keep mail --age=24h --jobs=10000
  latchkey queue keep mail
  latchkey queue keep mail --age=0 --jobs=0   # off`,
		Args: oneQueue,
		RunE: func(c *cobra.Command, args []string) error {
			zeroAge := c.Flags().Changed("age") && given.age == 0
			zeroJobs := c.Flags().Changed("jobs") && given.jobs == 0
			if zeroAge != zeroJobs {
				return cmdutil.UsageErrorf("--age and --jobs must be more than 0, except that --age=0 --jobs=0 turns the record off and deletes it")
			}
			return a.withQueue(c.Context(), args[0], func(q *queue.Queue[[]byte]) error {
				if zeroAge {
					return a.storeKeep(c.Context(), q, keepSetting{})
				}
				return a.changeKeep(c.Context(), q, given)
			})
		},
	}
	c.Flags().DurationVar(&given.age, "age", 0, "how long a finished job is kept at most")
	c.Flags().IntVar(&given.jobs, "jobs", 0, "about how many finished jobs are kept")
	return a.AddGlobals(c)
}

// changeKeep stores the limits that are not zero, if any, and prints the setting.
func (a *app) changeKeep(ctx context.Context, q *queue.Queue[[]byte], given keepSetting) error {
	st, err := q.Stats(ctx)
	if err != nil {
		return err
	}
	if given == (keepSetting{}) {
		return a.Print(keepAnswer(keepSetting{st.KeepAge, st.KeepJobs}))
	}
	return a.storeKeep(ctx, q, keepSetting{
		age:  cmp.Or(given.age, st.KeepAge, keepDefault.age),
		jobs: cmp.Or(given.jobs, st.KeepJobs, keepDefault.jobs),
	})
}

func (a *app) storeKeep(ctx context.Context, q *queue.Queue[[]byte], s keepSetting) error {
	if err := q.KeepFinished(ctx, s.age, s.jobs); err != nil {
		return err
	}
	s.age = s.age.Truncate(time.Second) // as it is stored
	return a.Print(keepAnswer(s))
}

// keepJSON is a keepSetting in JSON.
type keepJSON struct {
	Seconds int64 `json:"age_seconds"`
	Jobs    int   `json:"jobs"`
}

func (s keepSetting) toJSON() keepJSON { return keepJSON{int64(s.age / time.Second), s.jobs} }

func keepAnswer(s keepSetting) cmdutil.Answer {
	if s == (keepSetting{}) {
		return cmdutil.Answer{Simple: cmdutil.Lines("off"), JSON: s.toJSON()}
	}
	t := &cmdutil.Table{Header: []string{"AGE", "JOBS"}}
	t.Add(s.age.String(), fmt.Sprint(s.jobs))
	return cmdutil.Answer{Simple: cmdutil.Lines("age %v\njobs %d", s.age, s.jobs), Table: t, JSON: s.toJSON()}
}

package recipes

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func newQueueGetCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "get QUEUE ID",
		Short: "show a job or dead letter, with its last failed attempts",
		Example: `  latchkey queue get mail 0003-00-000000000000002a-8f14e45f-000000000001
  latchkey queue get mail 8f14e45f-1   # the short ID that the console shows`,
		Args: cmdutil.Exactly("QUEUE", "ID"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.withClientAndQueue(c.Context(), args[0], func(cl *client.Client, q *queue.Queue[[]byte]) error {
				jobs, err := findJobs(c.Context(), q, args[1:])
				if err != nil {
					return err
				}
				if err := a.Print(jobAnswer(jobs[0])); err != nil {
					return err
				}
				a.noteBatchesOf(c.Context(), cl, jobs)
				return nil
			})
		},
	}
	return a.AddGlobals(c)
}

// attemptJSON is a failed attempt in JSON.
type attemptJSON struct {
	Started time.Time `json:"started"`
	Seconds float64   `json:"seconds"`
	Worker  string    `json:"worker"`
	Error   string    `json:"error"`
}

// jobAnswer is the job as in a list, followed by its failed attempts.
func jobAnswer(in queue.Info) cmdutil.Answer {
	var history []attemptJSON
	for _, a := range in.History {
		history = append(history, attemptJSON{a.Started.UTC(), a.Took.Seconds(), a.Worker, a.Error})
	}
	list := jobsAnswer([]queue.Info{in})
	return cmdutil.Answer{
		Simple: func(w *cmdutil.Printer) {
			list.Simple(w)
			for _, a := range history {
				fmt.Fprintf(w, "%s\t%s\t%s\n", a.Started.Format(time.RFC3339), cmdutil.Printable(a.Worker), cmdutil.Printable(a.Error))
			}
		},
		Table: list.Table,
		JSON: struct {
			jobJSON
			History []attemptJSON `json:"history,omitempty"`
		}{jobOf(in), history},
	}
}

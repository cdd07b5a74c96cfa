package recipes

import (
	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

func newQueueBuryCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:   "bury QUEUE ID...",
		Short: "make jobs dead letters, so that their groups go on",
		Long: `Make jobs dead letters, so that the later jobs of their groups run. "queue stats" lists the groups that a failing job
blocks. A job that runs is stopped. A job that is a dead letter already stays one.

"queue redrive" puts a buried job back, behind the jobs that its group has by then.`,
		Example: `  latchkey queue bury mail 0003-00-000000000000002a-8f14e45f-000000000001
  latchkey queue bury mail 8f14e45f-1   # the short ID that the console shows`,
		Args: someOf(1),
		RunE: func(c *cobra.Command, args []string) error {
			return a.withQueue(c.Context(), args[0], func(q *queue.Queue[[]byte]) error {
				return a.changeJobs(c.Context(), q, args[1:], "buried", q.Bury)
			})
		},
	}
	return a.AddGlobals(c)
}

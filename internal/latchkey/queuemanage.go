package latchkey

import (
	"bytes"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func newQueueNamesCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:     "names",
		Short:   "list the queues",
		Example: `  latchkey queue names`,
		Args: func(c *cobra.Command, args []string) error {
			if len(args) > 0 {
				return usageErrorf("%s takes no arguments", c.CommandPath())
			}
			return nil
		},
		RunE: func(c *cobra.Command, _ []string) error {
			return a.withClient(func(cl *client.Client) error {
				names, err := queue.List(c.Context(), cl)
				if err != nil {
					return err
				}
				return a.print(answer{
					simple: func(w *bytes.Buffer) {
						for _, name := range names {
							fmt.Fprintln(w, printable(name))
						}
					},
					json: map[string]any{"queues": append([]string{}, names...)},
				})
			})
		},
	}
	return a.addGlobals(c)
}

func newQueueDeleteCommand(a *app) *cobra.Command {
	c := &cobra.Command{
		Use:     "delete QUEUE",
		Short:   "delete a queue that has no workers, with all its jobs",
		Example: `  latchkey queue delete mail`,
		Args:    oneQueue,
		RunE: func(c *cobra.Command, args []string) error {
			return a.withClient(func(cl *client.Client) error {
				return a.printCount("deleted", 1, queue.Delete(c.Context(), cl, args[0]))
			})
		},
	}
	return a.addGlobals(c)
}

func newQueueRescheduleCommand(a *app) *cobra.Command {
	var delay time.Duration
	c := &cobra.Command{
		Use:   "reschedule QUEUE ID...",
		Short: "let waiting jobs run now, or after a delay",
		Example: `  latchkey queue reschedule mail 0003-00-000000000000002a-8f14e45f-000000000001
  latchkey queue reschedule mail 0003-00-000000000000002a-8f14e45f-000000000001 --delay=1h`,
		Args: someOf(1),
		RunE: func(c *cobra.Command, args []string) error {
			if delay < 0 {
				return usageErrorf("--delay %v must not be negative", delay)
			}
			return a.withQueue(c.Context(), args[0], func(q *queue.Queue[[]byte]) error {
				for _, id := range idsOf(args[1:]) {
					if err := q.Reschedule(c.Context(), id, time.Now().Add(delay)); err != nil {
						return err
					}
				}
				return a.printCount("rescheduled", len(args)-1, nil)
			})
		},
	}
	c.Flags().DurationVar(&delay, "delay", 0, "how long the jobs wait, from now")
	return a.addGlobals(c)
}

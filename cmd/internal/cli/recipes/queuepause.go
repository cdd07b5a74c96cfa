package recipes

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const queuePauseLong = `With --tenant, this applies only to that tenant's jobs, including later ones. A tenant's pause and the queue's are
separate: resuming one does not end the other. "queue stats" shows both.`

func newQueuePauseCommand(a *app, pause bool) *cobra.Command {
	use, short, long := "resume", "let workers start jobs again", "Let workers start jobs again."
	if pause {
		use, short, long = "pause", "stop starting jobs until resume; running jobs continue", "Stop starting jobs until resume. Running jobs continue."
	}
	var tenant string
	c := &cobra.Command{
		Use:     use + " QUEUE",
		Short:   short,
		Long:    long + "\n\n" + queuePauseLong,
		Example: "  latchkey queue " + use + " mail\n  latchkey queue " + use + " exports --tenant=acme",
		Args:    oneQueue,
		RunE: func(c *cobra.Command, args []string) error {
			return a.withQueue(c.Context(), args[0], func(q *queue.Queue[[]byte]) error {
				if err := setPaused(c.Context(), q, tenant, pause); err != nil {
					return err
				}
				out := map[string]any{"paused": pause}
				if tenant != "" {
					out["tenant"] = cmdutil.Text(tenant)
				}
				return a.Print(cmdutil.Answer{Simple: cmdutil.Lines("OK"), JSON: out})
			})
		},
	}
	c.Flags().StringVar(&tenant, "tenant", "", "only the jobs of the tenant with this `NAME`")
	return a.AddGlobals(c)
}

// setPaused pauses or resumes a tenant, or for "" the queue.
func setPaused(ctx context.Context, q *queue.Queue[[]byte], tenant string, pause bool) error {
	switch {
	case tenant != "" && pause:
		return q.PauseTenant(ctx, tenant)
	case tenant != "":
		return q.ResumeTenant(ctx, tenant)
	case pause:
		return q.Pause(ctx)
	}
	return q.Resume(ctx)
}

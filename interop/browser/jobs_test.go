package browser

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/console"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// TestFindAJob goes from a failing queue to one job's attempts, and then retries the jobs of one kind.
func TestFindAJob(t *testing.T) {
	ctx, c := t.Context(), servertest.One(t).Client()
	b := tab{t, startBrowser(t), serve(t, c, console.Config{})}
	q := must(queue.Open[queue.Task](ctx, c, "billing", queue.WithShards(2), queue.WithMaxAttempts(3), queue.WithBackoff(func(int) time.Duration { return 0 })))(b)
	enqueue := func(kind string, n int, opts ...queue.EnqueueOption) (id queue.ID) {
		for i := range n {
			id = must(q.Enqueue(ctx, must(queue.NewTask(kind, map[string]int{"order": 4700 + i}))(b), opts...))(b)
		}
		return id
	}
	background(b, func(ctx context.Context) error {
		return q.Run(ctx, func(ctx context.Context, j *queue.Job[queue.Task]) error {
			switch j.Value.Kind {
			case "export":
				<-ctx.Done()
			case "refund":
				return queue.Retry(errors.New("429 too many requests"), time.Hour)
			case "charge":
				return fmt.Errorf("dial tcp 10.0.0.%d:443: connection refused", j.Attempt)
			}
			return nil
		}, queue.WithDrainTimeout(time.Millisecond))
	})
	background(b, func(ctx context.Context) error {
		return q.Cron(ctx, queue.Cron[queue.Task]{Name: "receipts", Schedule: "@every 1s", Job: func(time.Time) queue.Task { return queue.Task{Kind: "receipt"} }})
	})
	b.open("queue?name=billing&state=all")
	enqueue("export", 1)
	enqueue("refund", 2)
	enqueue("reminder", 1, queue.Delay(time.Hour))
	charge := enqueue("charge", 3)
	b.see("#failures", "connection refused")
	b.wait(`/running\s+\d+s/.test(document.querySelector('tbody').innerText)`)
	b.see(".chart:last-child", "failed")
	b.save("jobs")

	b.fill("[name=q]", charge.Short())
	b.click(".search button")
	b.wait("document.querySelectorAll('tbody tr').length == 1")
	b.click("tbody a")
	b.see("#attempts", "10.0.0.1:443")
	b.save("job-attempts")

	b.open("queue?name=billing&state=cron")
	b.see("tbody", "@every 1s")
	b.save("jobs-cron")

	require.NoError(t, q.Pause(ctx))
	b.open("queue?name=billing&state=delayed&q=kind:refund")
	b.click("[name=all]")
	b.click("[data-action=jobs-run] button")
	b.see("dialog [value=yes]", "Run 2 delayed jobs")
	b.save("jobs-question")
	b.click("dialog[open] [value=yes]")
	b.see("#toast", "2 delayed jobs made ready")
	require.Equal(t, 1, must(q.Stats(ctx))(b).Delayed)
}

// TestFollowAJob finds a job by its key, and keeps its page open until it has succeeded.
func TestFollowAJob(t *testing.T) {
	ctx, c := t.Context(), servertest.One(t).Client()
	b := tab{t, startBrowser(t), serve(t, c, console.Config{})}
	q := must(queue.Open[string](ctx, c, "imports"))(b)
	require.NoError(t, q.KeepFinished(ctx, time.Hour, 100))
	must(q.Enqueue(ctx, "rows.csv", queue.Unique("import/7")))(b)
	b.open("queue?name=imports")
	b.fill("[name=q]", "import/7")
	b.click(".search button")
	b.wait("location.search.includes('q=')")
	b.click("tbody a")
	b.see("dl", "import/7")

	for d, err := range q.Jobs(ctx) {
		require.NoError(t, err)
		for _, step := range []string{"reading", "writing"} {
			require.NoError(t, d.SetProgress(step))
			b.see("#job-progress", step)
		}
		require.NoError(t, d.SetResult(map[string]int{"imported": 12}))
		require.NoError(t, d.Ack(ctx))
		break
	}
	b.see("#job-result", `"imported": 12`)
	b.see(".title", "succeeded")
	require.False(t, eval[bool](b, "!!document.querySelector('main button')"))
	b.click("h1 a:nth-child(2)")
	b.see("tbody", "import/7")
}

// TestRedriveByError redrives one of two groups. The page is paused, so it has not counted the last letter.
func TestRedriveByError(t *testing.T) {
	c := servertest.One(t).Client()
	b := tab{t, startBrowser(t), serve(t, c, console.Config{})}
	q := must(queue.Open[string](t.Context(), c, "mail", queue.WithShards(1)))(b)
	bury(b, q, 3, "timeout")
	bury(b, q, 2, "timeout again")
	b.open("queue?name=mail&state=dead")
	b.click("#live")
	b.see("#live", "Paused")
	bury(b, q, 1, "timeout")

	b.click("[data-action=error-redrive] button")
	b.see("dialog [value=yes]", "Redrive 3 dead letters")
	b.save("errors-question")
	b.click("dialog[open] [value=yes]")
	b.see("#toast", "3 dead letters put back")
	require.Equal(t, []string{`"timeout"`, `"timeout"`, `"timeout"`}, payloads(b, q, queue.Ready))
	b.click("#live")
	b.wait("[...document.querySelectorAll('#errors li:not(.done) .badge')].map(e => e.innerText).join() == '2,1'")
}

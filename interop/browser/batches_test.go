package browser

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/console"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestBatches(t *testing.T) {
	t.Parallel()
	c := connect(t, client.Config{Endpoints: servertest.One(t).Endpoints(), SessionTTL: time.Hour})
	ctx, base := startBrowser(t), serve(t, c, console.Config{})
	t.Run("progress", func(t *testing.T) { batchProgress(tab{t, ctx, base}, c) })
	t.Run("long text", func(t *testing.T) { batchWithLongText(tab{t, ctx, base}, c) })
	t.Run("retry and delete", func(t *testing.T) { batchRetryAndDelete(tab{t, ctx, base}, c) })
	t.Run("not retryable", func(t *testing.T) { batchWithoutRetry(tab{t, ctx, base}, c) })
	t.Run("pending jobs", func(t *testing.T) { batchThatWaits(tab{t, ctx, base}, c) })
}

// startBatch starts a batch with a job for each key. Its set and its queue have the same name.
func startBatch(b tab, c *client.Client, name, id string, keys ...string) (*batch.Set[string], *queue.Queue[string]) {
	set := must(batch.Open[string](b.t.Context(), c, name))(b)
	return set, startBatchOf(b, c, set, name, id, keys...)
}

// startBatchOf is startBatch for a set that has options.
func startBatchOf(b tab, c *client.Client, set *batch.Set[string], name, id string, keys ...string) *queue.Queue[string] {
	ctx := b.t.Context()
	q := must(queue.Open[string](ctx, c, name, queue.WithShards(1)))(b)
	var items []batch.Item[string]
	for _, key := range keys {
		items = append(items, batch.Item[string]{Key: key})
	}
	require.NoError(b.t, set.Start(ctx, id, "", func(started *batch.Batch) error { return batch.AddAll(ctx, started, q, items...) }))
	return q
}

// finishJobs ends the next jobs of a queue with the results.
func finishJobs(b tab, q *queue.Queue[string], results ...error) {
	for job, err := range q.Jobs(b.t.Context()) {
		require.NoError(b.t, err)
		require.NoError(b.t, job.Finish(b.t.Context(), results[0]))
		results = results[1:]
		if len(results) == 0 {
			return
		}
	}
}

// buryFollowUps sweeps a set until the test ends, and makes its follow-ups dead letters.
func buryFollowUps(b tab, set *batch.Set[string], text string) {
	fail := func(context.Context, *queue.Job[batch.Ended[string]]) error { return queue.Discard(errors.New(text)) }
	background(b, func(ctx context.Context) error {
		return set.Run(ctx, batch.FollowUp[string]{OnSuccess: fail, OnFailure: fail})
	})
}

// seeBar waits until the first progress bar has a text, and parts that are drawn with these widths in percent.
func (b tab) seeBar(text string, succeeded, failed int) {
	b.t.Helper()
	b.wait(fmt.Sprintf(`(bar => {
		const share = part => Math.round(100 * bar.querySelector(part).getBoundingClientRect().width / bar.clientWidth);
		return bar?.ariaValueText == %s && share('.succeeded') == %d && share('.failed') == %d;
	})(document.querySelector('[role=progressbar]'))`, quote(text), succeeded, failed))
}

func batchProgress(b tab, c *client.Client) {
	b.open("")
	b.do(chromedp.KeyEvent("b"))
	b.see("main", "No batches")
	b.fits("no batches")
	b.save("batches-empty")

	set, q := startBatch(b, c, "albums", "trip", "a.jpg", "b.jpg", "c.jpg", "d.jpg")
	finishJobs(b, q, nil, queue.Discard(errors.New("invalid JPEG format")), nil)
	b.see("main", "its counts lag")
	b.seeBar("0 succeeded, 0 failed, 4 pending", 0, 0)
	b.do(chromedp.Focus("[name=id]"), chromedp.KeyEvent("trip"))
	buryFollowUps(b, set, "the gallery is down")
	b.seeBar("2 succeeded, 1 failed, 1 pending", 50, 25)
	b.wait("!document.querySelector('.sweeping')")
	b.fits("batches")

	b.do(chromedp.KeyEvent("\r")) // the updates have kept the focus and the ID
	b.see("#failures", "invalid JPEG format")
	b.save("batch-running")
	finishJobs(b, q, nil)
	b.seeBar("3 succeeded, 1 failed, 0 pending", 75, 25)
	b.see("#follow-up", "the gallery is down")
	b.fits("batch")
	b.save("batch-failed")

	b.click("#failures a")
	b.see("pre.error", "invalid JPEG format")
	b.open("batch?name=albums&id=trip")
	b.click("#follow-up a")
	b.see("pre.error", "the gallery is down")
}

func batchWithLongText(b tab, c *client.Client) {
	const start = "\"><img id=injected>&#\u202e"
	const shown = `"><img id=injected>&#\u202e`
	long := start + strings.Repeat("W", 4096-len(start))
	name := long[:100]
	check := func(page string) {
		require.False(b.t, eval[bool](b, "!!document.querySelector('#injected')"), page)
		b.fits(page)
		b.save("long-" + page)
	}
	set := must(batch.Open[string](b.t.Context(), c, name, batch.AllowRetry()))(b)
	q := startBatchOf(b, c, set, name, long, "\xff\x1b"+long[:4094])
	finishJobs(b, q, queue.Discard(errors.New(long)))
	buryFollowUps(b, set, long)
	startBatch(b, c, "albums", "wedding", "a.jpg")

	b.open("batches")
	b.see("td a", shown)
	b.see("section:first-of-type", "dead follow-up")
	check("batches")
	b.click("td a")
	b.see("#failures", `\xff\x1b`+shown)
	b.see("#follow-up", shown)
	check("batch")

	b.click("h1 a + a")
	b.fill("[name=id]", long)
	b.click(".search button")
	b.click("#failures a")
	b.see("pre.error", shown)
	b.see("#batch-hint a", shown)
	check("letter")
	b.click("h1 a + a")
	b.see("section #batch-hint a", shown)
	check("letters")

	startBatch(b, c, name, "waiting", long)
	b.open("batch?id=waiting&name=" + url.QueryEscape(name))
	b.see("#waits li a", shown)
	check("waiting")
}

// followUp sweeps a set until the test ends, and lets its follow-ups succeed.
func followUp(b tab, set *batch.Set[string]) {
	succeed := func(context.Context, *queue.Job[batch.Ended[string]]) error { return nil }
	background(b, func(ctx context.Context) error {
		return set.Run(ctx, batch.FollowUp[string]{OnSuccess: succeed, OnFailure: succeed})
	})
}

// addRows adds n jobs to a batch in a queue, and returns that queue.
func addRows(b tab, c *client.Client, to *batch.Batch, name string, n int) *queue.Queue[string] {
	q := must(queue.Open[string](b.t.Context(), c, name, queue.WithShards(1)))(b)
	items := make([]batch.Item[string], n)
	for i := range items {
		items[i].Key = fmt.Sprintf("row-%04d", i+1)
	}
	require.NoError(b.t, batch.AddAll(b.t.Context(), to, q, items...))
	return q
}

func batchRetryAndDelete(b tab, c *client.Client) {
	set := must(batch.Open[string](b.t.Context(), c, "imports", batch.AllowRetry()))(b)
	var rows *queue.Queue[string]
	require.NoError(b.t, set.Create(b.t.Context(), "monday", "", func(created *batch.Batch) error {
		rows = addRows(b, c, created, "rows", 4)
		return nil
	}))
	down := queue.Discard(errors.New("the database is down"))
	finishJobs(b, rows, nil, down, down, nil)
	followUp(b, set)

	b.open("queue?name=rows&state=dead")
	b.see("#batch-hint", "use Retry on the batch's page")
	b.fits("dead letters of a batch")
	b.save("batch-letters")
	b.click("td a.mono")
	b.see("#batch-hint", "the batch stays failed")
	b.fits("dead letter of a batch")
	b.save("batch-letter")
	b.click("#batch-hint a")
	b.see("[data-action=batch-delete]", "Delete")
	b.fits("retryable batch")
	b.save("batch-retryable")

	b.click("[data-action=batch-retry] button")
	b.see("dialog", "Retry batch monday of imports, which has 2 failed jobs?")
	b.save("batch-question")
	b.click("dialog[open] [value=yes]")
	b.see("#toast", "2 jobs put back")
	b.see("#waits", "2 jobs")
	b.see("#about-delete", "has not ended")
	finishJobs(b, rows, nil, nil)
	b.see("#about-retry", "has succeeded")
	b.wait("document.querySelector('[aria-describedby=about-retry]').disabled")

	b.confirm("batch-delete", "Batch deleted.")
	b.see("main", "This set has no batches")
}

func batchWithoutRetry(b tab, c *client.Client) {
	set, q := startBatch(b, c, "reports", "june", "north", "south")
	finishJobs(b, q, nil, queue.Discard(errors.New("no data for the region")))
	buryFollowUps(b, set, "the mail server is down")
	b.open("batch?name=reports&id=june")
	b.see("#about-retry", "without AllowRetry")
	b.see("#about-delete", "The follow-up is dead")
	require.Equal(b.t, 2, eval[int](b, "document.querySelectorAll('#actions button:disabled').length"))
	b.fits("batch without a retry")
	b.save("batch-not-retryable")
}

func batchThatWaits(b tab, c *client.Client) {
	set := must(batch.Open[string](b.t.Context(), c, "exports", batch.AllowRetry()))(b)
	require.NoError(b.t, set.Create(b.t.Context(), "tuesday", "", func(created *batch.Batch) error {
		addRows(b, c, created, "invoices", 120)
		addRows(b, c, created, "archive", 1)
		return nil
	}))
	followUp(b, set)
	b.open("batch?name=exports&id=tuesday")
	b.see("#waits [data-key=invoices]", "and 115 more")
	b.wait("!document.querySelector('.sweeping')")
	b.fits("batch that waits")
	b.save("batch-waiting")
	b.click("#waits [data-key=archive] li a")
	b.see("dd", "tuesday of exports")
}

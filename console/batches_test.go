package console

import (
	"context"
	"errors"
	"fmt"
	"html"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// sweepTime is enough for a sweep, and for the console's samples to expire.
const sweepTime = 10 * time.Second

// batchRig is a set of batches whose jobs are in the queue "photos".
type batchRig struct {
	t      *testing.T
	set    *batch.Set[string]
	photos *queue.Queue[string]
}

func newBatchRig(t *testing.T, c *client.Client, name string, opts ...batch.Option) batchRig {
	set, err := batch.Open[string](t.Context(), c, name, opts...)
	require.NoError(t, err)
	photos, err := queue.Open[string](t.Context(), c, "photos", queue.WithShards(1))
	require.NoError(t, err)
	return batchRig{t, set, photos}
}

func (r batchRig) start(id string, keys ...string) {
	var items []batch.Item[string]
	for _, key := range keys {
		items = append(items, batch.Item[string]{Key: key})
	}
	require.NoError(r.t, r.set.Start(r.t.Context(), id, "", func(b *batch.Batch) error {
		return batch.AddAll(r.t.Context(), b, r.photos, items...)
	}))
}

// finish ends the next job with a result.
func (r batchRig) finish(result error) {
	for job, err := range r.photos.Jobs(r.t.Context()) {
		require.NoError(r.t, err)
		require.NoError(r.t, job.Finish(r.t.Context(), result))
		break
	}
}

func (r batchRig) wait(id string) {
	status, err := r.set.Wait(r.t.Context(), id)
	require.NotZero(r.t, status.Ended, err)
}

// settle calls Run until a batch has ended, and its follow-up has succeeded.
func (r batchRig) settle(id string) {
	ctx, cancel := context.WithCancel(r.t.Context())
	follow := func(context.Context, *queue.Job[batch.Ended[string]]) error { return nil }
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() {
		assert.NoError(r.t, r.set.Run(ctx, batch.FollowUp[string]{OnSuccess: follow, OnFailure: follow}))
	})
	status, err := r.set.WaitFollowUp(ctx, id)
	require.NotZero(r.t, status.Ended, err)
}

// fail starts a batch with one job that succeeds and one that dies, and settles the batch.
func (r batchRig) fail(id string) {
	r.start(id, "a.jpg", "b.jpg")
	r.finish(nil)
	r.finish(queue.Discard(errors.New("no JPEG")))
	r.settle(id)
}

// run sweeps until the test ends. Each follow-up waits for its result from the returned channel.
func (r batchRig) run() chan<- error {
	results := make(chan error)
	follow := func(ctx context.Context, _ *queue.Job[batch.Ended[string]]) error {
		select {
		case err := <-results:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	var running sync.WaitGroup
	running.Go(func() {
		assert.NoError(r.t, r.set.Run(r.t.Context(), batch.FollowUp[string]{OnSuccess: follow, OnFailure: follow}))
	})
	r.t.Cleanup(running.Wait)
	return results
}

func listedBatches(page string) []string { return submatches(`<tr data-key="([^"]*)"`, page) }

func jobLinks(page string) []string { return submatches(`href="(\./job\?[^"]*)"`, page) }

func TestBatchPagesShowProgressAndFailures(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		r := newBatchRig(t, c, "albums")
		r.start("trip", "a.jpg", "b.jpg", "c.jpg", "d.jpg")
		r.finish(nil)
		r.finish(queue.Discard(errors.New("no JPEG")))
		time.Sleep(sweepTime)
		before := put(t, c, "mark", "")
		b := open(t, c, Config{})
		const trip = "batch?name=albums&id=trip"
		targets := []string{"batches", "batches?name=albums", trip}
		for _, target := range targets {
			require.Contains(t, b.page(target), "0 succeeded, 0 failed, 4 pending", target)
			require.Contains(t, b.page(target), "its counts lag", target)
		}
		require.Equal(t, 404, b.status("batch?name=albums&id=other"))
		require.Equal(t, 400, b.status("batch?name=albums"))
		require.Contains(t, b.page("batches?name=other"), "This set has no batches")
		require.Equal(t, before+1, put(t, c, "mark", ""), "the pages wrote nothing")

		r.run()
		time.Sleep(sweepTime)
		for _, target := range targets {
			require.Contains(t, b.page(target), `aria-valuenow="50" aria-valuetext="1 succeeded, 1 failed, 2 pending"`, target)
			require.NotContains(t, b.page(target), "No process", target)
		}

		require.NoError(t, r.set.Cancel(t.Context(), "trip"))
		time.Sleep(sweepTime)
		_, failures, _ := strings.Cut(b.page(trip), `id="failures"`)
		require.ElementsMatch(t, []string{"dead", "removed", "removed"}, submatches(`class="badge \w+">(\w+)`, failures))
		require.Contains(t, failures, "no JPEG")
		links := jobLinks(failures)
		require.Len(t, links, 1, "only a dead job has a page")
		require.Contains(t, b.page(links[0]), `data-action="job-retry"`)
	})
}

func TestBatchPageShowsTheFollowUp(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		r := newBatchRig(t, c, "albums")
		r.start("trip", "a.jpg")
		b := open(t, c, Config{})
		followUp := func() string {
			time.Sleep(sweepTime)
			return submatches(`(?s)id="follow-up">(.*?)</dd>`, b.page("batch?name=albums&id=trip"))[0]
		}
		require.Contains(t, followUp(), "when the batch ends")
		r.finish(nil)
		r.wait("trip")
		require.Contains(t, followUp(), "waits for a worker")
		results := r.run()
		require.Contains(t, followUp(), ">running<")

		results <- queue.Discard(errors.New("cannot publish"))
		dead := followUp()
		require.Regexp(t, `(?s)>dead<.*cannot publish`, dead)
		require.Contains(t, b.page("batches"), `href="./queue?name=albums.done&amp;state=dead">1 dead follow-up<`)
		retry := submatches(`action="([^"]*)" data-action="job-retry"`, b.page(jobLinks(dead)[0]))
		require.Less(t, b.post(retry[0], ""), 400)
		results <- nil
		require.Contains(t, followUp(), "It has left")
	})
}

func TestBatchPagesSayWhatTheyLeaveOut(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		r := newBatchRig(t, c, "albums")
		var keys []string
		for i := range pageSize + 1 {
			key := fmt.Sprintf("%02d", i)
			keys = append(keys, key)
			r.start("o"+key, key)
			r.start("e" + key)
			r.wait("e" + key)
		}
		r.start("large", keys...)
		require.NoError(t, r.set.Cancel(t.Context(), "large"))
		r.wait("large")
		for i := range setsPerPage {
			newBatchRig(t, c, fmt.Sprint("set-", i)).start(fmt.Sprint("of-", i))
		}
		b := open(t, c, Config{})

		page := b.page("batches?q=ALB")
		require.Equal(t, strings.Fields("o00 o01 o02 o03 o04 large e50 e49 e48 e47"), listedBatches(page))
		require.Regexp(t, `(?s)first 5 of 51 open.*last 5 of 52 ended`, page)
		page = b.page("batches?name=albums")
		require.Len(t, listedBatches(page), 2*pageSize)
		require.Regexp(t, `(?s)first 50 of 51 open.*last 50 of 52 ended`, page)
		require.Contains(t, b.page("batches"), `rel="next" href="./batches?page=2"`)
		page = b.page("batches?page=2")
		require.Equal(t, []string{"of-9"}, listedBatches(page))
		require.NotContains(t, page, "Only the")
		page = b.page("batch?name=albums&id=large")
		require.Equal(t, pageSize, strings.Count(page, ">removed<"))
		require.Contains(t, page, "first 50 of 51 are listed")
	})
}

func TestBatchIDsKeysAndErrorsAreText(t *testing.T) {
	t.Parallel()
	const markup = `"><img id=injected>&id=x#%2F+/../`
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		r := newBatchRig(t, c, "<img id=injected>&\u202e")
		b := open(t, c, Config{})
		for _, tc := range []struct{ id, shown string }{
			{markup, markup},
			{controlText, controlShown},
			{" ", `" "`},
			{strings.Repeat("é", 2048), strings.Repeat("é", previewBytes/2) + "…"},
		} {
			r.start(tc.id, markup+controlText+"\xff")
			r.finish(queue.Discard(errors.New("error " + markup + controlText)))
			r.wait(tc.id)
			time.Sleep(sweepTime)
			list := b.page("batches")
			page := b.page(submatches(`href="(\./batch\?[^"]*)"`, list)[0])
			requireEscaped(t, tc.shown, list+page)
			require.NotContains(t, list+page, "<img id=injected")
			text := html.UnescapeString(page)
			require.Contains(t, text, tc.shown+"</h1>")
			require.Contains(t, text, markup+controlShown+`\xff`)
			require.Contains(t, text, "error "+markup+controlShown)
		}
	})
}

func TestBatchPagesStayInTheirNamespace(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		newBatchRig(t, c, "albums").start("of-the-root")
		newBatchRig(t, c.Namespace("shop/"), "albums").start("of-the-shop")
		b := open(t, c, Config{})
		require.Equal(t, []string{"of-the-root"}, listedBatches(b.page("batches")))
		require.Equal(t, []string{"of-the-shop"}, listedBatches(b.page("ns=shop~/batches")))
		require.Equal(t, 200, b.status("ns=shop~/batch?name=albums&id=of-the-shop"))
		require.Equal(t, 404, b.status("ns=shop~/batch?name=albums&id=of-the-root"))
		require.Contains(t, b.page("batches"), `href="./ns=shop~/batches"`)
	})
}

func TestBatchPagesNeedOnlyToReadTheSet(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		cluster := servertest.One(t, servertest.WithConfig(func(conf *server.Config) { conf.Auth.BcryptCost = 4 }))
		c := cluster.Client()
		for _, name := range []string{"albums", "classified"} {
			r := newBatchRig(t, c, name)
			r.start("of-" + name)
			r.wait("of-" + name)
		}
		require.NoError(t, errors.Join(
			c.AddUser(ctx, "root", "secret"), c.GrantRole(ctx, "root", "root"),
			c.AddUser(ctx, "viewer", "view"), c.AddRole(ctx, "viewer"), c.GrantRole(ctx, "viewer", "viewer"),
			c.GrantPermission(ctx, "viewer", client.Read, "batch/albums/", client.Prefix()),
			c.EnableAuth(ctx)))
		b := open(t, c, Config{Login: func(user, password string) (*client.Client, error) {
			return client.New(client.Config{Endpoints: cluster.Endpoints(), Dialer: memnet.Dial, Username: user, Password: password})
		}})
		require.Equal(t, 303, b.post("login", "user=viewer&password=view"))
		require.Equal(t, []string{"of-albums"}, listedBatches(b.page("batches")))
		require.NotContains(t, b.page("batches"), "classified")
		require.Regexp(t, "It cannot be read: .*permission denied", b.page("batch?name=albums&id=of-albums"))
		require.Equal(t, 403, b.status("batches?name=classified"))
		require.Equal(t, 403, b.status("batch?name=classified&id=of-classified"))
	})
}

func TestBatchSweepErrorIsShown(t *testing.T) {
	set := setView{Stats: batch.Stats{Open: 1, Sweeper: "app-1:7", SweepError: "permission denied"}}
	require.Regexp(t, "app-1:7 cannot sweep .*: permission denied", mustRender("sweeping", set))
}

func TestOpenBatchReplacesTheEndedOneWithItsID(t *testing.T) {
	retried := batchView{batch.Status{ID: "trip", Started: time.Unix(1, 0)}}
	ended := batchView{batch.Status{ID: "trip", Started: time.Unix(1, 0), Ended: time.Unix(2, 0)}}
	again := batchView{batch.Status{ID: "trip", Started: time.Unix(3, 0)}}
	other := batchView{batch.Status{ID: "other", Started: time.Unix(1, 0), Ended: time.Unix(2, 0)}}
	latest := endedList{Rows: []batchView{ended, other}}
	assert.Equal(t, []batchView{retried, other}, setView{OpenRows: []batchView{retried}, Latest: latest}.Rows())
	assert.Equal(t, []batchView{again, other}, setView{OpenRows: []batchView{again}, Latest: latest}.Rows())
	assert.Equal(t, []batchView{ended, other}, latest.Rows, "the shared list is unchanged")
}

func TestBatchStatesAndBars(t *testing.T) {
	end := time.Unix(1, 0)
	for _, tc := range []struct {
		status            batch.Status
		state             string
		succeeded, failed float64
		percent           int
	}{
		{batch.Status{}, "unsealed", 0, 0, 0},
		{batch.Status{Sealed: true, Succeeded: 2, Failed: 1, Pending: 1}, "running", 50, 25, 75},
		{batch.Status{Sealed: true, Succeeded: 99_999, Pending: 1}, "running", 98, 0, 99},
		{batch.Status{Sealed: true, Succeeded: 99_999, Failed: 1, Ended: end}, "failed", 98, 2, 100},
		{batch.Status{Sealed: true, Ended: end}, "succeeded", 100, 0, 100},
		{batch.Status{Canceled: true, Pending: 1}, "canceling", 0, 0, 0},
		{batch.Status{Canceled: true, Failed: 1, Ended: end}, "canceled", 0, 100, 100},
		{batch.Status{Abandoned: true, Pending: 1}, "abandoning", 0, 0, 0},
		{batch.Status{Abandoned: true, Succeeded: 1, Ended: end}, "abandoned", 100, 0, 100},
	} {
		b := batchView{tc.status}
		assert.Equal(t, tc.state, b.State().Name, tc.status)
		assert.InDelta(t, tc.succeeded, b.Bar().Succeeded, 0.1, tc.status)
		assert.InDelta(t, tc.failed, b.Bar().Failed, 0.1, tc.status)
		assert.Equal(t, tc.percent, b.Bar().Percent, tc.status)
	}
}

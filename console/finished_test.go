package console

import (
	"context"
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

type delivery = queue.Delivery[queue.Task]

// show returns a page as it is now, and not from an earlier sample.
func (r *queueRig) show(target string) string {
	r.t.Helper()
	r.forgetSamples()
	return r.page(target)
}

func (r *queueRig) keepFinished() {
	require.NoError(r.t, r.q.KeepFinished(r.t.Context(), 24*time.Hour, 1000))
	r.forgetSamples()
}

// succeed ends the next job with a result, after 1.5 seconds of the bubble's time.
func (r *queueRig) succeed(result any) {
	r.end(func(ctx context.Context, d *delivery) error {
		backoff.Sleep(ctx, 1500*time.Millisecond)
		return errors.Join(d.SetResult(result), d.Ack(ctx))
	})
}

// facts returns the terms of a job's page with their texts.
func facts(page string) map[string]string {
	out := make(map[string]string)
	texts := submatches(`</dt><dd[^>]*>([^<]*)`, page)
	for i, term := range submatches(`<dt>([^<]*)`, page) {
		out[term] = strings.TrimSpace(texts[i])
	}
	return out
}

func TestFinishedTabListsTheNewestFirst(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newQueueRig(t)
		r.keepFinished()
		var ids []string
		for i := range pageSize + 5 {
			id := r.enqueue("mail", fmt.Sprint("body-", i, "!"))
			require.NoError(t, r.q.Cancel(t.Context(), queue.ID(id)))
			ids = append(ids, id)
		}
		ids = append(ids, r.enqueue("mail", "last", queue.Unique("user/7")))
		r.succeed("sent to ada")
		ready := r.enqueue("mail", "body-3!")
		slices.Reverse(ids)

		require.Equal(t, ids, r.list("finished", ""))
		page := r.show("queue?name=q&state=finished")
		require.Contains(t, page, "about its last 1,000 finished jobs, each for at most 1d 0h")
		require.Regexp(t, `Finished <span[^>]*>56<`, page)
		require.Regexp(t, `(?s)>succeeded<.*user/7.*sent to ada.*>1\.5s<.* ago<.* UTC<.*>canceled<`, page)
		require.Len(t, buttonsOf(page), 1, "only Pause")
		for _, search := range []string{"USER/7", "to ada", "last"} {
			require.Equal(t, ids[:1], r.list("finished", search), search)
		}
		require.Equal(t, []string{ready}, r.list("", "body-3!"))
		require.Contains(t, r.page("queue?name=q&q=last"), "Search the finished jobs")
	})
}

func TestFinishedTabNamesTheCommandThatTurnsTheRecordOn(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newQueueRig(t)
		for _, test := range []struct{ namespace, name, command string }{
			{"", "q", "latchkey queue keep q --age=24h --jobs=10000"},
			{"my shop/", "a;b", "latchkey queue keep --namespace='my shop/' 'a;b' --age=24h --jobs=10000"},
			{"", "-q", "latchkey queue keep --age=24h --jobs=10000 -- -q"},
		} {
			c := r.client.Namespace(test.namespace)
			_, err := queue.Open[int](t.Context(), c, test.name)
			require.NoError(t, err)
			page := open(t, c, Config{}).page(link("queue", "name", test.name, "state", "finished"))
			require.Equal(t, []string{test.command}, submatches(`<code>([^<]*)`, page))
		}
		r.keepFinished()
		require.NotContains(t, r.show("queue?name=q&state=finished"), "latchkey queue keep")
	})
}

func TestJobPageFollowsAJobToAfterItsEnd(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newQueueRig(t)
		r.keepFinished()
		id := r.enqueue("import", "rows.csv", queue.Unique("import/7"))
		target := "job?name=q&id=" + id
		r.end(func(ctx context.Context, d *delivery) error {
			for _, step := range []string{"reading", "writing"} {
				require.NoError(t, d.SetProgress(step))
				time.Sleep(3 * refreshEvery)
				require.Regexp(t, `(?s)id="job-progress".*`+step, r.page(target))
			}
			require.Equal(t, "1", facts(r.page(target))["Attempts"])
			return d.Finish(ctx, queue.Retry(errors.New("disk full"), time.Hour))
		})
		delayed := r.show("queue?name=q&state=delayed")
		require.Regexp(t, `(?s)import/7.*"Due">2000-01-01 01:00:0\d UTC`, delayed)
		require.Regexp(t, `(?s)id="job-progress".*writing`, r.show(submatches(`href="(\./job[^"]*)">\w+-\w+<`, delayed)[0]))
		require.Contains(t, r.show(target+"&state=delayed"), "Look it up", "a list has no progress")

		require.NoError(t, r.q.Reschedule(t.Context(), queue.ID(id), time.Now()))
		r.succeed(map[string]int{"imported": 12})
		page := r.show("job?name=q&id=" + queue.ID(id).Short())
		got := facts(page)
		for term, want := range map[string]string{"Unique key": "import/7", "Attempts": "2", "Failed attempts": "1", "Took": "1.5s"} {
			require.Equal(t, want, got[term], term)
		}
		require.Regexp(t, `^.+:\d+$`, got["Worker"])
		require.NotContains(t, got, "Running for")
		require.Regexp(t, `(?s)state=finished.*>succeeded<.*id="job-result".*imported.*id="attempts".*disk full.*rows\.csv`, page)
		require.Empty(t, buttonsOf(page))
	})
}

func TestNoActionAppliesToAFinishedJob(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newQueueRig(t)
		r.keepFinished()
		id := r.enqueue("mail", "")
		r.succeed(nil)
		require.Equal(t, []string{id}, r.list("ready", id))
		found := r.show("queue?name=q&q=" + id)
		require.Len(t, buttonsOf(found), 1, "only Pause")
		require.NotContains(t, found, `type="checkbox"`)

		before := r.client.Seen()
		for _, action := range []string{"job-run", "job-retry", "job-bury", "job-cancel", "job-delete", "jobs-retry", "jobs-run", "jobs-delete"} {
			for _, state := range []string{"all", "finished"} {
				status := r.post("do?name=q&action="+action+"&state="+state, "confirmed=yes&id="+id)
				require.Contains(t, []int{http.StatusBadRequest, http.StatusNotFound, http.StatusConflict}, status, "%s in %s", action, state)
			}
		}
		require.Equal(t, http.StatusBadRequest, r.post("do?name=q&action=queue-purge&state=finished", "confirmed=yes"))
		require.Equal(t, http.StatusSeeOther, r.post("do?name=q&action=jobs-delete&state=all&q="+id, "all=yes"), "there is nothing to confirm")
		require.Equal(t, before, r.client.Seen(), "nothing was written")
	})
}

func TestKeptFailureIsShownWithoutItsLetter(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newQueueRig(t)
		id := r.enqueue("mail", "", queue.KeepResult(time.Hour))
		r.end(func(ctx context.Context, d *delivery) error {
			return d.Finish(ctx, queue.Discard(errors.New("refused")))
		})
		_, err := r.q.Purge(t.Context(), queue.Filter{State: queue.Dead})
		require.NoError(t, err)
		require.Regexp(t, `(?s)>failed<.*refused`, r.show("job?name=q&id="+id))
	})
}

func TestUniqueKeyFindsItsJobFirst(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newQueueRig(t)
		dead := r.enqueue("mail", "", queue.Unique("kind:dead"))
		r.end(func(ctx context.Context, d *delivery) error {
			return d.Finish(ctx, queue.Discard(errors.New("refused")))
		})
		mentions := r.pack(pageSize+5, func(int) string { return "about user/7" })
		holder := r.enqueue("mail", "", queue.Unique("user/7"))
		longer := r.enqueue("mail", "", queue.Unique("user/70"), queue.Delay(time.Hour))
		keyIsID := r.enqueue("mail", "", queue.Unique(longer))

		found := r.list("", "user/7")
		require.Equal(t, holder, found[0])
		require.ElementsMatch(t, append(mentions, holder, longer), found)
		require.Equal(t, []string{longer}, r.list("delayed", "user/7"), "the holder is in another tab")
		require.Equal(t, []string{dead}, r.list("", "kind:dead"))
		require.Equal(t, []string{keyIsID, longer}, r.list("", longer))
	})
}

func TestTextsOfJobsStayText(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const markup = `<img src=x>"`
		text := markup + "\x1b\xff\u202e" + strings.Repeat("w", 200)
		valid := strings.ToValidUTF8(text, "") // for JSON
		r := newQueueRig(t)
		r.keepFinished()
		var dead string
		for i := range 2 {
			dead = r.enqueue("mail", "", queue.Unique(fmt.Sprint(text, i)))
			r.end(func(ctx context.Context, d *delivery) error { return d.Finish(ctx, queue.Discard(errors.New(text))) })
		}
		done := r.enqueue("mail", "", queue.Unique(text))
		r.succeed(valid)
		retrying := r.enqueue("mail", "")
		r.end(func(ctx context.Context, d *delivery) error {
			return errors.Join(d.SetProgress(valid), d.Finish(ctx, queue.Retry(errors.New("again"), time.Hour)))
		})
		letters := r.show("queue?name=q&state=dead")
		question := r.send(http.MethodPost, buttonsOf(letters)["error-redrive"], "").Body.String()
		for i, page := range []string{
			letters, question, r.show("queue?name=q&state=finished"), r.show("queue?name=q&q=" + url.QueryEscape(text+"1")),
			r.show("job?name=q&id=" + dead), r.show("job?name=q&id=" + done), r.show("job?name=q&id=" + retrying),
		} {
			require.Contains(t, html.UnescapeString(page), "img src=x", i)
			for _, raw := range []string{"<img src=x", "\x1b", "\xff", "\u202e"} {
				require.NotContains(t, page, raw, i)
			}
		}
	})
}

package console

import (
	"context"
	"errors"
	"fmt"
	"html"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

const tenantsPage = "queue?name=q&state=tenants"

func (r *queueRig) enqueueFor(tenant string, n int, opts ...queue.EnqueueOption) (ids []string) {
	for range n {
		ids = append(ids, r.enqueue("mail", "hello", append([]queue.EnqueueOption{queue.Tenant(tenant)}, opts...)...))
	}
	return ids
}

func (r *queueRig) buryFor(tenant string) string {
	id := r.enqueueFor(tenant, 1)[0]
	require.NoError(r.t, r.q.Bury(r.t.Context(), queue.ID(id)))
	return id
}

// work runs a worker until the test ends. Its handlers take as long as run.
func (r *queueRig) work(slots int, run time.Duration) {
	ctx, stop := context.WithCancel(r.t.Context())
	stopped := make(chan error)
	go func() {
		stopped <- r.q.Run(ctx, func(ctx context.Context, _ *queue.Job[queue.Task]) error {
			select {
			case <-ctx.Done():
			case <-time.After(run):
			}
			return nil
		}, queue.WithConcurrency(slots), queue.WithDrainTimeout(time.Millisecond))
	}()
	r.t.Cleanup(func() {
		stop()
		require.NoError(r.t, <-stopped)
	})
}

// update returns what the event stream would send to an open page.
func (b *browser) update(target string) view {
	r := httptest.NewRequest(http.MethodGet, "/"+target, nil)
	r.Header.Set("Accept", "text/event-stream")
	return b.handler.(*Console).view(r, strings.TrimPrefix(r.URL.Path, "/"))
}

var markup = regexp.MustCompile(`<[^>]*>`)

// rowsOf returns the HTML of a page's rows.
func rowsOf(page string) []string {
	return regexp.MustCompile(`(?s)<tr data-key=.*?</tr>`).FindAllString(page, -1)
}

// rowTexts returns the words of each row.
func rowTexts(page string) (texts []string) {
	for _, row := range rowsOf(page) {
		words := strings.Fields(html.UnescapeString(markup.ReplaceAllString(row, " ")))
		texts = append(texts, strings.Join(words, " "))
	}
	return texts
}

func TestTenantsAreListedLargestFirst(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newQueueRig(t)
		r.enqueue("mail", "of nobody", queue.Delay(time.Hour))
		require.NotContains(t, r.current("queue?name=q"), "enant")
		require.Contains(t, r.page(tenantsPage), "No tenants")

		require.NoError(t, errors.Join(
			r.q.SetTenantLimits(ctx, queue.TenantLimits{Running: 2}),
			r.q.LimitTenant(ctx, "beta", queue.TenantLimits{PerSecond: 0.5, Burst: 4}),
			r.q.PauseTenant(ctx, "beta"), r.q.PauseTenant(ctx, "alpha")))
		r.enqueueFor("beta", 1)
		r.enqueueFor("zeta", 5)
		r.enqueueFor("zeta", 1, queue.Delay(time.Hour))
		r.work(8, time.Hour)
		time.Sleep(90*time.Second + time.Second/2)

		require.Equal(t, []string{
			"zeta 3 1 2 1m 30s 2 at once Dead letters Pause Purge",
			"beta paused 1 0 0 1m 30s 0.5 a second, bursts of 4 own Dead letters Resume Purge",
			"alpha paused 0 0 0 – 2 at once Dead letters Resume",
		}, rowTexts(r.current(tenantsPage)))
		for _, target := range []string{"queues", "queue?name=q"} {
			paused := submatches(`href="([^"]*)">2 paused tenants<`, r.current(target))
			require.Len(t, paused, 1, target)
			require.Equal(t, []string{"beta", "alpha"}, r.keysOfAllPages(paused[0]))
		}
		readOnly := open(t, r.client, Config{ReadOnly: true}).page(tenantsPage)
		require.Len(t, rowsOf(readOnly), 3)
		require.Empty(t, buttonsOf(readOnly))
	})
}

func TestTenantsArePagedAndSearched(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newQueueRig(t)
		names := append(numbered("shop", pageSize+5), "shop")
		for _, name := range names[:len(names)-1] {
			r.enqueueFor(name, 2)
		}
		r.enqueueFor("shop", 1)
		require.Len(t, rowsOf(r.page(tenantsPage)), pageSize)
		require.Equal(t, names, r.keysOfAllPages(tenantsPage))
		require.Equal(t, names[50:55], r.keysOfAllPages(tenantsPage+"&q=P-05"))
		require.Equal(t, "shop", r.keysOfAllPages(tenantsPage + "&q=shop")[0], "the whole name comes first")
	})
}

func TestUpdatesDoNotReadTheTenantsAgain(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newQueueRig(t)
		r.enqueueFor("first", 1)
		require.Len(t, rowsOf(r.page(tenantsPage)), 1)
		r.enqueueFor("second", 1)
		var updated string
		for range 3 {
			time.Sleep(censusIdle / 2)
			updated = string(r.update(tenantsPage).Body)
			require.Len(t, rowsOf(updated), 1)
		}
		require.Contains(t, updated, "Read 15m 00s ago")

		reloaded := r.page(tenantsPage)
		require.Len(t, rowsOf(reloaded), 2)
		require.Contains(t, reloaded, "Read 0s ago")
		r.ask(buttonsOf(reloaded)["tenant-pause"], "").answer(http.StatusSeeOther)
		require.Contains(t, buttonsOf(string(r.update(tenantsPage).Body)), "tenant-resume", "an action shows its result")
	})
}

// submit returns the request of a page's search form in a browser without scripts.
func submit(page, search string) string {
	fields := url.Values{"q": {search}}
	for _, m := range regexp.MustCompile(`<input type="hidden" name="([^"]*)" value="([^"]*)"`).FindAllStringSubmatch(page, -1) {
		fields.Set(m[1], html.UnescapeString(m[2]))
	}
	return "queue?" + fields.Encode()
}

func TestAnyNameOfATenantSurvivesLinksAndForms(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 255)
	for name, similar := range map[string]string{
		" a ": "a", " ": "  ", "<b>/&tenant=%41+#": "<b>/", "a\r\nb": `a\r\nb`, "\xff\x00": "\xfe\x00", long + "1": long + "2",
	} {
		bubble.Test(t, func(t *testing.T) {
			ctx, r := t.Context(), newQueueRig(t)
			own, other := r.enqueueFor(name, 2), r.enqueueFor(similar, 1)
			require.NotEqual(t, tenantLabel(name), tenantLabel(similar))
			page := r.current(tenantsPage)
			requireEscaped(t, tenantsPage, page)
			row := rowsOf(page)[0]
			require.Equal(t, []string{tenantLabel(name)}, submatches(`title="Its jobs">([^<]*)</a>`, row))

			jobs := submatches(`href="([^"]*)"`, row)[0]
			require.ElementsMatch(t, own, r.keysOfAllPages(jobs))
			requireEscaped(t, jobs, r.page(jobs))
			searched := submit(r.page(jobs), "hello")
			if location := r.send(http.MethodGet, searched, "").Header().Get("Location"); location != "" {
				searched = location
			}
			require.ElementsMatch(t, own, r.keysOfAllPages(searched))

			r.ask(buttonsOf(row)["tenant-pause"], "").answer(http.StatusSeeOther)
			tenants, err := r.q.Tenants(ctx)
			require.NoError(t, err)
			for _, tenant := range tenants {
				require.Equal(t, tenant.Name == name, tenant.Paused, "%q", tenant.Name)
			}
			require.Equal(t, http.StatusSeeOther, r.post(buttonsOf(r.page(tenantsPage))["tenant-resume"], ""))
			require.NotContains(t, r.page(tenantsPage), "tenant-resume")

			purge := r.ask(buttonsOf(row)["tenant-purge"], "")
			require.Contains(t, purge.text, fmt.Sprintf("Delete 2 waiting jobs of tenant %q in queue q?", name))
			purge.answer(http.StatusOK)
			require.Equal(t, other, r.list("all", ""))
		})
	}
}

func TestPurgeOfATenantTakesWhatItHasCounted(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t)
		var log logtest.Recorder
		c := fixture.NewClient(t, cluster.Endpoints(), client.Config{Logger: slog.New(slog.NewJSONHandler(&log, nil))})
		q, err := queue.Open[queue.Task](t.Context(), c, "q", queue.WithShards(4))
		require.NoError(t, err)
		r := &queueRig{open(t, c, Config{}), c, q}
		r.enqueueFor("acme", 3)
		r.enqueueFor("acme", 2, queue.Delay(time.Hour))
		spared := append(r.enqueueFor("other", 1), r.buryFor("acme"), r.enqueue("mail", "of nobody"))

		purge := r.ask(buttonsOf(r.page(tenantsPage + "&q=ACM"))["tenant-purge"], "")
		require.Equal(t, "Delete 5 waiting jobs", purge.button)
		spared = append(spared, r.enqueueFor("acme", 1)...)
		require.Contains(t, purge.answer(http.StatusOK), "5 waiting jobs deleted.")
		require.ElementsMatch(t, spared, r.list("all", ""))
		require.Regexp(t, `"console action".*action=tenant-purge.*tenant=acme.*5 waiting jobs deleted`, log.String())
	})
}

func TestNoActionTakesAnEmptyTenantForAll(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newQueueRig(t)
		r.enqueueFor("acme", 1)
		r.buryFor("acme")
		before := r.client.Seen()
		refuses := func(action, more string) {
			w := r.send(http.MethodPost, "do?name=q&state=ready&action="+action+more, "all=yes&confirmed=yes")
			require.Equal(t, http.StatusBadRequest, w.Code, action+more)
			require.Contains(t, submatches(`<code>(.*)</code>`, w.Body.String())[0], "tenant", action+more)
		}
		for action := range merged(queueActions, tenantActions) {
			refuses(action, "&tenant=")
		}
		for action := range tenantActions {
			refuses(action, "")
		}
		for _, action := range []string{"queue-pause", "queue-resume", "error-redrive"} {
			refuses(action, "&tenant=acme")
		}
		require.Equal(t, before, r.client.Seen(), "nothing was written")
	})
}

func TestListsShowAndFilterTheTenant(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newQueueRig(t)
		require.NoError(t, r.q.KeepFinished(ctx, time.Hour, 100))
		fill := func(tenant string) map[string]string {
			canceled := r.enqueueFor(tenant, 1)[0]
			require.NoError(t, r.q.Cancel(ctx, queue.ID(canceled)))
			return map[string]string{
				"ready": r.enqueueFor(tenant, 1, queue.Unique("key-"+tenant))[0], "delayed": r.enqueueFor(tenant, 1, queue.Delay(time.Hour))[0],
				"dead": r.buryFor(tenant), "finished": canceled,
			}
		}
		own, others := fill("acme"), fill("other")
		for state, id := range own {
			filter := submatches(`href="([^"]*)">acme<`, r.current("queue?name=q&state="+state))
			require.Len(t, filter, 1, state)
			require.Equal(t, []string{id}, r.keysOfAllPages(filter[0]), state)
			require.Equal(t, filter, submatches(`href="([^"]*)">acme<`, r.page("job?name=q&id="+id)), state)
		}
		const all = "queue?name=q&state=all&tenant=acme"
		require.Len(t, r.keysOfAllPages(all), 3)
		require.Len(t, submatches(`<a href="([^"]*tenant=acme)"[^>]*>(?:Ready|Running|Delayed|Retrying|Dead|Finished|All)`, r.page(all)), 7)
		require.Empty(t, r.keysOfAllPages(all+"&q=key-other"))
		require.Contains(t, r.page(all+"&q="+others["ready"]), "does not belong to this tenant")
	})
}

func TestActionsOnAFilteredListKeepTheTenant(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ state, action string }{
		{"dead", "queue-redrive"}, {"dead", "queue-purge"}, {"dead", "jobs-retry"}, {"dead", "jobs-delete"},
		{"delayed", "queue-purge"}, {"delayed", "jobs-run"}, {"ready", "queue-purge"}, {"ready", "jobs-delete"},
	} {
		bubble.Test(t, func(t *testing.T) {
			r := newQueueRig(t)
			for _, tenant := range []string{"acme", "acme", "other", ""} {
				r.enqueueFor(tenant, 1)
				r.enqueueFor(tenant, 1, queue.Delay(time.Hour))
				r.buryFor(tenant)
			}
			list := "queue?name=q&tenant=acme&state=" + c.state
			own := r.keysOfAllPages(list)
			others := slices.DeleteFunc(r.list(c.state, ""), func(id string) bool { return slices.Contains(own, id) })
			require.Len(t, others, 2, c)
			buttons := buttonsOf(r.page(list))
			require.NotContains(t, buttons, "error-redrive", "its groups have all tenants' letters")
			r.refuses(buttons["jobs-delete"], "id="+others[0], "has left this list")

			q := r.ask(buttons[c.action], "all=yes")
			require.Regexp(t, `^\w+ 2 .* of tenant "acme" in queue q\?`, q.text, c)
			require.Contains(t, submatches(`href="([^"]*)">Continue`, q.answer(http.StatusOK))[0], "tenant=acme", c)
			require.ElementsMatch(t, others, r.list(c.state, ""), c)
		})
	}
}

func TestPagesSayWhyAReadyJobWaits(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newQueueRig(t)
		says := func(tenant string, reason queue.WaitReason) {
			t.Helper()
			time.Sleep(5 * time.Second)
			want, list := waitCauses[reason], "queue?name=q&tenant="+tenant
			require.NotZero(t, want)
			require.Contains(t, rowTexts(r.current(list))[0], want.Cause)
			for _, target := range []string{list, "job?name=q&id=" + r.keysOfAllPages(list)[0]} {
				require.Contains(t, html.UnescapeString(r.page(target)), want.Advice, target)
			}
		}
		require.NoError(t, errors.Join(
			r.q.LimitTenant(ctx, "limited", queue.TenantLimits{Running: 1}),
			r.q.LimitTenant(ctx, "slow", queue.TenantLimits{PerSecond: 0.001}),
			r.q.PauseTenant(ctx, "paused")))
		for _, tenant := range []string{"limited", "slow", "paused"} {
			r.enqueueFor(tenant, 2)
		}
		says("limited", queue.NoWorker)
		r.work(3, time.Hour)
		says("limited", queue.TenantAtLimit)
		says("slow", queue.TenantAtRate)
		says("paused", queue.TenantPaused)
		r.enqueueFor("free", 20)
		says("free", queue.WorkersBusy)
		require.NoError(t, r.q.Pause(ctx))
		says("free", queue.QueuePaused)
	})
}

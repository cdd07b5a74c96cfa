package console

import (
	"context"
	"errors"
	"fmt"
	"html"
	"log/slog"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// question is the page that asks for a confirmation.
type question struct {
	b                    *browser
	target, text, button string
}

var questionForm = regexp.MustCompile(`(?s)action="(\./do[^"]*)">\s*<p>(.*?)</p>.*?value="yes">(.*?)</button>`)

func (b *browser) ask(target, body string) question {
	b.t.Helper()
	w := b.send(http.MethodPost, target, body)
	require.Equal(b.t, http.StatusPreconditionRequired, w.Code, "%s", w.Body)
	m := questionForm.FindStringSubmatch(w.Body.String())
	return question{b, html.UnescapeString(m[1]), html.UnescapeString(m[2]), m[3]}
}

func (q question) answer(status int) string {
	q.b.t.Helper()
	w := q.b.send(http.MethodPost, q.target, "confirmed=yes")
	require.Equal(q.b.t, status, w.Code, "%s", w.Body)
	return w.Body.String()
}

// submatches returns the first group of each match in a page.
func submatches(pattern, page string) (found []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(page, -1) {
		found = append(found, html.UnescapeString(m[1]))
	}
	return found
}

// topicRig is a console with a topic "t" and its group "g".
type topicRig struct {
	*browser
	client *client.Client
	topic  *pubsub.Topic[string]
	group  *pubsub.Group[string]
	log    logtest.Recorder // of the console alone
}

func newTopicRig(t *testing.T) *topicRig {
	cluster := servertest.One(t)
	r := &topicRig{client: cluster.Client()}
	logged := fixture.NewClient(t, cluster.Endpoints(), client.Config{Logger: slog.New(slog.NewJSONHandler(&r.log, nil))})
	r.browser = open(t, logged, Config{Hosts: []string{"ops.example.com"}})
	var err error
	r.topic, err = pubsub.Open[string](t.Context(), r.client, "t", pubsub.Unlimited(), pubsub.WithPartitions(2))
	require.NoError(t, err)
	r.group = r.topic.Group("g")
	require.NoError(t, r.group.Seek(t.Context(), pubsub.Earliest()))
	return r
}

// page shows the present, and not a sample that the console took earlier.
func (r *topicRig) page(target string) string {
	r.t.Helper()
	r.forgetSamples()
	return r.browser.page(target)
}

func (b *browser) forgetSamples() {
	v, err := b.handler.(*Console).visitors.find(b.t.Context(), "")
	require.NoError(b.t, err)
	v.sampler.Refresh()
	v.letterCensuses.Forget()
	v.views.Forget()
}

// publish gives each value its first letter as the key.
func (r *topicRig) publish(values ...string) (offsets []string) {
	for _, v := range values {
		o, err := r.topic.Publish(r.t.Context(), v, pubsub.Key(v[:1]), pubsub.WithHeader(v, v))
		require.NoError(r.t, err)
		offsets = append(offsets, o.String())
	}
	return offsets
}

func (r *topicRig) lag() pubsub.Lag {
	lag, err := r.group.Lag(r.t.Context())
	require.NoError(r.t, err)
	return lag
}

// run starts a member, and returns when the group's lag satisfies until.
func (r *topicRig) run(handle func(*pubsub.Msg[string]) error, until func(pubsub.Lag) bool) (stop func()) {
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
	var wg sync.WaitGroup
	wg.Go(func() {
		_ = r.group.Run(ctx, func(_ context.Context, m *pubsub.Msg[string]) error { return handle(m) },
			pubsub.WithBackoff(func(int) time.Duration { return time.Hour }))
	})
	stop = func() { cancel(); wg.Wait() }
	r.t.Cleanup(stop)
	for !until(r.lag()) {
		require.True(r.t, backoff.Sleep(ctx, 10*time.Millisecond), "the group made no progress")
	}
	return stop
}

// bury publishes values, and makes dead letters of all unhandled messages.
func (r *topicRig) bury(cause string, values ...string) []string {
	offsets := r.publish(values...)
	r.run(func(*pubsub.Msg[string]) error { return pubsub.Discard(errors.New(cause)) }, func(l pubsub.Lag) bool { return l.Messages == 0 })()
	r.forgetSamples()
	return offsets
}

func (r *topicRig) dead() (values []string) {
	for l, err := range r.group.Dead(r.t.Context()) {
		require.NoError(r.t, err)
		values = append(values, l.Msg.Value)
	}
	return values
}

func numbered(prefix string, n int) (values []string) {
	for i := range n {
		values = append(values, fmt.Sprintf("%s-%03d", prefix, i))
	}
	return values
}

// keysOfAllPages follows a list's links, and returns the offsets of its rows.
func (b *browser) keysOfAllPages(target string) (keys []string) {
	for next := []string{target}; len(next) > 0; {
		page := b.page(next[0])
		keys, next = append(keys, submatches(`<tr data-key="([^"]*)"`, page)...), submatches(`rel="next" href="([^"]*)"`, page)
	}
	return keys
}

func TestAllThatMatchSparesOthersAndLaterArrivals(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newTopicRig(t)
		other := r.bury("refused", "b<1>")
		matching := r.bury("Timeout", numbered("a", letterBatch+6)...)
		require.Equal(t, slices.Concat(other, matching), r.keysOfAllPages("topic?name=t&tab=messages"))
		require.Equal(t, matching[3:], r.keysOfAllPages("topic?name=t&tab=messages&start="+matching[3]))
		require.Equal(t, other, r.keysOfAllPages("topic?name=t&tab=messages&q=B%3C1"))
		require.Contains(t, r.page("message?name=t&offset="+matching[5]), "a-005")
		slices.Reverse(matching)
		require.Equal(t, slices.Concat(matching, other), r.keysOfAllPages("group?name=t&group=g"), "newest first")
		require.Equal(t, matching, r.keysOfAllPages("group?name=t&group=g&q=+timeOUT"))

		target := submatches(`formaction="([^"]*letters-redrive[^"]*)"`, r.page("group?name=t&group=g&q=timeout"))[0]
		q := r.ask(target, "all=yes")
		require.Contains(t, q.text, "Redrive 70 dead letters of group g of topic t matching “timeout”?")
		require.Equal(t, "Redrive 70 dead letters", q.button)
		r.bury("Timeout", "a-late")
		require.Contains(t, q.answer(200), "70 dead letters redriven.")
		require.Contains(t, q.answer(409), "used already")
		require.Equal(t, []string{"b<1>", "a-late"}, r.dead())

		var handled []string // of one key, so one at a time
		r.run(func(m *pubsub.Msg[string]) error { handled = append(handled, m.Value); return nil }, func(l pubsub.Lag) bool { return l.Messages == 0 })()
		require.Equal(t, numbered("a", 70), handled)
	})
}

func TestRedriveStopsOnlyWhenNoLetterFindsRoom(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newTopicRig(t)
		for _, key := range numbered("k", 12) {
			_, err := r.topic.Publish(t.Context(), key, pubsub.Key(key))
			require.NoError(t, err)
		}
		r.bury("failed")
		require.NoError(t, r.topic.SetRetention(t.Context(), pubsub.Retention{Messages: 2}))
		const redrive = "do?action=letters-redrive&name=t&group=g"

		began := time.Now()
		result := r.ask(redrive, "all=yes").answer(http.StatusServiceUnavailable)
		require.Contains(t, result, "2 of 12 dead letters redriven, then: ")
		require.Contains(t, result, "let the group catch up or raise the limit")
		require.Equal(t, http.StatusServiceUnavailable, r.post("do?action=letter-redrive&name=t&group=g&offset="+r.firstDead(), ""))
		require.LessOrEqual(t, time.Since(began), 4*r.client.RequestTimeout())
		require.Len(t, r.dead(), 10)

		slow := func(*pubsub.Msg[string]) error { time.Sleep(2 * time.Second); return nil }
		r.run(slow, func(pubsub.Lag) bool { return true })
		require.Contains(t, r.ask(redrive, "all=yes").answer(http.StatusOK), "10 dead letters redriven.")
		require.Zero(t, r.lag().Trimmed)
	})
}

func (r *topicRig) firstDead() string {
	letters, err := r.group.DeadPage(r.t.Context(), pubsub.Offset{}, 1)
	require.NoError(r.t, err)
	return letters[0].Msg.Offset.String()
}

func TestTickedRowsAreCountedAsTheyAre(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newTopicRig(t)
		o := r.bury("failed", "a", "b", "c", "d")
		const purge, redrive = "do?action=letters-purge&name=t&group=g", "do?action=letter-redrive&name=t&group=g&offset="
		for body, status := range map[string]int{
			"": 400, "all=yes&id=" + o[0]: 400, "all=no": 400, "id=15": 400, "id=" + o[0] + "&group=other": 400, "id=1.0": 409,
			strings.Join(numbered("&id=1", tickedMax+1), ""): 400,
		} {
			require.Equal(t, status, r.post(purge, body+"&confirmed=yes"), shorten(body))
		}
		require.Len(t, r.dead(), 4)

		q := r.ask(purge, url.Values{"id": {o[2], o[0], o[1], o[1], "1.0"}}.Encode())
		require.Contains(t, q.text, "Delete 3 dead letters")
		require.Contains(t, q.text, "1 more, no longer in this list")
		single := r.ask("do?action=letter-purge&name=t&group=g&offset="+o[1], "")
		require.Equal(t, 303, r.post(redrive+o[1], ""))
		r.bury("failed again")
		single.answer(409)
		require.Contains(t, q.answer(200), "2 of 3 dead letters deleted.")
		require.Equal(t, []string{"b", "d"}, r.dead(), "b has died again since the question")
		require.Contains(t, r.log.String(), "id="+o[2])
		require.Contains(t, r.log.String(), `"result":"2 of 3 dead letters deleted.`)
	})
}

func TestSeekSaysWhatItDoesAndRefusesAmbiguousPositions(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newTopicRig(t)
		o := r.publish("a", "b", "c", "d", "e")
		const seek = "do?action=group-seek&name=t&group=g"
		for _, to := range []string{"", "15", " 0", "+15", "1.5", "+15m", "2d", "9999.0", "revision 9999", "revision 1.5", "2999-01-01T00:00:00Z", "10:30"} {
			require.Equal(t, 400, r.post(seek, "confirmed=yes&to="+url.QueryEscape(to)), to)
		}
		require.EqualValues(t, 5, r.lag().Messages)
		for _, test := range []struct {
			to                  string
			skipped, added, lag int
		}{{o[2], 3, 0, 2}, {" Earliest\r\n", 0, 3, 5}, {"Revision " + strings.Split(o[3], ".")[0], 4, 0, 1}, {"1.5h", 0, 4, 5}} {
			q := r.ask(seek, "to="+url.QueryEscape(test.to))
			require.Regexp(t, fmt.Sprintf("skips %d unhandled messages? and goes back over %d earlier", test.skipped, test.added), q.text)
			q.answer(303)
			require.EqualValues(t, test.lag, r.lag().Messages, test.to)
		}
		q := r.ask(seek, "to=latest")
		r.publish("later")
		q.answer(303)
		require.EqualValues(t, 1, r.lag().Messages, "what arrived after the question is not skipped")
		require.Regexp(t, `>revision \d+<`, r.page("group?name=t&group=g"))
		require.Contains(t, r.log.String(), "to=latest")

		q = r.ask(seek, "to=earliest")
		require.NoError(t, r.group.Delete(t.Context()))
		q.answer(409)
		q = r.ask(seek, "to=earliest")
		require.Contains(t, q.text, "The group does not exist, and is created.")
		q.answer(303)
	})
}

func TestGroupPageShowsFailuresAndOwners(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newTopicRig(t)
		r.publish("a", "b", "c")
		r.run(func(*pubsub.Msg[string]) error { return errors.New("database is down") }, func(l pubsub.Lag) bool { return l.Failing == 3 })
		page := r.page("group?name=t&group=g")
		require.Contains(t, page, `database is down</td><td class="n">3<`)
		require.Contains(t, submatches(`title="Consumer [^"]*">([^<]*)<`, page), r.lag().Members[0].Process)
	})
}

func TestTopicPageListsDurablesAndWhatWasTrimmed(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newTopicRig(t)
		r.publish("a", "b", "c", "d")
		for m, err := range r.topic.Subscribe(ctx, pubsub.Durable("audit", pubsub.Earliest())) {
			require.NoError(t, err)
			m.Done()
			break
		}
		require.Regexp(t, `(?s)Durable subscriptions.*<b>audit</b>.*<td class="n">3</td>`, r.page("topic?name=t"))

		_, err := r.client.Put(ctx, "topic/t:group/g/lost", []byte(`{"messages":1234,"until":1}`))
		require.NoError(t, err)
		for _, target := range []string{"topic?name=t", "group?name=t&group=g"} {
			require.Contains(t, r.page(target), `<span class="error">1,234</span>`, target)
		}
	})
}

func TestChangesThatCannotSpareANewcomerAreRefused(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), servertest.One(t).Client()
		b := open(t, c, Config{})
		lease, err := c.Grant(ctx, time.Hour)
		require.NoError(t, err)
		var held *lock.Held
		for _, test := range []struct {
			target, first, second string
			arrive                func(n int) error
		}{
			{"lease-revoke&id=" + lease.ID.String(), "its 1 key,", "its 2 keys", func(n int) error {
				_, err := c.Put(ctx, strconv.Itoa(n), nil, client.WithLease(lease.ID))
				return err
			}},
			{"barrier-reset&name=b", "1 participant?", "2 participants", func(int) error {
				_, err := barrier.NewCyclic(c, "b", 3).Join(ctx)
				return err
			}},
			{"lock-request&name=l", "1 holder of", "1 holder of", func(int) (err error) {
				if held != nil {
					require.NoError(t, held.Release(ctx))
				}
				held, err = lock.New(c, "l").Acquire(ctx)
				return err
			}},
		} {
			require.NoError(t, test.arrive(1))
			q := b.ask("do?action="+test.target, "")
			require.Contains(t, q.text, test.first)
			require.NoError(t, test.arrive(2))
			q.answer(409)
			q = b.ask("do?action="+test.target, "")
			require.Contains(t, q.text, test.second)
			q.answer(303)
		}
	})
}

func TestNoConfirmationIsLabelledCancel(t *testing.T) {
	for name, a := range actions {
		require.NotEqual(t, a.run == nil, a.plan == nil, "%s has either run or plan", name)
		if a.question != "" && a.confirm == "" {
			require.NotContains(t, a.label, "Cancel", name)
		}
		require.NotContains(t, a.confirm, "Cancel", name)
	}
}

func TestLogNamesTheKeyButNotItsValue(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newTopicRig(t)
		require.Equal(t, 303, r.post("do?action=key-put&revision=0", "key=flags/checkout&value=hunter2"))
		require.Equal(t, 409, r.post("do?action=key-put&revision=0&key=flags/checkout&value=hunter2", ""))
		require.Len(t, submatches(`key=(flags/checkout)&revision=0","value_length":7`, r.log.String()), 2)
		require.NotContains(t, r.log.String(), "hunter2")
	})
}

func TestLogNamesTheClientOfAProxy(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newTopicRig(t)
		require.Equal(t, 303, r.post("do?action=key-put&revision=0", "key=local"))
		require.NotContains(t, r.log.String(), "forwarded_for")
		hops := strings.Repeat("192.0.2.1, ", loggedBytes) + "192.0.2.7"
		require.Equal(t, 303, r.post("do?action=key-put&revision=0", "key=proxied", header("X-Forwarded-For", hops)))
		require.Contains(t, r.log.String(), `"forwarded_for":"`+hops[len(hops)-loggedBytes:]+`"`)
	})
}

func TestSearchFindsTextHoweverItIsEscaped(t *testing.T) {
	t.Parallel()
	for q, text := range map[string]string{
		"MÜLLER":         `{"name": "M\u00fcller"}`, // Python
		"łódź 😀":         `"\u0141\u00F3d\u017A \ud83d\ude00"`,
		"/orders/7":      `{"url":"\/orders\/7"}`, // PHP
		"a=b+c":          `"a\u003db\u002Bc"`,     // Gson and .NET
		`<"a">`:          `"\u003c\"a\"\u003e"`,
		`c:\new`:         `"C:\\new"`,
		`M\u00fcller`:    `"M\u00fcller"`,
		`failed\n\x1b[0`: "failed\n\x1b[0m", // copied from a page
	} {
		require.True(t, matcher(q)([]byte("other"), []byte(text)), "%s in %s", q, text)
		require.False(t, matcher(q+"x")([]byte(text)), "%sx in %s", q, text)
	}
	require.False(t, matcher("ü")([]byte(`"\\u00fc \u00f \`)), "an escaped backslash starts no escape")
}

func TestSearchIsBoundedAndResumes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const total = 2*searchRowsMax + 500
		for _, test := range []struct{ every, size, pages int }{{total, 1, 3}, {100, 1, 5}, {total, searchBytesMax / 4096, 6}} {
			var found []int
			pages, scanned := 0, 0
			for next := "./list"; next != ""; pages++ {
				u, err := url.Parse(next)
				require.NoError(t, err)
				from, _ := strconv.Atoi(u.Query().Get("from"))
				out, err := search(request{Values: u.Query(), Page: "list"}, func(yield func(int, error) bool) {
					for i := from + 1; i <= total; i++ {
						if !yield(i, nil) {
							return
						}
					}
				}, func(i int) candidate { return candidate{strconv.Itoa(i), test.size, i%test.every == 0} })
				require.NoError(t, err)
				require.LessOrEqual(t, out.Scanned-scanned, searchRowsMax)
				require.Equal(t, out.Next != "" && len(out.Rows) < pageSize, out.Stopped)
				found, next, scanned = append(found, out.Rows...), out.Next, out.Scanned
			}
			require.Len(t, found, total/test.every)
			require.Equal(t, [2]int{test.pages, total}, [2]int{pages, scanned})
		}
	})
}

func TestSelectionsAndOpenQuestionsAreBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		endless := func(yield func(int, error) bool) {
			for i := 0; yield(i, nil); {
				i++
			}
		}
		all, err := choose(url.Values{"all": {"yes"}}, source[int]{rows: endless, look: func(int) candidate { return candidate{match: true} }},
			func(i int) int { return i })
		require.NoError(t, err)
		large := all.plan(change[int]{verb: "Delete", noun: "row", done: "deleted", apply: func(context.Context, []int) (int, error) { return 7, errReadOnly }})
		require.Contains(t, large.question, "The scan stopped after 250,000 rows")
		_, err = large.run(t.Context())
		require.ErrorContains(t, err, "7 of 250,000 rows deleted")

		for kept, p := range map[int]plan{2: large, plansMax: {}} {
			var ps plans
			var tokens []string
			for range kept + 1 {
				tokens = append(tokens, ps.keep(p))
			}
			for i, token := range tokens {
				_, err := ps.take(token)
				require.Equal(t, i == 0, err != nil, "only the oldest is dropped")
			}
		}
	})
}

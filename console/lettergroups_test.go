package console

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// groupsOf returns each group of a page as its count and error, and the URLs of their buttons.
func groupsOf(page string) (groups, buttons []string) {
	texts := submatches(`title="The newest of them">([^<]*)`, page)
	for i, n := range submatches(`<li data-key="\w+">\s*<span[^>]*>([^<]*)`, page) {
		groups = append(groups, n+" "+texts[i])
	}
	return groups, submatches(`action="(\./do\?action=error-redrive[^"]*)"`, page)
}

const deadTab = "queue?name=q&state=dead"

func TestEachGroupRedrivesOnlyItsOwnLetters(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newQueueRig(t)
		causes := []string{"timeout", "", "row 1 is bad", "timeout again", "500", "row 22 is bad", "timeout", "row 3f is bad"}
		var ids []string
		for _, cause := range causes {
			ids = append(ids, r.bury("", cause))
		}
		groups, buttons := groupsOf(r.show(deadTab))
		require.Equal(t, []string{"3 row 3f is bad", "2 timeout", "1 500", "1 timeout again", "1 No error was recorded"}, groups)

		redrive := func(group int, want ...queue.ID) {
			t.Helper()
			require.Contains(t, r.ask(buttons[group], "").answer(http.StatusOK), plural(len(want), "dead letter")+" put back")
			require.Len(t, r.list("ready", ""), len(want))
			n, err := r.q.CancelAll(t.Context(), want...)
			require.NoError(t, err)
			require.Len(t, want, n)
			r.forgetSamples()
			require.Empty(t, r.list("ready", ""))
			r.refuses(buttons[group], "", "the dead letters of this group are gone")
		}
		id := func(i int) queue.ID { return queue.ID(ids[i]) }
		redrive(4, id(1))
		redrive(1, id(0), id(6))
		redrive(0, id(2), id(5), id(7))
		groups, _ = groupsOf(r.page(deadTab))
		require.Equal(t, []string{"1 500", "1 timeout again"}, groups)
	})
}

func TestGroupSparesLettersThatDiedAfterThePage(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newQueueRig(t)
		dieAgain := func(id string) {
			_, err := r.q.Dead().Redrive(t.Context(), queue.ID(id))
			require.NoError(t, err)
			r.end(func(ctx context.Context, d *delivery) error {
				return d.Finish(ctx, queue.Discard(errors.New("timeout")))
			})
		}
		oldest, middle, newest := r.bury("", "timeout"), r.bury("", "timeout"), r.bury("", "timeout")
		_, buttons := groupsOf(r.show(deadTab))
		afterPage := r.bury("", "timeout")
		dieAgain(newest)

		q := r.ask(buttons[0], "")
		require.Contains(t, q.text, "Redrive 2 dead letters of queue q?")
		require.Contains(t, q.text, "Their errors are like “timeout”.")
		afterQuestion := r.bury("", "timeout")
		dieAgain(oldest)
		require.Contains(t, q.answer(http.StatusOK), "1 of 2 dead letters put back")
		require.Equal(t, []string{middle}, r.list("ready", ""))
		require.Equal(t, []string{oldest, afterQuestion, newest, afterPage}, r.list("dead", ""))
	})
}

func TestGroupsRedriveFollowsTheRulesOfActions(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t)
		var log logtest.Recorder
		c := cluster.Client()
		q, err := queue.Open[queue.Task](t.Context(), c, "q")
		require.NoError(t, err)
		logged := fixture.NewClient(t, cluster.Endpoints(), client.Config{Logger: slog.New(slog.NewJSONHandler(&log, nil))})
		r := &queueRig{open(t, logged, Config{}), c, q}
		r.bury("", "cannot decode hunter")
		r.bury("", "cannot decode hunter")
		_, buttons := groupsOf(r.show(deadTab))

		readOnly := open(t, c, Config{ReadOnly: true})
		groups, none := groupsOf(readOnly.page(deadTab))
		require.Len(t, groups, 1)
		require.Empty(t, none)
		require.Equal(t, http.StatusForbidden, readOnly.post(buttons[0], "confirmed=yes"))
		require.Equal(t, http.StatusForbidden, r.post(buttons[0], "confirmed=yes", header("Sec-Fetch-Site", "cross-site")))
		for _, name := range []string{"error", "newest", "oldest"} {
			u, err := url.Parse(buttons[0])
			require.NoError(t, err)
			require.Equal(t, http.StatusBadRequest, r.post(withQuery("do", u.Query(), []string{name, ""}), "confirmed=yes"), name)
		}
		require.Len(t, r.list("dead", ""), 2)

		r.ask(buttons[0], "").answer(http.StatusOK)
		require.Regexp(t, `action=error-redrive.*"selected":"2","result":"2 dead letters put back`, log.String())
		require.NotContains(t, log.String(), "hunter", "an error can quote a payload")
	})
}

func TestGroupsArePaged(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newQueueRig(t)
		for i := range letterGroupsPerPage + 1 {
			r.bury("", fmt.Sprintf("error %c", 'a'+i))
		}
		first := r.show(deadTab)
		groups, _ := groupsOf(r.page(submatches(`rel="next" href="([^"]*)"`, first)[0]))
		require.Equal(t, []string{"1 error a"}, groups)
		require.NotContains(t, first, "Only the newest")
		require.NotContains(t, r.page(deadTab+"&q=error"), `id="errors"`, "the groups would not be those of the matches")
	})
}

func TestGroupsOfManyLettersCoverTheNewest(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const counted, older = 64, 3
		r := newQueueRig(t)
		for range counted + older {
			r.bury(strings.Repeat("x", searchBytesMax/counted), "too large")
		}
		page := r.show(deadTab)
		require.Contains(t, page, "Only the newest 64 dead letters are counted")
		groups, buttons := groupsOf(page)
		require.Equal(t, []string{"64 too large"}, groups)
		require.Contains(t, r.ask(buttons[0], "").answer(http.StatusOK), "64 dead letters put back")
		page = r.page(deadTab)
		groups, _ = groupsOf(page)
		require.Equal(t, []string{"3 too large"}, groups)
		require.NotContains(t, page, "Only the newest")
	})
}

package console

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// buttonsOf returns the URL of each action of a page, by its name.
func buttonsOf(page string) map[string]string {
	buttons := make(map[string]string)
	for _, target := range submatches(`action="(\./do\?action=[^"]*)"`, page) {
		name, _, _ := strings.Cut(strings.TrimPrefix(target, "./do?action="), "&")
		buttons[name] = target
	}
	return buttons
}

// refuses checks that a click on a button changes nothing, for a reason.
func (b *browser) refuses(target, body, reason string) {
	b.t.Helper()
	w := b.send(http.MethodPost, target, body)
	require.Equal(b.t, http.StatusConflict, w.Code, "%s: %s", target, w.Body)
	require.Contains(b.t, w.Body.String(), reason, target)
}

func TestActionsSpareAQueueThatWasCreatedAgain(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newQueueRig(t)
		r.bury("old", "refused")
		buttons := buttonsOf(r.page("queue?name=q&state=dead"))
		require.Len(t, buttons, 7)
		// The second is the request of a client that names no identity.
		questions := []question{r.ask(buttons["queue-pause"], ""), r.ask("do?action=queue-pause&name=q", "")}

		require.NoError(t, queue.Delete(ctx, r.client, "q"))
		var err error
		r.q, err = queue.Open[queue.Task](ctx, r.client, "q")
		require.NoError(t, err)
		r.bury("new", "refused")
		for _, target := range buttons {
			r.refuses(target, "all=yes", "the queue was deleted and created again since the page was shown")
		}
		for _, q := range questions {
			require.Contains(t, q.answer(http.StatusConflict), "the queue was deleted and created again since the question was asked")
		}
		stats, err := r.q.Stats(ctx)
		require.NoError(t, err)
		require.False(t, stats.Paused)
		require.Equal(t, 1, stats.Dead)
	})
}

func TestSeekSparesAGroupThatWasCreatedAgain(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newTopicRig(t)
		r.publish("a", "b")
		seek := buttonsOf(r.page("group?name=t&group=g"))["group-seek"]
		r.ask(seek, "to=earliest").answer(http.StatusSeeOther)
		q := r.ask(seek, "to=latest") // a seek keeps the group's identity

		require.NoError(t, r.group.Delete(ctx))
		r.refuses(seek, "to=latest", "the group was deleted")
		require.NoError(t, r.group.Seek(ctx, pubsub.Earliest()))
		r.refuses(seek, "to=latest", "the group was deleted")
		require.Contains(t, q.answer(http.StatusConflict), "the group was deleted")
		require.EqualValues(t, 2, r.lag().Messages)
	})
}

func TestActionsSpareTheSuccessorOfWhatThePageShowed(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), newTopicRig(t)
		for _, c := range []struct {
			page, action, reason string
			start                func() (end func() error)
		}{
			{"lock?name=l", "lock-request", "the holders have changed", func() func() error {
				held, err := lock.New(r.client, "l").Acquire(ctx)
				require.NoError(t, err)
				return func() error { return held.Release(ctx) }
			}},
			{"barrier?name=b", "barrier-reset", "the participants have changed", func() func() error {
				party, err := barrier.NewPhaser(r.client, "b").Register(ctx)
				require.NoError(t, err)
				return func() error { return party.ArriveAndDeregister(ctx) }
			}},
			{"service?name=s", "service-drain", "the instance has registered again", func() func() error {
				reg, err := discovery.Register(ctx, r.client, discovery.Instance[string]{Service: "s", ID: "a", Addr: "10.0.0.1:80"})
				require.NoError(t, err)
				return func() error { return reg.Close(ctx) }
			}},
		} {
			end := c.start()
			target := buttonsOf(r.page(c.page))[c.action]
			r.ask(target, "")
			require.NoError(t, end())
			end = c.start()
			r.refuses(target, "", c.reason)
			require.NoError(t, end())
		}
	})
}

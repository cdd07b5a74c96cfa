package console

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// untilBlocked is long enough for a failing key or group to be reported.
const untilBlocked = 90 * time.Second

func TestBlockedKeyIsBuriedByItsButton(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newTopicRig(t)
		offsets := r.publish("a-bad", "a-later")
		later := make(chan string, 1)
		ctx, stop := context.WithCancel(t.Context())
		stopped := make(chan error)
		go func() {
			stopped <- r.group.Run(ctx, func(_ context.Context, m *pubsub.Msg[string]) error {
				if m.Value == "a-bad" {
					return pubsub.Retry(errors.New("<no address>"), time.Hour)
				}
				later <- m.Value
				return nil
			})
		}()
		time.Sleep(untilBlocked)

		page := r.page("group?name=t&group=g")
		require.Regexp(t, `(?s)Blocked keys.*>`+offsets[0]+`<.*>a<.*&lt;no address&gt;`, page)
		require.Empty(t, later)
		asked := time.Now()
		r.ask(buttonsOf(page)["message-bury"], "").answer(http.StatusSeeOther)

		require.Equal(t, "a-later", <-later)
		require.Less(t, time.Since(asked), time.Minute)
		require.Equal(t, []string{"a-bad"}, r.dead())
		require.NotContains(t, r.page("group?name=t&group=g"), "Blocked keys")
		stop()
		require.ErrorIs(t, <-stopped, context.Canceled)
	})
}

func TestBlockedGroupIsBuriedByItsButton(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newQueueRig(t)
		bad := r.enqueue("mail", "bad", queue.Group("<customer>"))
		later := r.enqueue("mail", "later", queue.Group("<customer>"))
		r.end(func(ctx context.Context, d *queue.Delivery[queue.Task]) error {
			return d.Finish(ctx, queue.Retry(errors.New("no address"), time.Hour))
		})
		time.Sleep(untilBlocked)

		page := r.current("queue?name=q")
		require.Regexp(t, `(?s)Blocked groups.*&lt;customer&gt;.*no address`, page)
		require.Contains(t, buttonsOf(r.page("job?name=q&id="+bad)), "job-bury")
		require.NotContains(t, buttonsOf(r.page("job?name=q&id="+later)), "job-bury", "it has not failed")
		asked := time.Now()
		r.ask(buttonsOf(page)["job-bury"], "").answer(http.StatusSeeOther)

		r.end(func(ctx context.Context, d *queue.Delivery[queue.Task]) error {
			require.EqualValues(t, later, d.ID)
			return d.Finish(ctx, nil)
		})
		require.Less(t, time.Since(asked), time.Minute)
		require.Equal(t, []string{bad}, r.list("dead", ""))
		require.NotContains(t, r.current("queue?name=q"), "Blocked groups")
	})
}

package console

import (
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// wholeTargets are the actions whose target is all that the parameter "name" names.
var wholeTargets = map[string]bool{
	"queue-pause": true, "queue-resume": true, "queue-purge": true, "queue-redrive": true, "lock-request": true, "barrier-reset": true,
}

func TestEmptySelectionSelectsNothing(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx, topics := t.Context(), newTopicRig(t)
		topics.bury("refused", "a", "b")
		c := topics.client
		q, err := queue.Open[queue.Task](ctx, c, "t")
		require.NoError(t, err)
		r := &queueRig{topics.browser, c, q}
		r.bury("", "refused")
		r.enqueue("mail", "", queue.Delay(time.Hour))
		r.enqueue("mail", "")
		_, err = lock.New(c, "t").Acquire(ctx)
		require.NoError(t, err)
		_, err = discovery.Register(ctx, c, discovery.Instance[string]{Service: "s", ID: "a", Addr: "a:1"})
		require.NoError(t, err)
		time.Sleep(time.Hour) // until the workers' last reports have expired
		revision := func() client.Revision {
			res, err := c.Get(ctx, "any")
			require.NoError(t, err)
			return res.Revision
		}
		before := revision()

		for name := range actions {
			for _, target := range []string{"", "t", "s"} {
				if target != "" && wholeTargets[name] {
					continue
				}
				for _, state := range []string{"", "all", "dead"} {
					for _, empty := range []string{"", "&id=&all=&offset=&to=&key=&token=&term=&error=&q=", "&token=0&term=0&revision=0"} {
						status := r.post("do?group=g&action="+name+"&name="+target+"&state="+state, "confirmed=yes"+empty)
						require.GreaterOrEqual(t, status, http.StatusBadRequest, "%s of %q in %q with %q", name, target, state, empty)
					}
				}
			}
		}
		r.post("do?action=jobs-delete&name=t&state=all&q="+url.QueryEscape(`kind:""`), "confirmed=yes&all=yes")
		require.Equal(t, before, revision(), "nothing was written")
	})
}

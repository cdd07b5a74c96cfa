package console

import (
	"context"
	"fmt"
	"html"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// The handover from ann to cy skips bob, which is cut off for longer than the console waits.
func TestHandOverSaysWhatHappened(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var candidates sync.WaitGroup
		defer candidates.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		m := fixture.Start(t)
		start := func(id string) (cut func(time.Duration)) {
			c, cut := m.ClientWith(client.Config{SessionTTL: 5 * time.Minute})
			candidates.Go(func() {
				_ = election.New[string](c, "job", election.WithIdentity(id)).Run(ctx, id, untilAsked) // it ends with the test
			})
			m.Elapse(time.Second)
			return cut
		}
		start("ann")
		cutBob := start("bob")
		start("cy")
		c := m.Client()
		b := open(t, c, Config{})
		handOver := func(to int, status int) string {
			queue, err := election.New[string](c, "job").Candidates(ctx)
			require.NoError(t, err)
			const action = "do?action=election-hand-over&name=job&term=%d&to=%s&identity=%d"
			return html.UnescapeString(b.ask(fmt.Sprintf(action, queue[0].Term, queue[to].ID, queue[to].Term), "").answer(status))
		}

		cutBob(2 * stepDownTimeout)
		require.Contains(t, handOver(2, http.StatusServiceUnavailable), `waiting for the candidate "bob" to yield to "cy"`)
		require.NotContains(t, b.page("election?name=job"), ">leader<")
		require.Regexp(t, `>job</a></td><td>–</td>`, b.page("elections"))

		m.Elapse(2 * stepDownTimeout)
		require.Contains(t, b.page("elections"), ">job</a></td><td>cy</td>")
		handOver(2, http.StatusSeeOther)
		leader, err := election.New[string](c, "job").Leader(ctx)
		require.NoError(t, err)
		require.Equal(t, "bob", leader.ID)
	})
}

func untilAsked(ctx context.Context, _ *election.Leadership[string]) error {
	<-ctx.Done()
	return nil
}

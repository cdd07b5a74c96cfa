package console

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/traceback"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestHoldsShowTheirCallerAndTime(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := fixture.Start(t).Client()
		ctx := caller.With(t.Context(), caller.Process{Host: "web", PID: 7})
		_, err := lock.New(c, "l").Acquire(ctx)
		require.NoError(t, err)
		acquired := time.Now()
		_, err = election.New[string](c, "e").Campaign(ctx, "")
		require.NoError(t, err)
		time.Sleep(10 * time.Minute)

		b := open(t, c, Config{})
		for _, target := range []string{"locks", "lock?name=l", "elections", "election?name=e"} {
			require.Contains(t, b.page(target), "web/7", target)
		}
		require.Contains(t, b.page("lock?name=l"), "since "+utc(acquired))
		require.Contains(t, b.page("locks"), `<td class="n">`+ago(acquired)+"</td>")
	})
}

func TestTracebackIsOnlyOnTheJobsPage(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newQueueRig(t)
		r.bury("", (&traceback.Failure{Message: "boom", Traceback: "at send"}).Error())
		id := r.bury("", (&traceback.Failure{Message: "boom", Traceback: "at <module>"}).Error())

		list := r.show(deadTab)
		groups, _ := groupsOf(list)
		require.Equal(t, []string{"2 boom"}, groups)
		require.NotContains(t, list, "Traceback")
		require.Contains(t, r.page("job?name=q&id="+id), "at &lt;module&gt;")
	})
}

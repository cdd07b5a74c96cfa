package cli

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
)

func TestBlockedGroupIsShownAndBuried(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		handled := make(chan struct{}, 1)
		s := serveHTTP(t, memnet.Listen(t), func(w http.ResponseWriter, r *http.Request) {
			if r.ContentLength == int64(len("bad")) {
				http.Error(w, "database is down", http.StatusInternalServerError)
				return
			}
			handled <- struct{}{}
		})
		const namespace = "--namespace=shop/"
		sh := newShell(t)
		id := strings.TrimSpace(sh.must("", "queue", "push", namespace, "mail", "bad", "--group=g"))
		sh.must("", "queue", "push", namespace, "mail", "next", "--group=g")
		lines, stop := sh.begin("queue", "work", namespace, "mail", "--url="+s.URL)
		defer stop()
		bury := "latchkey queue bury --namespace=shop/ mail " + id
		require.Contains(t, readUntil(t, lines, "group is blocked"), bury)

		require.Regexp(t, `\nblocked 1\ngroup "g" is blocked since .*database is down"\n  `+bury+"\n$", sh.must("", "queue", "stats", namespace, "mail"))
		var stats struct {
			Blocked int
			Groups  []struct{ Group, Job, Error, Bury string } `json:"blocked_groups"`
		}
		require.NoError(t, json.Unmarshal([]byte(sh.must("", "queue", "stats", namespace, "mail", "--output=json")), &stats))
		require.Equal(t, []any{1, "g", id, bury}, []any{stats.Blocked, stats.Groups[0].Group, stats.Groups[0].Job, stats.Groups[0].Bury})
		require.Contains(t, stats.Groups[0].Error, "database is down")

		sh.fails(cmdutil.ExitUsage, "queue", "bury", namespace, "mail")
		require.Contains(t, sh.fails(cmdutil.ExitError, "queue", "bury", namespace, "mail", id, id+"0"), "job is not in the queue")
		require.Empty(t, handled)
		for range 2 {
			require.Equal(t, "1\n", sh.must("", strings.Fields(bury)[1:]...))
		}
		<-handled
		require.Contains(t, sh.jobs("queue", "dead", namespace, "mail")[0].LastError, "buried by an operator; last error: ")
	})
}

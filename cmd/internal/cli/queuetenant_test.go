package cli

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestTenantsAreListedLargestFirst(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newQueueShell(t)
		require.JSONEq(t, `{"tenants":[]}`, sh.do("tenants --output=json"))
		sh.do("push 1 --tenant=a --delay=1h")
		sh.do("push 2 3 --tenant=b")
		sh.do("push 4")
		sh.do("limit --running=3")
		sh.do("limit --tenant=c --rate=0.5")
		sh.do("pause --tenant=b")
		time.Sleep(90 * time.Second)

		require.Equal(t, "b\t2\t0\t0\toldest=1m30s\tmax-running=3\tpaused=true\n"+
			"a\t0\t1\t0\tmax-running=3\n"+
			"c\t0\t0\t0\tmax-running=3\trate=0.5\tburst=1\town-limits=true", sh.do("tenants"))
		require.Regexp(t, `\nb +2 +0 +0 +1m30s +3 +false +true\n`, sh.do("tenants --output=table"))
		_, first, note := sh.run("", onMail("tenants --limit=1 --output=json")...)
		require.Contains(t, note, "showing only the first 1")
		require.Regexp(t, `^{"tenants":\[{"name":"b","ready":2,"delayed":0,"running":0,"oldest":"[^"]+",`+
			`"limits":{"running":3,"rate":0,"burst":0},"own_limits":false,"paused":true}\]}\n$`, first)
		require.Equal(t, []string{"a", "b", "c"}, sh.complete("queue pause mail --tenant "))
	})
}

func TestLimitKeepsWhatIsLeftOut(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newQueueShell(t)
		require.Equal(t, "running none\nrate none\nburst none", sh.do("limit"))
		require.Contains(t, sh.fails(cmdutil.ExitUsage, onMail("limit --burst=5")...), "without a rate")
		require.NotContains(t, sh.do("stats --output=json"), "tenant", "the queue was changed")
		sh.fails(cmdutil.ExitError, "queue", "limit", "mistyped", "--running=1")

		for _, step := range [][2]string{
			{"--running=3", "running 3\nrate none\nburst none"},
			{"--rate=2.5", "running 3\nrate 2.5\nburst 1"},
			{"--burst=5", "running 3\nrate 2.5\nburst 5"},
			{"--tenant=a", "running 3\nrate 2.5\nburst 5\nown-limits false"},
			{"--tenant=a --running=20", "running 20\nrate 2.5\nburst 5\nown-limits true"},
			{"--running=0 --rate=7", "running none\nrate 7\nburst 5"},
			{"--tenant=a --rate=0", "running 20\nrate none\nburst none\nown-limits true"},
			{"--tenant=a --reset", "running none\nrate 7\nburst 5\nown-limits false"},
			{"--tenant=a --reset", "running none\nrate 7\nburst 5\nown-limits false"},
			{"--running=2 --output=json", `{"limits":{"running":2,"rate":7,"burst":5}}`},
		} {
			require.Equal(t, step[1], sh.do("limit "+step[0]), step[0])
		}
		require.Contains(t, sh.do("stats"), "\ntenant-running 2\ntenant-rate 7\ntenant-burst 5")
		sh.do("limit --running=0 --rate=0")
		require.NotContains(t, sh.do("stats"), "tenant")
	})
}

func TestPausedTenantIsShownAndResumed(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newQueueShell(t)
		held := sh.do("push 1 --tenant=it's")
		other := sh.do("push 2 --tenant=b")
		plain := sh.do("push 3")
		sh.do("pause --tenant=it's")
		sh.do("resume") // which is only for the queue's own pause

		require.Equal(t, held+"\tready\t1\ttenant=it's\twaiting=tenant-paused", sh.do("get "+held))
		require.ElementsMatch(t, []string{
			held + "\tready\t1\ttenant=it's\twaiting=tenant-paused", other + "\tready\t2\ttenant=b\twaiting=no-worker", plain + "\tready\t3",
		}, strings.Split(sh.do("list"), "\n"))
		require.Contains(t, sh.do("get --output=json "+plain), `"waiting":"no-worker"`)
		require.Regexp(t, `TENANT +WAITING\n.* b +no-worker$`, sh.do("list --tenant=b --output=table"))
		require.Contains(t, sh.do("stats"), "paused false\nworkers 0\npaused-tenants 1\n"+
			"tenant \"it's\" is paused, with 1 ready\n  latchkey queue resume --tenant='it'\\''s' mail")

		sh.do("resume --tenant=it's")
		require.NotContains(t, sh.do("stats"), "tenant")
		require.Contains(t, sh.do("get "+held), "waiting=no-worker")
	})
}

func TestTenantSelectsJobs(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newQueueShell(t)
		for _, tenant := range []string{"a", "b"} {
			sh.do("push dead --tenant=" + tenant)
			sh.handle(func(*queue.Delivery[[]byte]) error { return queue.Discard(errors.New("bad")) })
		}
		sh.do("push 1 2 --tenant=a")
		sh.do("push 3 --tenant=b")
		sh.do("push 4")

		require.Equal(t, "0", sh.do("purge --tenant=unknown"))
		require.Equal(t, "1", sh.do("dead --tenant=a --count"))
		require.Equal(t, "1", sh.do("redrive --tenant=a"))
		require.Regexp(t, "^[^\n]+\tdead\tdead\ttenant=b$", sh.do("dead"))
		require.Equal(t, "3", sh.do("list --tenant=a --count"))
		require.Equal(t, "3", sh.do("purge --tenant=a"))
		require.Equal(t, "2", sh.do("list --count"))
	})
}

func TestTenantNamesStayText(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		const name = "\x1b[2J\t\xff"
		sh := newQueueShell(t)
		sh.must("", "queue", "push", "mail", "1", "--tenant="+name)
		sh.must("", "queue", "pause", "mail", "--tenant="+name)
		for _, line := range []string{"tenants", "tenants --output=table", "list", "list --output=table", "stats"} {
			out := sh.do(line)
			require.Contains(t, out, `"\x1b[2J\t\xff"`, line)
			require.NotContains(t, out, "\x1b", line)
		}
		var listed struct {
			Tenants []struct{ Name struct{ Base64 []byte } }
		}
		require.NoError(t, json.Unmarshal([]byte(sh.do("tenants --output=json")), &listed))
		require.Equal(t, name, string(listed.Tenants[0].Name.Base64))
	})
}

func TestPostedJobHasItsTenant(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		tenants := make(chan string, 1)
		s := serveHTTP(t, memnet.Listen(t), func(_ http.ResponseWriter, r *http.Request) { tenants <- r.Header.Get("Ce-Tenant") })
		sh := newQueueShell(t)
		sh.must("", "queue", "push", "mail", "1", "--tenant=a b\r\n")
		sh.do("work --max=1 --url=" + s.URL)
		require.Equal(t, "a%20b%0D%0A", <-tenants)
	})
}

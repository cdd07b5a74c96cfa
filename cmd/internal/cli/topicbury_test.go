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

func TestBlockedKeyIsShownAndBuried(t *testing.T) {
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
		offset := strings.TrimSpace(sh.must("", "topic", "pub", namespace, "orders", "bad", "--message-key=k", "--max-age=24h"))
		sh.must("", "topic", "pub", namespace, "orders", "next", "--message-key=k")
		lines, stop := sh.begin("topic", "work", namespace, "orders", "billing", "--url="+s.URL)
		defer stop()
		bury := "latchkey topic bury --namespace=shop/ orders billing " + offset
		require.Contains(t, readUntil(t, lines, "key is blocked"), bury)

		var answer struct {
			Groups []struct {
				Blocked int
				Keys    []struct{ Key, Offset, Error, Bury string } `json:"blocked_keys"`
			}
		}
		code, out, notes := sh.run("", "topic", "groups", namespace, "orders", "--output=json")
		require.Zero(t, code)
		require.Regexp(t, `key "k" is blocked since .*database is down"\n.*latchkey topic bury .* orders billing `+offset+"\n", notes)
		require.NoError(t, json.Unmarshal([]byte(out), &answer))
		key := answer.Groups[0].Keys[0]
		require.Equal(t, []any{1, "k", offset}, []any{answer.Groups[0].Blocked, key.Key, key.Offset})
		require.Contains(t, key.Error, "database is down")

		sh.fails(cmdutil.ExitUsage, "topic", "bury", namespace, "orders", "billing")
		sh.fails(cmdutil.ExitUsage, "topic", "bury", namespace, "orders", "billing", offset, "1234")
		require.Contains(t, sh.fails(cmdutil.ExitError, "topic", "bury", namespace, "orders", "billing", "99999.0"), "no such message")
		require.Empty(t, handled)
		for range 2 {
			require.Equal(t, "1\n", sh.must("", strings.Fields(key.Bury)[1:]...))
		}
		<-handled
		require.Contains(t, sh.must("", "topic", "dead", namespace, "orders", "billing"), "buried by an operator; last error: ")
	})
}

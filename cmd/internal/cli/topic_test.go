package cli

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestTopicCommands(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		code, _, errOut := sh.run("", "topic", "pub", "orders", "none")
		require.Equal(t, cmdutil.ExitError, code)
		require.Contains(t, errOut, `topic "orders" not found: `)
		require.Regexp(t, `^[1-9][0-9]*\.0\n$`, sh.must("", "topic", "pub", "orders", "one", "--max-messages=100", "--partitions=2"))
		require.Len(t, jsonOf(t, sh.must("", "topic", "pub", "orders", "two", "--message-key=k", "--header=a=b=c", "--output=json")), 1)
		require.Regexp(t, `^[1-9][0-9]*\.0\n[1-9][0-9]*\.1\n$`, sh.must("three\nfour\n", "topic", "pub", "orders"))
		require.Equal(t, "one\ntwo\nthree\nfour\n", sh.must("", "topic", "sub", "orders", "--earliest", "--count=4"))
		two := jsonOf(t, sh.must("", "topic", "sub", "orders", "--after="+offsetOf(t, sh, 0), "--count=1", "--output=json"))
		require.Equal(t, "two", two["value"])
		require.Equal(t, "k", two["key"])
		require.Equal(t, map[string]any{"a": "b=c"}, two["header"])
		require.Equal(t, "orders", two["topic"])
		require.Equal(t, "one\n", sh.must("", "topic", "sub", "orders", "--since=1h", "--count=1"))

		// A durable name goes on where it ended.
		require.Equal(t, "one\ntwo\n", sh.must("", "topic", "sub", "orders", "--durable=d", "--earliest", "--count=2"))
		require.Equal(t, "three\n", sh.must("", "topic", "sub", "orders", "--durable=d", "--count=1"))

		sh.must("", "topic", "pub", "orders", "once", "--dedup-id=x")
		code, _, errOut = sh.run("", "topic", "pub", "orders", "once", "--dedup-id=x")
		require.Equal(t, cmdutil.ExitError, code)
		require.Contains(t, errOut, "was already published at offset ")

		require.Equal(t, "OK\n", sh.must("", "topic", "seek", "orders", "billing", "--after="+offsetOf(t, sh, 1)))
		require.Equal(t, "billing 3\n", sh.must("", "topic", "groups", "orders"))
		require.Equal(t, "OK\n", sh.must("", "topic", "seek", "orders", "billing", "--latest"))
		require.Equal(t, "billing 0\n", sh.must("", "topic", "groups", "orders"))
		require.Equal(t, "0\n", sh.must("", "topic", "trim", "orders"))
		code, deleted, errOut := sh.run("", "topic", "trim", "orders", "--max-messages=1")
		require.Equal(t, cmdutil.ExitOK, code)
		require.Regexp(t, `^[34]\n$`, deleted, "three and four share a key if they were one batch")
		require.Regexp(t, "trimmed before they were handled.* durable=d .*count=1", errOut)
		require.Equal(t, "once\n", sh.must("", "topic", "sub", "orders", "--earliest", "--count=1"))
		_, afterGap, errOut := sh.run("", "topic", "sub", "orders", "--durable=d", "--count=1", "--output=json")
		require.Equal(t, true, jsonOf(t, afterGap)["gap"])
		require.Contains(t, errOut, "may be missing")
		require.Contains(t, sh.fails(cmdutil.ExitUsage, "topic", "delete", "orders", "--durable="), "--durable is empty")
		require.Contains(t, sh.fails(cmdutil.ExitUsage, "topic", "delete", "orders", "billing", "--durable=d"), "contradicts")
		require.Equal(t, "1\n", sh.must("", "topic", "delete", "orders", "--durable=d"))
		require.Contains(t, sh.fails(cmdutil.ExitError, "topic", "delete", "orders", "--durable=d"), "not found")
		sh.must("", "topic", "pub", "orders", "lost")
		sh.must("", "topic", "pub", "orders", "kept")
		require.Contains(t, sh.fails(cmdutil.ExitOK, "topic", "trim", "orders"), "group=billing")
		_, lags, errOut := sh.run("", "topic", "groups", "orders")
		require.Equal(t, "billing 1\n", lags)
		require.Contains(t, errOut, `group "billing": messages trimmed before they were handled: 1`)
		_, lags, _ = sh.run("", "topic", "groups", "orders", "--output=json")
		require.Contains(t, lags, `"trimmed":1`)
		for _, limit := range []string{"--max-age=-1s", "--max-bytes=-1", "--max-messages=-1"} {
			code, _, _ = sh.run("", "topic", "pub", "other/a", "x", limit)
			require.Equal(t, cmdutil.ExitUsage, code, limit)
		}
		sh.must("", "topic", "pub", "other/a", "x", "--unlimited")
		require.Equal(t, "orders\nother/a\n", sh.must("", "topic", "list"))
		require.Equal(t, "other/a\n", sh.must("", "topic", "list", "other/*"))
		require.Equal(t, "x\n", sh.must("", "topic", "sub", "other/*", "--match", "--earliest", "--count=1"))
	})
}

// offsetOf returns the offset of the message at a place of topic orders.
func offsetOf(t *testing.T, sh *shell, n int) string {
	t.Helper()
	after := "0"
	for {
		m := jsonOf(t, sh.must("", "topic", "sub", "orders", "--after="+after, "--count=1", "--output=json"))
		after = m["offset"].(string)
		if n == 0 {
			return after
		}
		n--
	}
}

func TestTopicCommandsFollow(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		sh.must("", "topic", "pub", "a", "old", "--unlimited")
		lines, stop := sh.begin("topic", "sub", "a", "--earliest", "--output=table")
		require.True(t, lines.Scan())
		require.True(t, lines.Scan())
		require.Regexp(t, `^[0-9.]+ +20[0-9TZ:.-]+ +old$`, lines.Text())
		sh.must("", "topic", "pub", "a", "new\nline", "--message-key=k")
		require.True(t, lines.Scan())
		require.Regexp(t, `^[0-9.]+ +20[0-9TZ:.-]+  k +"new\\nline"$`, lines.Text())
		require.Equal(t, cmdutil.ExitError, stop())
	})
}

func TestTopicCommandsRefuse(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		for _, args := range [][]string{
			{"topic", "sub", "a", "--earliest", "--since=1h"},
			{"topic", "sub", "a", "--after=x"},
			{"topic", "sub", "a", "--since=yesterday"},
			{"topic", "sub", "a", "--match", "--durable=d"},
			{"topic", "pub", "a", "x", "--header=none"},
			{"topic", "pub", "a", "x", "--unlimited", "--max-age=1h"},
			{"topic", "pub", "a", "--dedup-id=x"},
			{"topic", "trim", "a", "--max-messages=0"},
			{"topic", "trim", "a", "--max-age=1h", "--unlimited"},
			{"topic", "seek", "a", "g"},
			{"topic", "seek", "a", "g", "--latest", "--earliest"},
		} {
			code, out, errOut := sh.run("", args...)
			require.Equal(t, cmdutil.ExitUsage, code, args)
			require.Empty(t, out, args)
			require.NotEmpty(t, errOut, args)
		}
	})
}

func TestTopicRedriveSaysHowFarItCame(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		for _, value := range []string{"a", "b", "c"} {
			sh.must("", "topic", "pub", "t", value, "--unlimited", "--message-key=k")
		}
		c := fixture.NewClient(t, strings.Split(sh.endpoints, ","), client.Config{})
		topic, _, err := pubsub.Inspect(t.Context(), c, "t")
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err = topic.Group("g").Run(ctx, func(context.Context, *pubsub.Msg[[]byte]) error { return pubsub.Discard(nil) })
		require.ErrorIs(t, err, context.DeadlineExceeded)
		sh.must("", "topic", "trim", "t", "--max-messages=2")

		began := time.Now()
		refusal := sh.fails(cmdutil.ExitError, "topic", "redrive", "t", "g", "--all", "--timeout=20s")
		require.Regexp(t, "2 of 3 dead letters redriven, then: .* limit of 2 messages .* then redrive again\n$", refusal)
		require.Equal(t, 20*time.Second, time.Since(began).Truncate(time.Second))
		require.Equal(t, "a\nb\n", sh.must("", "topic", "sub", "t", "--group=g", "--count=2"))
		require.Equal(t, "1\n", sh.must("", "topic", "redrive", "t", "g", "--all"))
	})
}

package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

func TestQuota(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		require.Empty(t, sh.must("", "quota", "list"))
		require.JSONEq(t, `{"quotas":[]}`, sh.must("", "quota", "list", "-w=json"))
		require.Equal(t, "quota of shop/ set to 1024 bytes\n", sh.must("", "quota", "set", "shop/", "1KiB"))
		sh.must("", "put", "shop/a", "1")
		require.Equal(t, "shop/, 263, 1024, 25%\n", sh.must("", "quota", "list"))
		require.Equal(t, "PREFIX  USED  LIMIT  FULL\nshop/   263   1024   25%\n", sh.must("", "quota", "list", "-w=table"))
		require.JSONEq(t, `{"quotas":[{"prefix":"shop/","used":263,"limit":1024}]}`, sh.must("", "quota", "list", "-w=json"))

		large := strings.Repeat("x", 1000)
		refusal := sh.fails(cmdutil.ExitError, "put", "shop/b", large)
		require.Regexp(t, `"shop/" uses 263 .* 1024.*quota set`, refusal)
		require.NotRegexp(t, "quota-backend-bytes|alarm", refusal)

		require.Contains(t, sh.fails(cmdutil.ExitError, "quota", "remove", "shop"), "latchkey quota list")
		require.Equal(t, "quota of shop/ removed\n", sh.must("", "quota", "remove", "shop/"))
		sh.must("", "put", "shop/b", large)

		require.JSONEq(t, `{"prefix":"shop/q/","limit":5}`, sh.must("", "quota", "set", "q/", "5", "--namespace=shop/", "-w=json"))
		require.JSONEq(t, `{"prefix":"shop/q/"}`, sh.must("", "quota", "remove", "q/", "--namespace=shop/", "-w=json"))

		const hostile = "a\x1b[2J\n\xff"
		require.Contains(t, sh.must("", "quota", "set", hostile, "1"), `"a\x1b[2J\n\xff"`)
		require.Contains(t, sh.must("", "quota", "list"), `"a\x1b[2J\n\xff"`)
		require.Contains(t, sh.must("", "quota", "list", "-w=json"), `{"base64":`)
		require.Contains(t, sh.must("", "quota", "remove", hostile), `"a\x1b[2J\n\xff"`)
	})
}

func TestQuotaSetWarns(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := &shell{t, servertest.One(t, func(c *server.Config) { c.QuotaBytes = 100e6 }).Endpoints()[0]}
		sh.must("", "put", "a/k", "v")
		for _, step := range []struct{ prefix, size, warning string }{
			{"a/", "260", "^$"},
			{"a/", "259", `"a/" already uses 260 bytes`},
			{"b/", "40MB", "^$"},
			{"a/", "50MB", "^$"},
			{"a/x/", "50MB", "^$"},
			{"a/y/", "50MB", "^$"},
			{"c/", "1", "total 90000001 bytes, more than 90 %"},
			{"c/", "9223372036854775807", "more than 90 %"},
		} {
			require.Regexp(t, step.warning, sh.fails(cmdutil.ExitOK, "quota", "set", step.prefix, step.size), step)
		}
	})
}

func TestQuotaSetNamesThePrefixOfAQueueOrTopic(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := newShell(t)
		for _, line := range []string{
			"queue push mail j", "topic pub eu/orders m --unlimited", "queue push both j", "topic pub both m --unlimited",
			"queue push used j", "put used/k v", "queue push bills j --namespace=shop/",
		} {
			sh.must("", strings.Fields(line)...)
		}
		keys := sh.must("", "get", "", "--prefix", "--keys-only")
		for args, note := range map[string]string{
			"mail":                    `^latchkey: prefix "mail" covers no key; to limit queue "mail", use the prefix "q/mail/"\n$`,
			"mail/":                   `"mail/" covers no key.*"q/mail/"\n$`,
			"eu/orders":               `topic "eu/orders", use the prefix "topic/eu/orders:"\n$`,
			"both":                    `"q/both/"\n.*"topic/both:"\n$`,
			"bills --namespace=shop/": `"shop/bills" covers no key.*"shop/q/bills/" \("q/bills/" in this namespace\)\n$`,
			"mail --namespace=shop/":  "^$",
			"bills":                   "^$",
			"used":                    "^$",
			"new/":                    "^$",
			"eu/*":                    "^$",
			"/":                       "^$",
			"q/mail/":                 "^$",
			"topic/eu/orders:":        "^$",
		} {
			code, out, errOut := sh.run("", strings.Fields("quota set -w=json "+args+" 1MiB")...)
			require.Equal(t, cmdutil.ExitOK, code, args)
			require.Regexp(t, `^{"prefix":"[^"]+","limit":1048576}\n$`, out, args)
			require.Regexp(t, note, errOut, args)
		}
		require.Equal(t, keys, sh.must("", "get", "", "--prefix", "--keys-only"), "the search creates nothing")
		require.Regexp(t, `(?s)\nq/mail/, [1-9].*\ntopic/eu/orders:, [1-9]`, sh.must("", "quota", "list"))
	})
}

func TestQuotaSaysWhyItCannot(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		sh := &shell{t, servertest.One(t, func(c *server.Config) { c.Membership.MaxClusterVersion = 4 }).Endpoints()[0]}
		for _, line := range []string{"quota set a/ 1", "quota list", "quota remove a/"} {
			require.Contains(t, sh.fails(cmdutil.ExitError, strings.Fields(line)...), "cluster version 5")
		}
		require.Contains(t, sh.fails(cmdutil.ExitUsage, "quota", "set", "a/", "64M"), `SIZE "64M" must be`)
		require.Contains(t, sh.fails(cmdutil.ExitUsage, "quota", "set", "a/", "0"), "quota remove")
		require.Contains(t, sh.fails(cmdutil.ExitUsage, "quota", "set", "", "1"), "PREFIX must not be empty")
	})
}

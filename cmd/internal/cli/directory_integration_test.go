//go:build integration

package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
)

func TestWatchLikeVersion2(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	revision := func(out string) string { return cmdutil.Decimal(int64(jsonOf(t, out)["revision"].(float64))) }
	first := revision(sh.must("", "put", "w/a", "1", "-w=json"))
	sh.must("", "put", "wa", "not in the directory")
	sh.must("", "put", "w/b", "2")
	require.Equal(t, "PUT\nw/b\n2\n", sh.must("", "watch", "w", "--recursive", "--after-index="+first, "--forever=false"))

	lines, _ := sh.begin("exec-watch", "w", "--recursive", "--rev="+first, "--", "/bin/sh", "-c",
		`echo "$ETCD_WATCH_ACTION $ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY $ETCD_WATCH_VALUE $ETCD_WATCH_MODIFIED_INDEX"; test "$ETCD_WATCH_ACTION" = set || exit 5`)
	deleted := revision(sh.must("", "del", "w/a", "-w=json"))
	var got []string
	for lines.Scan() {
		got = append(got, lines.Text())
	}
	require.Len(t, got, 3)
	require.Equal(t, "set PUT w/a 1 "+first, got[0])
	require.True(t, strings.HasPrefix(got[1], "set PUT w/b 2 "))
	require.Equal(t, "delete DELETE w/a  "+deleted, got[2], "and the command's failure ends it")
}

func TestExecWatchPassesOnTheExitCode(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.must("", "put", "k", "v")
	code, _, errOut := sh.run("", "exec-watch", "k", "--rev=1", "--", "/bin/sh", "-c", "exit 9")
	require.Equal(t, 9, code)
	require.Empty(t, errOut)
	code, _, _ = sh.run("", "exec-watch", "k", "--rev=1", "--", "/does/not/exist")
	require.Equal(t, cmdutil.ExitNotFound, code)
}

//go:build integration

package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCompletionOffersNames(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	for _, line := range []string{
		"queue create mail", "queue create media/thumbs", "queue create reports", "queue create m$(id)", "queue create m\x1b[2J",
		"queue create inside --namespace=team/", "topic pub orders m --unlimited", "topic pub chat/a m --unlimited",
		"topic seek orders billing --latest", "put events/1700000000000 data",
	} {
		sh.must("", strings.Fields(line)...)
	}
	for _, line := range []string{
		"lock jobs/nightly", "rwlock config --shared", "semaphore builds --limit=2", "elect svc v --priority=1", "barrier enter b --count=1",
		"lock zebra",
	} {
		defer sh.hold(line)()
	}
	for line, want := range map[string]string{
		"queue stats ": "mail media/thumbs reports", "queue work m": "mail media/thumbs", "queue list r": "reports", "queue push mail ": "",
		"queue work mail -- ": "", "queue stats --namespace=team/ ": "inside", "queue stats --endpoints=" + sh.endpoints + " r": "reports",
		"topic sub ": "chat/a orders", "topic pub chat/": "chat/a", "topic work orders ": "billing", "topic dead nosuch ": "",
		"locks show ": "builds config jobs/nightly svc zebra", "locks break jobs/": "jobs/nightly", "lock j": "jobs/nightly",
		"rwlock ": "config", "rwlock list ": "config", "semaphore limit ": "builds", "elect step-down s": "svc",
	} {
		last := strings.LastIndexByte(line, ' ')
		if !strings.Contains(line, " -- ") {
			line = line[:last] + " --timeout=1m" + line[last:] // a busy machine may need more than the default
		}
		require.Equal(t, want, strings.Join(sh.complete(line), " "), line)
	}
}

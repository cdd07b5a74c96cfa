package loglimit

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/logtest"
)

func TestDetachKeepsOrderAndBoundsItsBacklog(t *testing.T) {
	var out logtest.Recorder
	var started []func()
	closed := false
	log := Detach(out.Logger(slog.LevelInfo), func(f func()) bool {
		started = append(started, f)
		return !closed
	}).With("a", 1)
	for i := range backlogMax + 3 {
		log.Warn("m", "i", i)
	}
	require.Empty(t, out.String())
	require.Len(t, started, 1)

	started[0]()
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	require.Len(t, lines, backlogMax+1)
	for i, l := range lines[:backlogMax] {
		require.True(t, strings.HasSuffix(l, fmt.Sprint("msg=m a=1 i=", i)), l)
	}
	require.Contains(t, lines[backlogMax], `too slow" count=3`)

	closed = true
	log.Warn("late")
	require.Contains(t, out.String(), "msg=late")
}
